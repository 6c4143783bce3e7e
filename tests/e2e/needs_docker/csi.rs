//! A CSI plugin in a container, as real ones run, and a container that uses its volume.

use std::fs;
use std::path::Path;

use anyhow::ensure;
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::storage::{self, Storage};
use orch_tests::{Cluster, Role, address, wait_for};

use crate::SOON;

#[test]
fn a_csi_plugin_in_a_container_mounts_for_another_and_its_successor_unmounts() {
    assert_mounts_for_another("docker", Engine::sharing, "allow_caps = [\"all\"]\nallow_unconfined = true");
}

#[test]
fn a_csi_plugin_under_podman_does_the_same() {
    assert_mounts_for_another("podman", Engine::podman_sharing, "allow_privileged = true");
}

fn assert_mounts_for_another(driver: &str, start_engine: fn(&Path) -> Engine, option: &str) {
    let cluster = Cluster::empty();
    let engine = start_engine(cluster.dir());
    let storage = Storage::new(&cluster, "storage");
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&storage::engine_hcl(&engine, option));
    agent.start();
    let api = agent.api();
    let cli = agent.cli();
    api.wait_nodes(1, SOON);
    cluster.run_job_on(&agent, &storage.container_job(driver, &[]));
    Storage::wait_healthy(&api, 1);
    cli.ok(["volume", "create", cluster.write_job(&storage::volume("data", "")).to_str().unwrap()]);
    let user = storage::user("db", "data", "echo written > /data/log; exec sleep 1000", "");
    let user = user
        .replace("\"exec\"", &format!("{driver:?}\nkill_signal = \"SIGKILL\""))
        .replace("config {", &format!("config {{\nimage = {IMAGE:?}"));
    cluster.run_job_on(&agent, &user);
    wait_for("the container has written", SOON, || {
        ensure!(fs::read_to_string(storage.files("data").join("log"))? == "written\n", "not yet");
        Ok(())
    });
    let published = storage.wait_call("NodePublishVolume", 1).request;
    assert!(published.contains("target_path: \"/mounts/per-alloc/"), "{published}");

    let plugin = api.allocs("plugin").unwrap().into_iter().find(|alloc| alloc.name.contains(".node[")).unwrap();
    cli.ok(["alloc", "signal", "-s", "SIGKILL", &plugin.id, "node"]);
    cli.ok(["job", "stop", "-detach", "db"]);
    storage.assert_all_released();
    cli.ok(["volume", "delete", "-now", "data"]);
}
