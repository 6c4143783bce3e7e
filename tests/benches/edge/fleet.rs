//! 10,000 simulated nodes on a server with one core, 30 % of them away, and links that break.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_tests::fleet::Fleet;
use orch_tests::wait::try_wait_for;
use orch_tests::{Api, Cluster, lan, processes, report};
use serde_json::{Value, json};

const NODES: usize = 10_000;
/// Rollouts that are measured, after that of the first version.
const UPDATES: u64 = 4;
/// Each second, so many nodes leave and as many return.
const SWAPPED: usize = 5;
/// Each second, so many connections break.
const BROKEN: usize = 10;
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(900);
/// After each rollout, in which the server's CPU and memory are measured.
const QUIET_SECONDS: u32 = 30;

/// So that the allocations of old versions leave the memory within the run, as they do within hours by default.
const COLLECTION: &str =
    "eval_gc_threshold = \"20s\"\n deployment_gc_threshold = \"20s\"\n job_gc_interval = \"20s\"\n";

pub(crate) fn run() -> Result<()> {
    let cluster = Cluster::builder().servers(1).server_hcl(COLLECTION).start();
    let server = cluster.servers.first().context("there is no server")?.pid();
    lan::shell(&format!("taskset --all-tasks --pid --cpu-list 0 {server}"))?;
    let api = cluster.api().with_timeout(Duration::from_secs(60));
    let begun = Instant::now();
    let mut fleet = Fleet::start_with(Path::new(env!("CARGO_BIN_EXE_orch-fleet")), &cluster, NODES, &["-interval=30"])?;
    report::figure(&format!("{NODES} nodes enrol and connect"), &format!("{} s", begun.elapsed().as_secs()), "none");
    // Before any node leaves. A node that returns without an allocation is less work than one with an outdated
    // allocation, so the load would grow from one rollout to the next.
    api.register(&job(0))?;
    try_wait_for(ROLLOUT_TIMEOUT, || is_rolled_out(&api, 0)?.then_some(()).context("version 0 is not rolled out"))?;
    let mut shown = Instant::now();
    fleet.command(&format!("lose {}", NODES * 3 / 10))?;
    let mut second = || -> Result<()> {
        fleet.command(&format!("swap {SWAPPED}"))?;
        fleet.command(&format!("break {BROKEN}"))?;
        std::thread::sleep(Duration::from_secs(1));
        Ok(())
    };
    let cpu = || processes::cpu_time(server).context("the server has ended");
    let percent_since = |(at, used): (Instant, Duration)| -> Result<f64> {
        Ok(cpu()?.saturating_sub(used).div_duration_f64(at.elapsed()) * 100.0)
    };
    for version in 1..=UPDATES {
        let rollout @ (begun, _) = (Instant::now(), cpu()?);
        api.register(&job(version))?;
        while !is_rolled_out(&api, version)? {
            ensure!(begun.elapsed() < ROLLOUT_TIMEOUT, "{}", api.get("/v1/job/app/deployment")?);
            second()?;
            if shown.elapsed() > Duration::from_secs(60) {
                shown = Instant::now();
                report::line(format!("so far: {}", api.get("/v1/job/app/deployment")?["TaskGroups"]["main"]));
            }
        }
        let seconds = begun.elapsed().as_secs();
        let during = percent_since(rollout)?;
        let quiet = (Instant::now(), cpu()?);
        (0..QUIET_SECONDS).try_for_each(|_| second())?;
        let after = percent_since(quiet)?;
        let mib = processes::resident_kib(server).unwrap_or(0) / 1024;
        let measured = format!("{seconds} s at {during:.0} % CPU; then {after:.0} %, {mib} MiB");
        report::figure(&format!("rollout of version {version} in three stages"), &measured, "flat");
    }
    let peak = processes::peak_resident_kib(server).unwrap_or(0) / 1024;
    report::figure("peak memory of the server", &format!("{peak} MiB"), "1024 MiB");
    let begun = Instant::now();
    let summary = api.get("/v1/orch/fleet?label=rack")?;
    report::figure("summary of the fleet", &report::ms(begun.elapsed()), "none");
    report::line(summary["Rollouts"].to_string());
    let wrongly = given_up_wrongly(&api)?;
    report::figure("nodes that were never away, and given up", &wrongly.to_string(), "0");
    ensure!(wrongly == 0 && peak <= 1024, "a target was missed");
    Ok(())
}

fn job(version: u64) -> Value {
    let mut job = orch_tests::fleet::job("app", 1, usize::try_from(version).unwrap_or(0));
    let update = json!({
        "MaxParallel": 1, "MaxParallelShare": "10%", "StageLabel": "rack", "Stages": ["r0", "r1"], "MinHealthyTime": 0,
    });
    job["Type"] = "system".into();
    job["TaskGroups"][0]["Update"] = update;
    job["TaskGroups"][0]["ReschedulePolicy"] = Value::Null;
    job
}

fn is_rolled_out(api: &Api, version: u64) -> Result<bool> {
    let deployments = api.get("/v1/job/app/deployments")?;
    let Some(deployment) =
        deployments.as_array().into_iter().flatten().find(|deployment| deployment["JobVersion"] == version)
    else {
        return Ok(false);
    };
    ensure!(deployment["Status"] == "running" || deployment["Status"] == "successful", "{deployment}");
    Ok(deployment["Status"] == "successful")
}

/// The last 40 % of the nodes only had connections that broke.
fn given_up_wrongly(api: &Api) -> Result<usize> {
    let is_steady =
        |name: &str| name.trim_start_matches("sim-").parse().is_ok_and(|number: usize| number >= NODES * 3 / 5);
    let mut count = 0;
    for node in api.nodes()?.iter().filter(|node| is_steady(&node.name)) {
        let events = api.get(&format!("/v1/node/{}", node.id))?["Events"].to_string();
        count += usize::from(!node.is_ready() || events.contains("re-registered"));
    }
    Ok(count)
}
