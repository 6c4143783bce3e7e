//! One server with 5,000 simulated nodes: how soon they are back after its restart, 1,000,000 allocations on them, and a
//! restore of those into a new cluster.
//!
//! `ulimit -n` must allow two connections for each node.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_tests::fleet::{self, Fleet};
use orch_tests::{Cluster, processes, report};
use serde_json::Value;

const NODES: u64 = 5000;
const JOBS: u64 = 1000;
/// Allocations of each job.
const COUNT: u64 = 1000;
const DEADLINE: Duration = Duration::from_secs(300);

fn main() -> Result<()> {
    let mut cluster = Cluster::builder().servers(1).start();
    let mut fleet = Fleet::start(Path::new(env!("CARGO_BIN_EXE_orch-fleet")), &cluster, usize::try_from(NODES)?)?;
    let seconds = |since: Instant| format!("{:.1} s", since.elapsed().as_secs_f64());

    let killed = Instant::now();
    cluster.servers[0].kill();
    wait_until(&mut fleet, |counts| counts["connected"] == 0)?;
    cluster.servers[0].start();
    wait_until(&mut fleet, |counts| counts["connected"] == NODES)?;
    report::figure(&format!("server killed → {NODES} nodes connected again"), &seconds(killed), "≤ 10 s");

    let api = cluster.api().with_timeout(DEADLINE);
    let start = Instant::now();
    for number in 0..JOBS {
        api.register(&fleet::job(&format!("scale-{number}"), usize::try_from(COUNT)?, 0))?;
    }
    wait_until(&mut fleet, |counts| counts["running"] == JOBS * COUNT)?;
    report::figure(&format!("{} allocations run on {NODES} nodes", JOBS * COUNT), &seconds(start), "≤ 90 s");
    let peak = processes::peak_resident_kib(cluster.servers[0].pid()).context("the server has exited")?;
    report::figure("memory of the server, at most", &format!("{} MiB", peak / 1024), "≤ 2560 MiB");

    drop(fleet);
    let dir = tempfile::tempdir()?;
    let backup = dir.path().join("state.snap");
    snapshot(&cluster, "save", &backup)?;
    drop(cluster);
    let new = Cluster::builder().servers(1).start();
    let start = Instant::now();
    snapshot(&new, "restore", &backup)?;
    let allocs = new.api().with_timeout(DEADLINE).allocs(&format!("scale-{}", JOBS - 1))?;
    ensure!(allocs.len() >= usize::try_from(COUNT)?, "{} allocations of the last job are restored", allocs.len());
    let subject = format!("their backup of {} MiB is restored", backup.metadata()?.len() >> 20);
    report::figure(&subject, &seconds(start), "≤ 30 s");
    Ok(())
}

fn snapshot(cluster: &Cluster, verb: &str, file: &Path) -> Result<()> {
    let output = cluster.cli().command(["operator", "snapshot", verb]).arg(file).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

fn wait_until(fleet: &mut Fleet, is_reached: impl Fn(&Value) -> bool) -> Result<()> {
    let start = Instant::now();
    loop {
        let counts = fleet.command("count")?;
        if is_reached(&counts) {
            return Ok(());
        }
        ensure!(start.elapsed() < DEADLINE, "{} nodes run {} allocations", counts["connected"], counts["running"]);
        // Counting takes CPU time from the server.
        std::thread::sleep(Duration::from_millis(500));
    }
}
