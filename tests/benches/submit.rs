//! Time from the registration of a job until its raw_exec task is reported as running.

use std::time::Duration;

use anyhow::Result;
use orch_tests::report::{self, Times};
use orch_tests::writes::time_until_running;
use orch_tests::{Agent, Cluster, Role, address};

const JOBS: usize = 20;

fn main() -> Result<()> {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let times = submit_all(&dev)?;
    print("submit → running, one raw_exec task, -dev", &times, "median ≤ 25 ms");
    drop(dev);

    let floor = report::disk_floor(cluster.dir())?;
    let mut durable = cluster.agent("durable", address::claim(), Role::Both, "");
    durable.start();
    durable.api().wait_nodes(1, Duration::from_secs(60));
    let times = submit_all(&durable)?;
    let target = Duration::from_millis(15) + floor.median() * 5;
    print("submit → running, one raw_exec task, durable", &times, &format!("median ≤ {}", report::ms(target)));
    Ok(())
}

fn print(what: &str, times: &Times, target: &str) {
    report::figure(what, &times.median_and_longest(), target);
}

fn submit_all(agent: &Agent) -> Result<Times> {
    let api = agent.api();
    // The first job also starts the supervisor.
    time_until_running(&api, "warm-up")?;
    let times: Result<Vec<Duration>> = (0..JOBS).map(|n| time_until_running(&api, &format!("job-{n}"))).collect();
    Ok(Times::new(times?))
}
