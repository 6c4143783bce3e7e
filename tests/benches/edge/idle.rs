//! What an idle client with one task costs: bytes on the wire, bytes written, and memory.
//!
//! Each client is a machine of its own, whose interface counts all packets. `ORCH_CLIENT_BIN` names its binary.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use orch_tests::agent::RPC_PORT;
use orch_tests::lan::{self, Lan, Machine};
use orch_tests::link::{Link, Speed};
use orch_tests::{Agent, Cluster, Role, jobs, processes, report};

/// Until the records of a new task are written.
const SETTLE_TIME: Duration = Duration::from_secs(120);
/// Four of the long intervals.
const DURATION: Duration = Duration::from_secs(4 * 270);
const ETHERNET_HEADER_BYTES: u64 = 14;
const RARE_HEARTBEATS: &str = "heartbeat_interval = \"270s\"";
/// A further group on one client. Its task follows its own service.
const IN_MESH: &str = r#"
constraint {
  attribute = "${node.unique.name}"
  value     = "270s-mesh"
}
network { mode = "mesh" }
service {
  name = "till"
  meta { orch_local = "true" }
}"#;

pub(crate) fn run() -> Result<()> {
    let lan = Lan::enter()?;
    let link = Link::default();
    let mut cluster = Cluster::empty();
    let ip = Ipv4Addr::LOCALHOST;
    // Far for the client. With more, the relay would send an acknowledgement of its own before each answer.
    link.set_speed(Speed { bytes_per_second: 0, round_trip: Duration::from_millis(16) });
    link.carry((Lan::ADDRESS, RPC_PORT).into(), (ip, RPC_PORT).into())?;
    let mut server = cluster.agent("s1", ip, Role::Server { expect: 1, join: vec![ip] }, "");
    server.configure(&format!("advertise {{\n  rpc = \"{}\"\n}}\n", Lan::ADDRESS));
    server.start();
    cluster.servers.push(server);
    let mut clients = Vec::new();
    for (number, name, extra) in [(2, "default", ""), (3, "270s", RARE_HEARTBEATS), (4, "270s-mesh", RARE_HEARTBEATS)] {
        let machine = lan.machine(number)?;
        silence_network(&machine)?;
        let mut client = cluster.agent(name, machine.ip, Role::Client { servers: vec![Lan::ADDRESS] }, extra);
        client.binary = std::env::var_os("ORCH_CLIENT_BIN").map_or(client.binary.clone(), Into::into);
        // The log of the harness is a file, whose debug lines would count as writes.
        let config = client.dir.join("agent.hcl");
        std::fs::write(&config, std::fs::read_to_string(&config)?.replace("DEBUG", "INFO"))?;
        machine.within(|| client.start());
        clients.push((machine, client));
    }
    cluster.run_job(&super::system_job(0, ""));
    cluster.api().wait_running("app", clients.len(), SETTLE_TIME);
    cluster.run_job(&jobs::shell("till", 1, "getent hosts till && exec sleep 36000", IN_MESH));
    cluster.api().wait_running("till", 1, SETTLE_TIME);
    // Early, before a kernel that reclaims unused pages has made the agent look smaller.
    std::thread::sleep(Duration::from_secs(25));
    for (_, client) in &clients {
        let mib = |pid| processes::resident_kib(pid).map_or(0.0, orch_model::units::float) / 1024.0;
        let memory = format!("{:.1} MiB, supervisor {:.1}", mib(client.pid()), client.supervisor().map_or(0.0, mib));
        report::figure(&format!("idle client, heartbeats {}: resident", client.name), &memory, "15 MiB");
    }
    std::thread::sleep(SETTLE_TIME);

    let counters =
        || clients.iter().map(|(machine, client)| Counters::read(machine, client)).collect::<Result<Vec<_>>>();
    let begun = Instant::now();
    let before = counters()?;
    std::thread::sleep(DURATION);
    let megabytes_a_day = |bytes: u64| orch_model::units::float(bytes) / begun.elapsed().as_secs_f64() * 0.0864;
    for (((_, client), before), after) in clients.iter().zip(before).zip(counters()?) {
        let name = format!("idle client, heartbeats {}", client.name);
        let wire = megabytes_a_day(after.wire - before.wire);
        let traffic = format!("{wire:.2} MB a day, {:.1} a month", wire * 30.0);
        report::figure(&format!("{name}: IP packets"), &traffic, "7 a day; 3 a month with 270s");
        // Not as a rate: the history of usage is saved after 10 minutes, and then at intervals that double.
        let written = format!("{} KiB in {} minutes", (after.written - before.written) / 1024, DURATION.as_secs() / 60);
        report::figure(&format!("{name}: written"), &written, "1 MB a day");
    }
    Ok(())
}

/// A mobile link has no ARP, and the packets of IPv6 itself are not the agent's.
fn silence_network(machine: &Machine) -> Result<()> {
    const MAC: &str = "ip -brief link show lan | awk '{ print $3 }'";
    const NO_IPV6: &str = "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6";
    let entry =
        |ip: Ipv4Addr, mac: String| format!("{NO_IPV6}; ip neighbour replace {ip} lladdr {} dev lan", mac.trim());
    machine.shell(&entry(Lan::ADDRESS, lan::shell(MAC)?))?;
    lan::shell(&entry(machine.ip, machine.shell(MAC)?)).map(drop)
}

struct Counters {
    wire: u64,
    written: u64,
}

impl Counters {
    fn read(machine: &Machine, client: &Agent) -> Result<Self> {
        let line = machine.shell("grep lan: /proc/net/dev")?;
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        let &[received, packets_in, _, _, _, _, _, _, sent, packets_out, ..] = numbers.as_slice() else {
            anyhow::bail!("unexpected counters: {line}");
        };
        let written = [Some(client.pid()), client.supervisor()].into_iter().flatten().map(written_bytes);
        let wire = received + sent - (packets_in + packets_out) * ETHERNET_HEADER_BYTES;
        Ok(Self { wire, written: written.sum::<Result<u64>>()? })
    }
}

/// Whole pages, as the kernel sends them to the disk.
fn written_bytes(pid: i32) -> Result<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
    Ok(counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")).context("no write_bytes")?.parse()?)
}
