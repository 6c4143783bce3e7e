//! Requests to the API from proxies, HTTP/1.0 scripts and browsers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use anyhow::ensure;
use orch_tests::{Agent, Cluster, jobs, wait_for};

use super::SOON;

/// Sends a request without a body. Returns everything until the agent closes the connection.
fn request(agent: &Agent, head: &str) -> String {
    let mut stream = TcpStream::connect(agent.api().address()).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.write_all(format!("{head}\r\n\r\n").as_bytes()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[test]
fn responses_are_complete_when_the_connection_closes_and_cross_site_requests_are_rejected() {
    let cluster = Cluster::builder().servers(1).clients(2).start();
    cluster.run_job(&jobs::shell("noisy", 1, "seq 100000; exec sleep 1000", ""));
    let alloc = cluster.api().wait_running("noisy", 1, SOON).remove(0);
    let written: String = (1..=100_000).map(|line| format!("{line}\n")).collect();
    wait_for("the log is complete", SOON, || {
        let log = cluster.api().stdout(&alloc.id, "main")?;
        ensure!(log == written, "{} bytes", log.len());
        Ok(())
    });
    // One client runs the task. The other one and the server forward the request.
    let log = format!("/v1/client/fs/logs/{}?task=main&type=stdout&plain=true", alloc.id);
    let stats = format!("/v1/client/allocation/{}/stats", alloc.id);
    for agent in cluster.servers.iter().chain(&cluster.clients) {
        let old = request(agent, &format!("GET {log} HTTP/1.0"));
        assert!(old.ends_with(&format!("\r\n\r\n{written}")), "{}: {} bytes", agent.name, old.len());
        let closed = request(agent, &format!("GET {stats} HTTP/1.1\r\nHost: {}\r\nConnection: close", agent.ip));
        assert!(closed.starts_with("HTTP/1.1 200 "), "{}: {closed}", agent.name);
        // Attacks from a web page: DNS rebinding, and a form that posts a job.
        let rebound = request(agent, "GET /v1/jobs HTTP/1.0\r\nHost: evil.example");
        assert!(rebound.contains(" 403 ") && rebound.contains("http_allowed_hosts"), "{}: {rebound}", agent.name);
        let posted = request(agent, "POST /v1/jobs HTTP/1.0\r\nOrigin: http://evil.example\r\nContent-Length: 0");
        assert!(posted.contains(" 403 "), "{}: {posted}", agent.name);
    }
}

#[test]
fn a_connection_stays_usable_or_is_declared_closed_when_a_body_is_not_read() {
    let cluster = Cluster::builder().servers(1).start();
    let agent = &cluster.servers[0];
    let mut stream = TcpStream::connect(agent.api().address()).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let refused =
        |length: usize| format!("POST /v1/none HTTP/1.1\r\nHost: {}\r\nContent-Length: {length}\r\n", agent.ip);
    // More than the agent reads together with the headers.
    let body = "x".repeat(100_000);
    let last = format!("GET /v1/jobs HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", agent.ip);
    stream.write_all(format!("{}\r\n{body}{last}", refused(body.len())).as_bytes()).unwrap();
    let mut responses = String::new();
    stream.read_to_string(&mut responses).unwrap();
    assert!(responses.starts_with("HTTP/1.1 404 ") && responses.contains("HTTP/1.1 200 "), "{responses}");

    let never_sent = request(agent, &format!("{}Expect: 100-continue", refused(10)));
    assert!(never_sent.starts_with("HTTP/1.1 404 ") && never_sent.contains("connection: close"), "{never_sent}");
}
