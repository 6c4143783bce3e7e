//! Many jobs with a route each, from their submission until the proxy serves them.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::http::Connection;
use crate::wait::try_wait_for;
use crate::{Cluster, Role, address, jobs, processes};

const SOON: Duration = Duration::from_secs(120);

/// CPU time of the processes.
#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// It is server and client.
    pub agent: Duration,
    pub proxy: Duration,
}

/// Submits `count` jobs to a new agent, one after the other, and waits until the proxy serves each host name.
pub fn serve(count: usize) -> Result<Cost> {
    let mut cluster = Cluster::empty();
    let client = format!("{}  node_max_allocs = {count}\n", jobs::LARGE_CLIENT);
    let mut agent = cluster.agent("agent", address::claim(), Role::Both, &client);
    let edge = SocketAddr::from((agent.ip, 8081));
    agent.configure(&format!("ingress {{\n  entrypoint \"web\" {{ address = \"{edge}\" }}\n}}\n"));
    agent.start();
    let api = agent.api();
    let pid = agent.pid();
    let dir = agent.dir.clone();
    // So that a failure prints its log.
    cluster.servers.push(agent);
    api.wait_nodes(1, SOON);
    let proxy = try_wait_for(SOON, || processes::proxy_of(&dir).context("the proxy does not run"))?;
    let cpu_time = |pid| processes::cpu_time(pid).context("a process has ended");
    let port = instance()?;
    let before = Cost { agent: cpu_time(pid)?, proxy: cpu_time(proxy.pid)? };

    let mut connection = api.connect()?;
    for number in 0..count {
        connection.send("PUT", "/v1/jobs", json!({ "Job": job(number, port) }).to_string().as_bytes())?.json()?;
    }
    for number in 0..count {
        try_wait_for(SOON, || {
            let response = Connection::open(edge, SOON)?.with_host(&host(number)).send("GET", "/", b"")?;
            ensure!(response.status == 200, "{}: {}", host(number), response.status);
            Ok(())
        })?;
    }
    Ok(Cost {
        agent: cpu_time(pid)?.saturating_sub(before.agent),
        proxy: cpu_time(proxy.pid)?.saturating_sub(before.proxy),
    })
}

/// The host name in the route of [`job`].
pub fn host(number: usize) -> String {
    format!("shop{number}.example.com")
}

/// A task of the mock driver, whose service points to `port` of this machine.
pub fn job(number: usize, port: u16) -> Value {
    let name = format!("shop{number}");
    let tag = format!("traefik.http.routers.shop.rule=Host(`{}`)", host(number));
    let mut job = jobs::sleepers(&name, 1);
    let group = &mut job["TaskGroups"][0];
    group["Services"] = json!([{ "Name": name, "Tags": [tag], "Address": "127.0.0.1", "PortLabel": port.to_string() }]);
    (group["Tasks"][0]["Driver"], group["Tasks"][0]["Config"]) = (json!("mock_driver"), json!({}));
    job
}

/// Answers each request with an empty 200, until this process ends. Returns the port.
pub fn instance() -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer_requests(&stream));
        }
    });
    Ok(port)
}

fn answer_requests(mut stream: &TcpStream) -> io::Result<()> {
    for line in BufReader::new(stream).lines() {
        if line?.is_empty() {
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
        }
    }
    Ok(())
}
