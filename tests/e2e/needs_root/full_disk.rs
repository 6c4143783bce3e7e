//! A full disk. Mounting a small file system needs root.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use nix::mount::{MsFlags, mount};
use orch_tests::{Agent, Cluster, Role, address, jobs, wait_for};
use serde_json::json;

use crate::SOON;

/// Too small for all jobs of the test. The log fills two segments before.
const SMALL: &str = "size=40m";
const LARGE: &str = "size=512m";
/// Size of the metadata of each job.
const METADATA_BYTES: usize = 256 * 1024;

#[test]
fn a_full_disk_is_logged_and_loses_no_acknowledged_write() {
    let cluster = Cluster::empty();
    let mut server = cluster.agent("s1", address::claim(), Role::Server { expect: 1, join: Vec::new() }, "");
    fs::create_dir_all(server.data_dir()).unwrap();
    tmpfs(&server.data_dir(), MsFlags::empty(), SMALL);
    server.start();
    wait_for("a job is registered", SOON, || server.api().register(&jobs::unplaceable("first")));

    let mut acknowledged = vec!["first".to_owned()];
    let error = (0..2000).find_map(|n| {
        let id = format!("large-{n}");
        let mut job = jobs::unplaceable(&id);
        job["Meta"] = json!({ "ballast": random_text(n) });
        match server.api().register(&job) {
            Ok(_) => {
                acknowledged.push(id);
                None
            }
            Err(error) => Some(format!("{error:#}")),
        }
    });
    let error = error.expect("the disk becomes full");
    wait_for("the log reports the full disk", SOON, || {
        let log = server.log();
        ensure!(log.contains("No space left on device"), "{error}\n{log}");
        Ok(())
    });
    assert!(!server.log().contains("panicked"), "{}", server.log());
    server.kill();

    tmpfs(&server.data_dir(), MsFlags::MS_REMOUNT, LARGE);
    server.start();
    wait_for("all acknowledged jobs exist", SOON, || check_jobs_exist(&server, &acknowledged));
    wait_for("the server accepts jobs again", SOON, || server.api().register(&jobs::unplaceable("last")));
}

fn check_jobs_exist(server: &Agent, ids: &[String]) -> Result<()> {
    let is_lost = |id: &&String| server.api().get(&format!("/v1/job/{id}")).is_err();
    let lost: Vec<&String> = ids.iter().filter(is_lost).collect();
    ensure!(lost.is_empty(), "{} of {} are lost: {lost:?}", lost.len(), ids.len());
    Ok(())
}

fn tmpfs(directory: &Path, flags: MsFlags, options: &str) {
    let mounted = mount(Some("tmpfs"), directory, Some("tmpfs"), flags, Some(options));
    mounted.unwrap_or_else(|error| panic!("mounting a tmpfs needs root: {error}"));
}

/// Text that does not compress.
fn random_text(seed: u64) -> String {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        char::from(b'0' + u8::try_from(state % 75).unwrap())
    };
    std::iter::repeat_with(next).take(METADATA_BYTES).collect::<String>().replace('\\', "/")
}
