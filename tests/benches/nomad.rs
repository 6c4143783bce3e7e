//! Registrations and lists of jobs for each second of CPU time, of one server of orch and one of Nomad.
//!
//! Nomad runs if `ORCH_PEERS` names its directory, as with `make bench-nomad`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use orch_tests::nomad::Nomad;
use orch_tests::writes::{registration, send_all, wait_evaluated};
use orch_tests::{Api, Cluster, jobs, processes, report, wait_for};

const JOBS: u32 = 5000;
const CONNECTIONS: usize = 64;
const LISTS: u32 = 200;
const TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> Result<()> {
    let own = {
        let cluster = Cluster::builder().servers(1).start();
        rates(cluster.api().with_timeout(TIMEOUT), cluster.servers[0].pid())?
    };
    let cluster = Cluster::empty();
    let nomad = Nomad::start(&cluster, "s1", &["-server", "-bootstrap-expect=1"], "");
    let theirs = nomad.map(|nomad| rates(nomad.api(), nomad.pid())).transpose()?;
    let subjects = [format!("registrations at {CONNECTIONS} connections"), format!("lists of {JOBS} jobs")];
    for (position, subject) in subjects.iter().enumerate() {
        let beside =
            |theirs: [f64; 2]| format!(", Nomad {:.1}: {:.1} ×", theirs[position], own[position] / theirs[position]);
        let measured = format!("{:.1} /s{}", own[position], theirs.map(beside).unwrap_or_default());
        report::figure(&format!("{subject}, by CPU time"), &measured, "≥ 10 × Nomad");
    }
    Ok(())
}

/// Registrations, with their evaluations, and lists for each second of the server's CPU time.
fn rates(api: Api, server: i32) -> Result<[f64; 2]> {
    wait_for("the server leads", TIMEOUT, || api.get("/v1/jobs"));
    let cpu = || processes::cpu_time(server).context("the server has exited");
    let started = cpu()?;
    send_all(&[api], CONNECTIONS, usize::try_from(JOBS)?, "", |id| registration(jobs::unplaceable(id)))?;
    wait_evaluated(&api, "")?;
    let registered = cpu()?;
    let mut connection = api.connect()?;
    for _ in 1..LISTS {
        ensure!(connection.send("GET", "/v1/jobs", b"")?.status == 200);
    }
    let last = connection.send("GET", "/v1/jobs", b"")?.json()?;
    ensure!(last.as_array().map(Vec::len) == usize::try_from(JOBS).ok(), "jobs are missing");
    let listed = cpu()?;
    Ok([f64::from(JOBS) / (registered - started).as_secs_f64(), f64::from(LISTS) / (listed - registered).as_secs_f64()])
}
