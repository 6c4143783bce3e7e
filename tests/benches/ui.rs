//! The web UI in Chromium, with 50 jobs and 10,000 allocations on 100 simulated nodes. `server/ui/tests/bench` measures.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use orch_tests::cli::binary;
use orch_tests::fleet::{self, Fleet};
use orch_tests::{Cluster, address, tools};

fn main() -> Result<()> {
    let cluster = Cluster::builder().servers(1).start();
    let _fleet = Fleet::start(Path::new(env!("CARGO_BIN_EXE_orch-fleet")), &cluster, 100)?;
    for number in 0..50 {
        cluster.api().register(&fleet::job(&format!("job-{number}"), 200, 0))?;
    }
    let status = Command::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../server/ui/tests/bench/main.js"))
        .env("ORCH_ADDR", format!("http://{}", cluster.api().address()))
        .env("ORCH_PID", cluster.servers[0].pid().to_string())
        .env("ORCH_BIN", binary())
        .env("PATH", tools::search_path())
        .env("PEER_IP", address::claim().to_string())
        .env("TMPDIR", cluster.dir())
        .status();
    ensure!(status.context("running node")?.success(), "the benchmarks in the browser failed");
    Ok(())
}
