//! Downloads over a link that breaks.

use anyhow::ensure;
use orch_tests::link::Speed;
use orch_tests::outpost::Outpost;
use orch_tests::{lan, wait_for};

use super::{SOON, UPDATE, pids, system_job, wait_deployment, wait_event};

/// Takes far longer than a test.
pub(super) const SLOW: Speed = Speed { bytes_per_second: 20_000, round_trip: std::time::Duration::ZERO };

pub(super) fn content() -> Vec<u8> {
    (0..1_000_000_u32).flat_map(u32::to_le_bytes).collect()
}

pub(super) fn artifact(url: &str) -> String {
    format!("artifact {{\n source = \"{url}\"\n destination = \"local/file\"\n mode = \"file\"\n}}\n")
}

/// The size of the largest file of a download that is in progress.
fn downloaded(outpost: &Outpost) -> u64 {
    let sizes =
        lan::shell(&format!("find '{}' -name download -type f -printf '%s\\n'", outpost.client.data_dir().display()));
    sizes.unwrap_or_default().lines().filter_map(|size| size.parse().ok()).max().unwrap_or(0)
}

pub(super) fn wait_checkpoint(outpost: &Outpost) {
    wait_for("the download has recorded its progress", SOON, || {
        let found = lan::shell(&format!("find '{}' -name checkpoint", outpost.client.data_dir().display()))?;
        ensure!(!found.is_empty());
        Ok(())
    });
}

#[test]
fn the_old_version_runs_until_an_interrupted_download_is_complete() {
    let outpost = Outpost::start("").unwrap();
    let api = outpost.cluster.api();
    let (url, files) = outpost.serve(&content()).unwrap();
    outpost.cluster.run_job(&system_job(0, UPDATE, ""));
    wait_deployment(&api, "app", 0, "successful");
    let old = api.wait_running("app", 1, SOON).remove(0).id;
    let before = pids(&old);

    outpost.link.set_speed(SLOW);
    outpost.cluster.run_job(&system_job(1, UPDATE, &artifact(&url)));
    let new = wait_event(&api, "app", "Downloading Artifacts");
    wait_for("a download goes on where another has stopped", SOON, || {
        let offsets = files.offsets();
        if !offsets.iter().any(|offset| *offset > 0) && downloaded(&outpost) > 0 {
            outpost.link.interrupt();
        }
        ensure!(offsets.iter().any(|offset| *offset > 0), "{offsets:?}");
        Ok(())
    });
    assert_eq!(pids(&old), before);

    outpost.link.set_speed(Speed::default());
    wait_deployment(&api, "app", 1, "successful");
    assert!(
        std::fs::read(outpost.client.data_dir().join(format!("alloc/{new}/main/local/file"))).unwrap() == content()
    );
    assert_eq!(pids(&old), [0; 0]);
}

#[test]
fn the_old_version_runs_on_if_the_download_has_another_checksum() {
    let outpost = Outpost::start("").unwrap();
    let api = outpost.cluster.api();
    let (url, _) = outpost.serve(b"damaged").unwrap();
    outpost.cluster.run_job(&system_job(0, UPDATE, ""));
    wait_deployment(&api, "app", 0, "successful");
    let old = api.wait_running("app", 1, SOON).remove(0).id;
    let before = pids(&old);
    outpost.cluster.run_job(&system_job(
        1,
        "update {\n progress_deadline = \"0s\"\n}\n",
        &artifact(&format!("{url}?checksum=sha256:{}", "0".repeat(64))),
    ));
    wait_deployment(&api, "app", 1, "failed");
    assert_eq!(pids(&old), before);
    let allocs = api.allocs("app").unwrap();
    outpost.cluster.cli().ok(["job", "stop", "-purge", "-detach", "app"]);
    crate::wait_no_processes(&allocs);
}

#[test]
fn a_revert_leaves_the_old_version_alone_if_it_has_never_stopped() {
    let outpost = Outpost::start("").unwrap();
    let api = outpost.cluster.api();
    let (url, _) = outpost.serve(&content()).unwrap();
    outpost.cluster.run_job(&system_job(0, UPDATE, ""));
    wait_deployment(&api, "app", 0, "successful");
    let old = api.wait_running("app", 1, SOON).remove(0).id;
    let before = pids(&old);
    outpost.link.set_speed(SLOW);
    outpost.cluster.run_job(&system_job(1, UPDATE, &artifact(&url)));
    wait_event(&api, "app", "Downloading Artifacts");

    outpost.cluster.cli().ok(["job", "revert", "-detach", "app", "0"]);
    wait_deployment(&api, "app", 2, "successful");
    assert_eq!((api.allocs("app").unwrap().len(), pids(&old)), (2, before));
}

#[test]
fn the_rate_holds_a_download_back() {
    let outpost = Outpost::start("downloads {\n rate = \"2KB\"\n}").unwrap();
    let (url, _) = outpost.serve(&content()).unwrap();
    outpost.cluster.run_job(&system_job(0, UPDATE, &artifact(&url)));
    // Without the limit, the download would be complete long before its first checkpoint.
    wait_checkpoint(&outpost);
    assert!(downloaded(&outpost) < content().len() as u64 / 4);
}

#[test]
fn nothing_is_downloaded_outside_the_window() {
    let hour = jiff::Zoned::now().hour();
    let window = format!("downloads {{\n window = \"{:02}:00-{:02}:00\"\n}}", (hour + 5) % 24, (hour + 6) % 24);
    let outpost = Outpost::start(&window).unwrap();
    let (url, files) = outpost.serve(b"data").unwrap();
    let api = outpost.cluster.api();
    outpost.cluster.run_job(&system_job(0, UPDATE, ""));
    wait_deployment(&api, "app", 0, "successful");
    outpost.cluster.run_job(&system_job(1, UPDATE, &artifact(&url)));
    wait_event(&api, "app", "download window");
    assert_eq!(files.offsets(), [0; 0]);
    let status = outpost.cluster.cli().ok(["job", "status", "app"]);
    assert!(status.contains("= deploying") && status.contains("download window"), "{status}");
}
