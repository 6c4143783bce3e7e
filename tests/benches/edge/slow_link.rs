//! A real agent behind 32 kbit/s with 600 ms of round trip, whose connections break every minute.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_tests::link::Speed;
use orch_tests::outpost::Outpost;
use orch_tests::{report, wait_for};

const SPEED: Speed = Speed { bytes_per_second: 4000, round_trip: Duration::from_millis(600) };
const BREAK_INTERVAL: Duration = Duration::from_secs(60);
const ARTIFACT_BYTES: usize = 5_000_000;
const TIMEOUT: Duration = Duration::from_secs(3600);

pub(crate) fn run() -> Result<()> {
    let outpost = Outpost::start("heartbeat_interval = \"270s\"")?;
    let api = outpost.cluster.api();
    let cli = outpost.cluster.cli();
    let link = outpost.link.clone();
    link.set_speed(SPEED);
    std::thread::spawn(move || {
        loop {
            link.interrupt();
            std::thread::sleep(BREAK_INTERVAL);
        }
    });
    let deploy = |version: u32, task: &str| {
        outpost.cluster.run_job(&super::system_job(version, task));
        wait_for("the deployment ends", TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(100));
            let deployment = api.get("/v1/job/app/deployment")?;
            ensure!(deployment["JobVersion"] == version && deployment["Status"] != "running");
            Ok(deployment["Status"] == "successful")
        })
    };
    timed("deployment, from a broken connection", || deploy(0, ""))?;
    let alloc = api.wait_running("app", 1, TIMEOUT).remove(0).id;
    timed("alloc logs", || cli.ok(["alloc", "logs", &alloc]) == "version 0\n")?;
    timed("alloc exec", || cli.ok(["alloc", "exec", "-i=false", &alloc, "echo", "here"]) == "here\n")?;

    let content: Vec<u8> = (0_u32..).flat_map(u32::to_le_bytes).take(ARTIFACT_BYTES).collect();
    let (url, files) = outpost.serve(&content)?;
    let artifact = format!("artifact {{\n source = \"{url}\"\n destination = \"local/file\"\n mode = \"file\"\n}}");
    timed("deployment with 5 MB (the bytes alone: 1,250 s)", || deploy(1, &artifact))?;
    let new = api.wait_running("app", 1, TIMEOUT).remove(0).id;
    ensure!(std::fs::read(outpost.client.data_dir().join(format!("alloc/{new}/main/local/file")))? == content);
    ensure!(api.allocs("app")?.len() == 2, "an allocation was replaced");
    report::line(format!("the download took {} connections", files.offsets().len()));
    Ok(())
}

fn timed(what: &str, step: impl FnOnce() -> bool) -> Result<()> {
    let begun = Instant::now();
    ensure!(step(), "{what} has failed");
    report::figure(&format!("32 kbit/s: {what}"), &format!("{:.1} s", begun.elapsed().as_secs_f64()), "works");
    Ok(())
}
