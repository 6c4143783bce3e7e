//! The leader's CPU time for one completion, and its memory for one waiting job, on simulated nodes with room for 20.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_tests::fleet::Fleet;
use orch_tests::writes::{send_all, wait_evaluated};
use orch_tests::{Cluster, processes, report};
use serde_json::json;

use crate::{children, simulated_parent};

const ROOM: u64 = 20;
const COMPLETIONS: u32 = 1000;

pub(crate) fn measure() -> Result<()> {
    let cluster = Cluster::builder().servers(1).start();
    let api = cluster.api().with_timeout(Duration::from_secs(60));
    let server = cluster.servers[0].pid();
    let mut fleet = Fleet::start_with(Path::new(env!("CARGO_BIN_EXE_orch-fleet")), &cluster, 1, &["-cpu=2000"])?;
    api.register(&simulated_parent("default"))?;
    let resident = || processes::anonymous_kib(server).context("the server has exited");
    let mut memory = Vec::new();
    // The completions take 1,000 from each.
    for (waiting, at_first) in [(1_000, 1_500), (100_000, 100_000)] {
        let missing = at_first - children(&api, "default", "Pending")?;
        send_all(&[api], 16, usize::try_from(missing)?, "", |_| ("/v1/job/ci/dispatch", json!({})))?;
        wait_evaluated(&api, "")?;
        memory.push((children(&api, "default", "Pending")?, resident()?));
        let cpu = || processes::cpu_time(server).context("the server has exited");
        let before = cpu()?;
        for _ in 0..COMPLETIONS {
            complete_one(&mut fleet)?;
        }
        let each = (cpu()? - before) / COMPLETIONS;
        report::figure(&format!("CPU time of a completion, {waiting} waiting"), &report::ms(each), "≤ 2 ms");
    }
    let [(few, before), (many, after)] = memory[..] else { unreachable!("there are two rounds") };
    let bytes = after.saturating_sub(before) * 1024 / (many - few);
    report::figure("memory of a waiting dispatch", &format!("{bytes} bytes"), "≤ 4 KiB");
    let dead = children(&api, "default", "Dead")?;
    ensure!(dead == 2 * u64::from(COMPLETIONS), "{dead} children have ended");
    Ok(())
}

/// Completes one child, and waits until the next has started.
fn complete_one(fleet: &mut Fleet) -> Result<()> {
    let before = fleet.command("count")?["completed"].as_u64();
    fleet.command("complete 1")?;
    for _ in 0..60_000 {
        let counts = fleet.command("count")?;
        if counts["running"] == ROOM && counts["completed"].as_u64() > before {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    anyhow::bail!("no further child starts")
}
