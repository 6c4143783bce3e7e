//! How fast changes of services spread: to the proxy of another node, and to 100 client agents with 10,000 instances.
//!
//! Tasks are those of the mock driver. Their services point to listeners in this process, so that one clock sees everything.
//! `cargo bench --bench catalogue -- proxy` runs only the first part, `-- nodes` the second.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::RecordType;
use orch_tests::report::{self, Times};
use orch_tests::steady_load::SteadyLoad;
use orch_tests::{Agent, Cluster, Role, address, http, jobs, wait_for};
use parking_lot::Mutex;
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(180);
const SECOND: u64 = 1_000_000_000;
const ROUNDS: usize = 200;
/// With fewer, the p99 is one of the two or three longest times, which chance decides.
const FAILURES: usize = 600;
const FLAPPING: usize = 10;
const NODES: usize = 100;
const SERVICES: usize = 100;
const INSTANCES: usize = 100;

fn main() -> Result<()> {
    if report::is_selected("proxy") {
        to_a_proxy()?;
    }
    if report::is_selected("nodes") {
        to_many_nodes()?;
    }
    Ok(())
}

/// What an instance has seen.
#[derive(Debug, Default)]
struct Observed {
    /// Whether every second check fails.
    flaps: bool,
    passed: Option<Instant>,
    failed: Option<Instant>,
    first_request: Option<Instant>,
    last_request: Option<Instant>,
    /// How long requests went on after each check that failed.
    overruns: Vec<Duration>,
}

impl Observed {
    fn passes_check(&mut self) -> bool {
        if let Some(failed) = self.failed.take() {
            self.overruns.extend(self.last_request.take().map(|last| last.saturating_duration_since(failed)));
        } else if self.flaps && self.passed.is_some() {
            self.failed = Some(Instant::now());
        }
        self.passed.get_or_insert_with(Instant::now);
        self.failed.is_none()
    }
}

fn instance(observed: Observed) -> Result<(u16, Arc<Mutex<Observed>>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let observed = Arc::new(Mutex::new(observed));
    let result = (listener.local_addr()?.port(), Arc::clone(&observed));
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let observed = Arc::clone(&observed);
            thread::spawn(move || answer(&stream, &observed));
        }
    });
    Ok(result)
}

fn answer(mut stream: &TcpStream, observed: &Mutex<Observed>) -> Result<()> {
    for line in BufReader::new(stream).lines().map_while(Result::ok).filter(|line| line.starts_with("GET ")) {
        let mut seen = observed.lock();
        let now = Some(Instant::now());
        let mut status = 200;
        if !line.contains("/health") {
            (seen.first_request, seen.last_request) = (seen.first_request.or(now), now);
        } else if !seen.passes_check() {
            status = 500;
        }
        stream.write_all(format!("HTTP/1.1 {status} -\r\ncontent-length: 0\r\n\r\n").as_bytes())?;
    }
    Ok(())
}

fn job(id: &str, count: usize, service: Value) -> Value {
    let mut job = jobs::sleepers(id, count);
    let group = &mut job["TaskGroups"][0];
    (group["Services"], group["Update"]) = (json!([service]), json!({ "MaxParallel": 0 }));
    (group["Tasks"][0]["Driver"], group["Tasks"][0]["Config"]) = (json!("mock_driver"), json!({}));
    job
}

fn service(name: &str, tag: &str, port: u16, kind: &str, interval: u64) -> Value {
    let check = json!({ "Type": kind, "Path": "/health", "Interval": interval * SECOND, "Timeout": 10 * SECOND });
    json!({ "Name": name, "Tags": [tag], "Address": "127.0.0.1", "PortLabel": port.to_string(), "Checks": [check] })
}

fn figure(what: &str, times: Vec<Duration>, target: &str) {
    let count = times.len();
    let times = Times::new(times);
    let measured =
        format!("median {}, p99 {} of {count}", report::ms(times.median()), report::ms(times.percentile(99)));
    report::figure(what, &measured, target);
}

