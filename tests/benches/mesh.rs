//! The cost of the mesh, beside a pair of HAProxy with mutual TLS between the same two machines. Needs root.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_tests::http::Connection;
use orch_tests::lan::{Lan, Machine, shell};
use orch_tests::report::{self, Times, ms};
use orch_tests::{Agent, Cluster, Role, jobs, processes};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Both pairs carry bytes at the first port, and requests at the second.
const PORTS: [(&str, u16); 2] = [("tcp", 80), ("http", 81)];
const SERVICE: &str = "service {\n name = \"callee\"\n port = \"81\"\n meta { orch_protocol = \"http\" }\n}";
const ROUNDS: usize = 3;
const ALLOCATIONS: u64 = 40;

struct Workload {
    unit: &'static str,
    units: u32,
    connections: u32,
    requests_each: u32,
    response_bytes: usize,
}

const WORKLOADS: [Workload; 3] = [
    Workload { unit: "a request of 1 KB", units: 10_000, connections: 1, requests_each: 10_000, response_bytes: 1000 },
    Workload { unit: "a GB", units: 1, connections: 1, requests_each: 100, response_bytes: 10_000_000 },
    Workload { unit: "a new connection", units: 1000, connections: 1000, requests_each: 1, response_bytes: 1000 },
];

/// Two proxies, and the network and address at which a caller reaches the first.
struct ProxyPair<'a> {
    caller: &'a Machine,
    ip: Ipv4Addr,
    pids: Vec<i32>,
}

fn main() -> Result<()> {
    let lan = Lan::enter()?;
    let machines = [lan.machine(2)?, lan.machine(3)?];
    let cluster = start_cluster(&machines);
    let task_of = |alloc: String| processes::of_alloc(&alloc)[0].pid;
    let caller_pid = task_of(run(&cluster, "caller", "near", "mesh", ""));
    let callee_pid = task_of(run(&cluster, "callee", "far", "mesh", SERVICE));
    let caller = Machine::of_process(caller_pid, Ipv4Addr::UNSPECIFIED)?;
    Machine::of_process(callee_pid, Ipv4Addr::UNSPECIFIED)?.within(serve)?;
    machines[1].within(serve)?;
    let ip = shell(&format!("nsenter --net --mount --target {caller_pid} dig +short callee"))?.parse()?;
    measure_allocations(&cluster)?;

    let relays = ProxyPair { caller: &caller, ip, pids: cluster.clients.iter().flat_map(relay_pids).collect() };
    let haproxy =
        ProxyPair { caller: &machines[0], ip: Ipv4Addr::LOCALHOST, pids: start_haproxy(&cluster, &machines)? };
    for (protocol, port) in PORTS {
        for workload in &WORKLOADS {
            let round = |_| Ok((relays.cpu_time(port, workload)?, haproxy.cpu_time(port, workload)?));
            let times: (Vec<_>, Vec<_>) = (0..ROUNDS).map(round).collect::<Result<_>>()?;
            let [ours, theirs] = [times.0, times.1].map(|times| Times::new(times).median());
            let measured = format!("{ours:.1?}, {:.2} × HAProxy's {theirs:.1?}", ours.div_duration_f64(theirs));
            report::figure(&format!("{protocol}: CPU time of both relays for {}", workload.unit), &measured, "≤ 1 ×");
        }
    }
    Ok(())
}

fn start_cluster(machines: &[Machine; 2]) -> Cluster {
    let mut cluster = Cluster::empty();
    let mut server = cluster.agent("s1", Lan::ADDRESS, Role::Server { expect: 1, join: Vec::new() }, "");
    server.start();
    cluster.servers.push(server);
    for (machine, name) in machines.iter().zip(["near", "far"]) {
        let mut client = cluster.agent(name, machine.ip, Role::Client { servers: vec![Lan::ADDRESS] }, "");
        client.set_log_level("INFO");
        machine.within(|| client.start());
        cluster.clients.push(client);
    }
    cluster.api().wait_nodes(2, TIMEOUT);
    cluster
}

/// Starts a task that only waits, and returns the ID of its allocation.
fn run(cluster: &Cluster, id: &str, node: &str, mode: &str, service: &str) -> String {
    let pinned = format!("constraint {{\n attribute = \"${{node.unique.name}}\"\n value = \"{node}\"\n}}");
    let group = format!("{pinned}\nnetwork {{ mode = \"{mode}\" }}\n{service}");
    cluster.run_job(&jobs::shell(id, 1, "exec sleep 3600", &group));
    cluster.api().wait_running(id, 1, TIMEOUT).remove(0).id
}

/// The relay and its socket maker.
fn relay_pids(agent: &Agent) -> Vec<i32> {
    let all = processes::of_directory(&agent.dir);
    let relay = all.iter().find(|process| process.command.contains("__relay")).expect("the relay runs").pid;
    let children = shell(&format!("pgrep -P {relay}")).expect("the socket maker runs");
    [relay].into_iter().chain(children.lines().flat_map(str::parse::<i32>)).collect()
}

