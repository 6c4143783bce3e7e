//! Start time and idle memory of agents, and the time of a command.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use orch_tests::report::{self, Times};
use orch_tests::writes::time_until_ready;
use orch_tests::{Agent, Cluster, Role, address, jobs, processes, wait};

const STARTS: usize = 10;
const COMMANDS: usize = 100;
/// Time after which an agent counts as idle.
const IDLE: Duration = Duration::from_secs(10);

fn main() -> Result<()> {
    let cluster = Cluster::empty();
    report::disk_floor(cluster.dir())?;
    let mut starts = Vec::new();
    for n in 0..STARTS {
        let mut dev = cluster.agent(&format!("dev{n}"), address::claim(), Role::Dev, "");
        starts.push(start(&mut dev)?);
        dev.terminate();
    }
    let starts = Times::new(starts);
    let measured = starts.median_and_longest();
    report::figure("agent start → API and node ready, -dev", &measured, "≤ 45 ms");

    let dev = cluster.dev();
    dev.api().register(&jobs::sleeper("first"))?;
    dev.api().wait_running("first", 1, IDLE);
    time_status(&dev)?;
    std::thread::sleep(IDLE);
    resident("idle RSS of a dev agent that has run a job", &dev, 35)?;
    drop(dev);
    let cluster = Cluster::builder().servers(3).clients(1).start();
    cluster.api().register(&jobs::sleeper("first"))?;
    cluster.api().wait_running("first", 1, IDLE);
    std::thread::sleep(IDLE);
    let leader = cluster.wait_leader();
    resident("idle RSS of a server, the leader of three", &cluster.servers[leader], 30)?;
    resident("idle RSS of a server, a follower of three", &cluster.servers[(leader + 1) % 3], 30)?;
    resident("idle RSS of a client that has run a job", &cluster.clients[0], 25)?;
    Ok(())
}

/// Time from the start of the process until its node is ready.
fn start(agent: &mut Agent) -> Result<Duration> {
    let start = Instant::now();
    agent.spawn();
    time_until_ready(agent.api(), start).with_context(|| agent.log())
}

/// Times `job status` as a whole process.
fn time_status(agent: &Agent) -> Result<()> {
    let mut times = Vec::new();
    for _ in 0..COMMANDS {
        let start = Instant::now();
        let output = agent.cli().command(["job", "status", "first"]).output()?;
        times.push(start.elapsed());
        anyhow::ensure!(output.status.success(), "{output:?}");
    }
    report::figure("`job status` of one job", &format!("median {}", report::ms(Times::new(times).median())), "–");
    Ok(())
}

fn resident(what: &str, agent: &Agent, most_mib: u64) -> Result<()> {
    // Includes the memory for the first request, which any use of the agent needs.
    wait::wait_for("the agent responds", IDLE, || agent.api().get("/v1/agent/self"));
    let mib = |kib: Option<u64>| -> Result<f64> {
        Ok(f64::from(u32::try_from(kib.context("the agent has exited")?)?) / 1024.0)
    };
    let resident = processes::resident_kib(agent.pid());
    let anonymous = processes::anonymous_kib(agent.pid());
    let measured = format!("{:.1} MiB, {:.1} MiB of them anonymous", mib(resident)?, mib(anonymous)?);
    report::figure(what, &measured, &format!("≤ {most_mib} MiB"));
    Ok(())
}
