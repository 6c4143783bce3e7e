//! The lists that the web UI asks for most, with 50 jobs and 10,000 allocations on 100 simulated nodes.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_tests::fleet::{self, Fleet};
use orch_tests::http::Connection;
use orch_tests::report::{self, Times, ms};
use orch_tests::wait::try_wait_for;
use orch_tests::{Api, Cluster};

const NODES: usize = 100;
const JOBS: usize = 50;
const COUNT: usize = 200;
const REQUESTS: usize = 200;

/// Name, path and target.
const CASES: [(&str, &str, &str); 5] = [
    ("statuses of 50 jobs with counts", "/v1/jobs/statuses?counts=true&sort=health&per_page=50", "p50 ≤ 5 ms"),
    ("the first 10 of them by name", "/v1/jobs/statuses?counts=true&sort=name&per_page=10", "none"),
    ("statuses of 50 jobs with their allocations", "/v1/jobs/statuses?per_page=50", "none"),
    ("overview", "/v1/orch/overview?namespace=*", "none"),
    ("the 50 allocations that changed last", "/v1/allocations?sort=modified&per_page=50", "none"),
];

fn main() -> Result<()> {
    let cluster = Cluster::builder().servers(1).start();
    let _fleet = Fleet::start(Path::new(env!("CARGO_BIN_EXE_orch-fleet")), &cluster, NODES)?;
    let api = cluster.api().with_timeout(Duration::from_secs(60));
    for number in 0..JOBS {
        api.register(&fleet::job(&format!("job-{number}"), COUNT, 0))?;
    }
    wait_until_healthy(&api)?;
    let mut connection = api.connect()?;
    report::line(format!("{JOBS} jobs, {} allocations, {NODES} nodes", JOBS * COUNT));
    let (floor, _) = measure(&mut connection, "/v1/jobs/statuses?prefix=none")?;
    report::line(format!("floor: an empty list: p50 {}", ms(floor.median())));
    for (name, path, target) in CASES {
        let (times, bytes) = measure(&mut connection, path)?;
        let measured = format!("p50 {}, p99 {}, {} KB", ms(times.median()), ms(times.percentile(99)), bytes / 1000);
        report::figure(name, &measured, target);
    }
    Ok(())
}

fn wait_until_healthy(api: &Api) -> Result<()> {
    try_wait_for(Duration::from_secs(180), || {
        let overview = api.get("/v1/orch/overview?nodes=false")?;
        ensure!(overview["Jobs"]["healthy"] == JOBS && overview["Allocations"] == JOBS * COUNT, "{overview}");
        Ok(())
    })
}

/// The times until the whole response has arrived, and its size.
fn measure(connection: &mut Connection, path: &str) -> Result<(Times, usize)> {
    let mut times = Vec::with_capacity(REQUESTS);
    let mut bytes = 0;
    for _ in 0..REQUESTS {
        let begun = Instant::now();
        let response = connection.send("GET", path, &[])?;
        times.push(begun.elapsed());
        ensure!(response.status == 200, "{path}: {}", response.text());
        bytes = response.body.len();
    }
    Ok((Times::new(times), bytes))
}