fn measure_allocations(cluster: &Cluster) -> Result<()> {
    let pids = relay_pids(&cluster.clients[0]);
    let resident = processes::resident_kib(pids[0]).context("the relay has ended")?;
    let idle = resident + processes::private_kib(pids[1]).context("the socket maker has ended")?;
    report::figure("idle relay with its socket maker: resident", &format!("{idle} KiB"), "≤ 12 MB");

    let memory = || pids.iter().copied().filter_map(processes::anonymous_kib).sum::<u64>();
    let before = memory();
    let start = |mode: &str, number: u64| {
        let id = run(cluster, &format!("{mode}-{number}"), "near", mode, "");
        let alloc = cluster.api().get(&format!("/v1/allocation/{id}"))?;
        let events = alloc["TaskStates"]["main"]["Events"].as_array().context("no events")?;
        let started = events.iter().find(|event| event["Type"] == "Started").and_then(|event| event["Time"].as_u64());
        let (started, created) = started.zip(alloc["CreateTime"].as_u64()).context("no times")?;
        anyhow::Ok(Duration::from_nanos(started - created))
    };
    let both = |number| Ok((start("mesh", number)?, start("bridge", number)?));
    let times: (Vec<_>, Vec<_>) = (0..ALLOCATIONS).map(both).collect::<Result<_>>()?;
    let [mesh, bridge] = [times.0, times.1].map(|times| ms(Times::new(times).median()));
    report::figure("start of an allocation", &format!("{mesh}, with bridge {bridge}"), "≤ 5 ms more");
    let each = memory().saturating_sub(before) / ALLOCATIONS;
    report::figure("memory of the relay for an allocation", &format!("{each} KiB"), "≤ 50 KB");
    Ok(())
}

/// Returns the process IDs. The cluster ends both, because their arguments name its directory.
fn start_haproxy(cluster: &Cluster, machines: &[Machine; 2]) -> Result<Vec<i32>> {
    let dir = cluster.dir().display();
    shell(&format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=peer \
         -out {dir}/peer.pem -keyout {dir}/peer.pem.key"
    ))?;
    let tls = format!("ssl crt {dir}/peer.pem ca-file {dir}/peer.pem verify required ssl-min-ver TLSv1.3");
    let far = machines[1].ip;
    let start = |machine: &Machine| {
        let sections = PORTS.map(|(mode, port)| {
            let plain = format!("127.0.0.1:{port}");
            let encrypted = format!("{far}:70{port} {tls}");
            let (bind, server) = if machine.ip == far { (encrypted, plain) } else { (plain, encrypted) };
            format!("listen {mode}\n mode {mode}\n http-reuse always\n bind {bind}\n server next {server}\n")
        });
        let file = format!("{dir}/haproxy-{}", machine.ip);
        std::fs::write(&file, format!("global\n maxconn 400\n nbthread 1\n{}", sections.concat()))?;
        Ok(machine.shell(&format!("haproxy -D -f {file} -p {file}.pid; cat {file}.pid"))?.parse()?)
    };
    machines.iter().map(start).collect()
}

/// Answers `GET /N` with N bytes, until the process ends.
fn serve() -> Result<()> {
    fn answer(mut stream: &TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        let mut bytes = 0;
        for line in BufReader::new(stream).lines() {
            let line = line?;
            if let Some(rest) = line.strip_prefix("GET /") {
                bytes = rest.trim_end_matches(" HTTP/1.1").parse()?;
            } else if line.is_empty() {
                let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {bytes}\r\n\r\n{}", "x".repeat(bytes));
                stream.write_all(response.as_bytes())?;
            }
        }
        Ok(())
    }
    for (_, port) in PORTS {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
        thread::spawn(move || listener.incoming().flatten().for_each(|new| drop(thread::spawn(move || answer(&new)))));
    }
    Ok(())
}

impl ProxyPair<'_> {
    /// For one unit of the workload.
    fn cpu_time(&self, port: u16, workload: &Workload) -> Result<Duration> {
        let used = || self.pids.iter().map(|pid| processes::cpu_time(*pid)).sum::<Option<Duration>>();
        let path = format!("/{}", workload.response_bytes);
        let before = used().context("a proxy has ended")?;
        for _ in 0..workload.connections {
            let mut connection = self.caller.within(|| Connection::open(SocketAddr::from((self.ip, port)), TIMEOUT))?;
            for _ in 0..workload.requests_each {
                ensure!(connection.send("GET", &path, b"")?.body.len() == workload.response_bytes);
            }
        }
        Ok((used().context("a proxy has ended")? - before) / workload.units)
    }
}
