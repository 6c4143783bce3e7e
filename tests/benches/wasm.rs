//! The cost of a request to a component, beside `wasmtime serve`; its wake; and its memory at rest. Needs root.

#![allow(clippy::unwrap_used, reason = "a benchmark")]

#[path = "../toolchains/hosts.rs"]
mod hosts;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use orch_tests::file_server::FileServer;
use orch_tests::http::Connection;
use orch_tests::report::{self, Times, ms};
use orch_tests::{Cluster, processes, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(2);
const WAKES: usize = 7;
/// A server gives up its engine within twice its own idle time.
const REST: Duration = Duration::from_secs(35);

fn main() {
    let components = [
        ("Rust", hosts::rust("example")),
        ("Python", hosts::script("app.py")),
        ("JavaScript", hosts::script("app.js")),
    ];
    let (cluster, ingress) = hosts::cluster(&components[0].1);
    let mut resting = Vec::new();
    for (language, component) in &components {
        let name = language.to_lowercase();
        resting.push((language, compare(&cluster, &name, component, 1, &format!("{language}: a request"))));
        // Its runtime fails on the second request of an instance, under both hosts.
        if *language != "JavaScript" {
            compare(&cluster, &format!("{name}-reused"), component, 1000, &format!("{language}: a request with reuse"));
        }
    }
    let rest_began = Instant::now();
    for (language, component) in &components {
        let wakes = wakes(&cluster, ingress, component);
        report::figure(&format!("{language}: a wake through the ingress, median"), &ms(wakes.median()), "≤ 20 ms");
    }
    std::thread::sleep(REST.saturating_sub(rest_began.elapsed()));
    for (language, pid) in resting {
        let kib = processes::anonymous_kib(pid).unwrap();
        report::figure(&format!("{language}: anonymous memory at rest"), &format!("{kib} KiB"), "≤ 3 MiB");
    }
}

/// Reports the CPU time of a request under both hosts. Returns the process of the task.
fn compare(cluster: &Cluster, name: &str, component: &Path, per_instance: u32, what: &str) -> i32 {
    let (alloc, own) = hosts::serve(cluster, name, component, &format!("requests_per_instance = {per_instance}"), "");
    let task = processes::of_directory(cluster.dir()).into_iter().find(|process| process.command.contains(&alloc));
    let task = task.unwrap().pid;
    let (peer, other) = hosts::serve_by_peer(component, &["--max-instance-reuse-count", &per_instance.to_string()]);
    let (mut of_orch, mut of_peer) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        of_orch.push(cost_of_request(own, task));
        of_peer.push(cost_of_request(other, peer.pid()));
    }
    let [of_orch, of_peer] = [of_orch, of_peer].map(|times| Times::new(times).median().as_micros());
    report::figure(what, &format!("{of_orch} µs"), &format!("wasmtime's {of_peer} µs"));
    task
}

fn cost_of_request(address: SocketAddr, pid: i32) -> Duration {
    let mut connection = Connection::open(address, TIMEOUT).unwrap();
    let mut request = || assert_eq!(connection.send("GET", "/cart", &[]).unwrap().status, 200);
    request();
    let (began, before) = (Instant::now(), processes::cpu_time(pid).unwrap());
    let mut requests = 0;
    while began.elapsed() < ROUND {
        request();
        requests += 1;
    }
    (processes::cpu_time(pid).unwrap() - before) / requests
}

/// The times from the first request to the sleeping job of the guide until its answer.
fn wakes(cluster: &Cluster, ingress: SocketAddr, component: &Path) -> Times {
    let module = std::fs::read(component).unwrap();
    let job = cluster.write_job(&include_str!("../../examples/function/job.hcl").replace("\"1m\"", "\"1s\""));
    let source = format!("-var=source=http://{}/app.wasm", FileServer::start(&module).unwrap().address);
    let sha256 = format!("-var=sha256={}", orch_host::checksum::sha256(&mut &module[..]).unwrap());
    cluster.cli().ok(["job", "run", &source, &sha256, job.to_str().unwrap()]);
    let wake = || {
        wait_for("the job sleeps", TIMEOUT, || {
            ensure!(cluster.api().allocs("app")?.iter().all(|alloc| alloc.client == "complete"), "it is awake");
            Ok(())
        });
        let mut connection = Connection::open(ingress, TIMEOUT).unwrap().with_host("app.localhost");
        let began = Instant::now();
        assert_eq!(connection.send("GET", "/cart", &[]).unwrap().status, 200);
        began.elapsed()
    };
    let times = Times::new((0..WAKES).map(|_| wake()).collect());
    cluster.cli().ok(["job", "stop", "-purge", "app"]);
    times
}
