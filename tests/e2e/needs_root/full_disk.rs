//! A full disk. Mounting a small file system needs root.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use nix::mount::{MsFlags, mount};
use orch_tests::{Agent, Cluster, Role, address, jobs, wait_for};
use serde_json::json;

use crate::SOON;
use crate::private::owner_token;

/// Too small for all jobs of the test. The log fills two segments before.
const SMALL: &str = "size=40m";
const LARGE: &str = "size=512m";
/// Size of the metadata of each job.
const METADATA_BYTES: usize = 256 * 1024;

#[test]
fn on_a_full_disk_a_server_refuses_new_jobs_but_restarts_stops_jobs_and_loses_no_write() {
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
    assert!(error.contains("disk is full"), "{error}");
    // As a task would, take whatever is left.
    drop(fs::write(server.data_dir().join("ballast"), vec![1; 40 << 20]));
    server.kill();
    server.start();
    let stopped = acknowledged.remove(1);
    wait_for("a job is stopped", SOON, || {
        let answer = server.api().send("DELETE", &format!("/v1/job/{stopped}?purge=true"), &json!(null))?;
        ensure!(answer.status == 200);
        Ok(())
    });
    assert!(!server.log().contains("panicked"), "{}", server.log());
    server.kill();

    tmpfs(&server.data_dir(), MsFlags::MS_REMOUNT, LARGE);
    server.start();
    wait_for("all acknowledged jobs exist", SOON, || check_jobs_exist(&server, &acknowledged));
    wait_for("the server accepts jobs again", SOON, || server.api().register(&jobs::unplaceable("last")));
}

#[test]
fn a_node_with_its_server_restarts_on_a_full_disk_and_keeps_the_version_that_runs() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    fs::create_dir_all(agent.data_dir()).unwrap();
    tmpfs(&agent.data_dir(), MsFlags::empty(), "size=200m,nr_inodes=2000");
    agent.use_default_access();
    agent.start();
    let api = agent.api().with_token(owner_token(&agent));
    api.wait_nodes(1, SOON);
    api.register(&jobs::sleeper("web")).unwrap();
    let old = api.wait_running("web", 1, SOON).remove(0).id;

    drop(fs::write(agent.data_dir().join("ballast"), vec![1; 200 << 20]));
    (0..).take_while(|number| fs::write(agent.data_dir().join(format!("empty{number}")), "").is_ok()).for_each(drop);
    let mut update = jobs::sleeper("web");
    update["TaskGroups"][0]["Tasks"][0]["Env"] = json!({ "BALLAST": random_text(0)[..100_000] });
    api.register(&update).unwrap();
    let wait_full = || {
        wait_for("the node is named", SOON, || {
            ensure!(api.get("/v1/orch/overview")?["Problems"].to_string().contains("The disk of"));
            Ok(())
        });
    };
    wait_full();
    agent.kill();
    agent.start();
    wait_full();
    // The agent has applied the servers' state once it passes on a command.
    wait_for("the old version answers", SOON, || {
        api.put(&format!("/v1/client/allocation/{old}/signal"), &json!({"Signal": "SIGCONT"}))
    });
    assert!(!agent.log().contains("cannot write to the local state"), "{}", agent.log());
    assert_eq!(api.get(&format!("/v1/allocation/{old}")).unwrap()["ClientStatus"], "running");
    assert_eq!(api.send("DELETE", "/v1/job/web?purge=true", &json!(null)).unwrap().status, 200);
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