fn to_a_proxy() -> Result<()> {
    let mut cluster = Cluster::builder().servers(3).start();
    // Clients choose their server at random, and the leader saves them two hops. So each run takes the longest way.
    let leader = cluster.wait_leader();
    let [first, second] = [1, 2].map(|offset| &cluster.servers[(leader + offset) % 3]);
    let client = |name, server: &Agent, hcl| {
        cluster.agent(name, address::claim(), Role::Client { servers: vec![server.ip] }, hcl)
    };
    let worker = client("c1", first, "");
    let proxy = client("c2", second, "default_ineligible = true");
    let api = first.api();
    let edge = SocketAddr::from((proxy.ip, 8081));
    proxy.configure(&format!("ingress {{\n  entrypoint \"web\" {{ address = \"{edge}\" }}\n}}\n"));
    cluster.clients.extend([worker, proxy]);
    cluster.clients.iter_mut().for_each(Agent::start);
    let register = |id: &str, port| api.register(&job(id, 1, service("shop", "urlprefix-/", port, "http", 1)));
    register("steady", instance(Observed::default())?.0)?;
    wait_for("the proxy answers", SOON, || http::get(edge, "/", SOON));
    let load = SteadyLoad::start(edge, "/", 3000, 30);
    let mut passing = Vec::new();
    let mut stopping = Vec::new();
    for round in 0..ROUNDS {
        let id = format!("round{round}");
        let (port, observed) = instance(Observed::default())?;
        register(&id, port)?;
        let first = wait_for("it gets a request", SOON, || observed.lock().first_request.context("none yet"));
        passing.push(first - observed.lock().passed.context("a request came before the first check")?);
        let stopped = Instant::now();
        api.send("DELETE", &format!("/v1/job/{id}"), &Value::Null)?;
        sleep(Duration::from_millis(250));
        stopping.push(observed.lock().last_request.unwrap_or(first).saturating_duration_since(stopped));
    }
    figure("check passes → first request", passing, "p99 ≤ 50 ms");
    figure("job stop → last request", stopping, "p99 ≤ 50 ms");

    let begun = Instant::now();
    let mut flapping = Vec::new();
    for number in 0..FLAPPING {
        // So the checks of each second are about 100 ms apart, and half of the instances pass at any time.
        let due = begun + Duration::from_millis(300) * u32::try_from(number)?;
        sleep(due.saturating_duration_since(Instant::now()));
        let (port, observed) = instance(Observed { flaps: true, ..Observed::default() })?;
        register(&format!("flapping{number}"), port)?;
        flapping.push(observed);
    }
    let overruns = flapping.iter().flat_map(|observed| {
        wait_for("its checks fail", SOON, || {
            Ok(observed.lock().overruns.get(..FAILURES / FLAPPING).context("too few")?.to_vec())
        })
    });
    figure("check fails → last request", overruns.collect(), "≤ 50 ms");
    report::figure("requests meanwhile", &load.period().to_string(), "0 failed");
    load.finish();
    Ok(())
}

fn to_many_nodes() -> Result<()> {
    let cluster = Cluster::builder()
        .servers(1)
        .clients(NODES)
        .client_hcl(&format!("node_max_allocs = {}", INSTANCES + 1))
        .start();
    let api = cluster.api().with_timeout(SOON);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || listener.incoming().for_each(drop));
    for name in (0..SERVICES).map(|number| format!("s{number}")) {
        api.register(&job(&name, INSTANCES, service(&name, "old", port, "tcp", 10)))?;
        wait_for("all instances pass", SOON, || {
            ensure!(api.get_text(&format!("/v1/service/{name}"))?.matches("\"passing\"").count() == INSTANCES);
            Ok(())
        });
    }
    let last_entry = || -> Result<u64> {
        Ok(api.get("/v1/agent/self")?["stats"]["raft"]["last_log_index"].as_str().context("no index")?.parse()?)
    };
    sleep(Duration::from_secs(5));
    let before = last_entry()?;
    sleep(Duration::from_secs(30));
    let what = format!("Raft log while {} instances are checked three times", SERVICES * INSTANCES);
    report::figure(&what, &format!("{} entries", last_entry()? - before), "0");

    wait_until_all_resolve(&cluster, "old.s0.service.consul")?;
    let mut times = Vec::new();
    for tag in (0..20).map(|round| format!("new{round}")) {
        sleep(Duration::from_millis(700));
        let began = Instant::now();
        api.register(&job("changing", 1, service("s0", &tag, port, "tcp", 10)))?;
        wait_until_all_resolve(&cluster, &format!("{tag}.s0.service.consul"))?;
        times.push(began.elapsed());
    }
    figure(
        &format!("job run changes 1 of {} instances → in the DNS of {NODES} nodes", INSTANCES + 1),
        times,
        "≤ 100 ms",
    );
    Ok(())
}

fn wait_until_all_resolve(cluster: &Cluster, name: &str) -> Result<()> {
    let question = Message::query().add_query(Query::query(name.parse()?, RecordType::A)).to_vec()?;
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let mut answer = [0; 512];
    let deadline = Instant::now() + SOON;
    socket.set_read_timeout(Some(SOON))?;
    for agent in &cluster.clients {
        loop {
            socket.send_to(&question, (agent.ip, 8600))?;
            socket.recv(&mut answer)?;
            // The number of records.
            if answer[7] > 0 {
                break;
            }
            ensure!(Instant::now() < deadline, "{} does not resolve {name}", agent.name);
            sleep(Duration::from_millis(1));
        }
    }
    Ok(())
}
