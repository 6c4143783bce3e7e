//! Time from the loss of the leader of three servers until a write succeeds.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;
use orch_tests::report::{self, Times};
use orch_tests::{Api, Cluster, jobs, wait_for};

const RUNS: usize = 10;
const SOON: Duration = Duration::from_secs(30);

fn main() -> Result<()> {
    let mut cluster = Cluster::builder().servers(3).start();
    // The figure is that of a cluster that has finished forming.
    for server in &cluster.servers {
        let certificate = server.data_dir().join("server/tls/certificate.pem");
        wait_for("the server has its certificate", SOON, || Ok(fs::metadata(&certificate)?));
    }
    report::disk_floor(cluster.dir())?;
    let mut times = Vec::new();
    for run in 0..RUNS {
        let leader = cluster.wait_leader();
        cluster.wait_all_up_to_date();
        let others: Vec<Api> = cluster
            .servers
            .iter()
            .enumerate()
            .filter(|(n, _)| *n != leader)
            .map(|(_, server)| server.api().with_timeout(Duration::from_secs(5)))
            .collect();
        others[0].register(&jobs::unplaceable(&format!("before-{run}")))?;
        cluster.servers[leader].kill();
        times.push(next_write(&others, run)?);
        cluster.servers[leader].start();
    }
    let times = Times::new(times);
    report::figure(
        "leader killed → next write succeeds, 3 servers",
        &times.median_and_longest(),
        "median ≤ 1.5 s, all ≤ 2.5 s",
    );
    Ok(())
}

fn next_write(servers: &[Api], run: usize) -> Result<Duration> {
    let start = Instant::now();
    for (server, attempt) in servers.iter().cycle().zip(0..) {
        match server.register(&jobs::unplaceable(&format!("after-{run}-{attempt}"))) {
            Ok(_) => break,
            Err(error) => anyhow::ensure!(start.elapsed() < SOON, "no write succeeds: {error:#}"),
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(start.elapsed())
}
