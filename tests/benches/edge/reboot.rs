//! The time from the agent's start after a power cut, without a link, until a service runs.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_tests::outpost::Outpost;
use orch_tests::report::{self, Times};
use orch_tests::{processes, wait_for};

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn run() -> Result<()> {
    let mut outpost = Outpost::start("")?;
    outpost.cluster.run_job(&super::system_job(0, ""));
    let alloc = outpost.cluster.api().wait_running("app", 1, TIMEOUT).remove(0).id;
    outpost.link.cut();
    let mut times = Vec::new();
    for _ in 0..10 {
        outpost.cut_power()?;
        let begun = Instant::now();
        outpost.boot()?;
        wait_for("the task runs", TIMEOUT, || {
            ensure!(!processes::of_alloc(&alloc).is_empty());
            Ok(())
        });
        times.push(begun.elapsed());
    }
    let times = Times::new(times);
    let measured = times.median_and_longest();
    report::figure("power back without a link, until a task runs", &measured, "3 s");
    Ok(())
}
