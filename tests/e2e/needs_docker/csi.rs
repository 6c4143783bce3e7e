//! A CSI plugin in a container, as real ones run, and a container that uses its volume.

use std::fs;
use std::path::Path;

use anyhow::ensure;
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::lan::shell;
use orch_tests::storage::{self, Storage};
use orch_tests::{Cluster, Role, address, wait_for};

use crate::SOON;

/// A controller and a node plugin. They run the Python of this machine, whose directories they mount.
/// They are not `privileged`, which a machine cannot grant if it lacks a capability itself.
fn plugin_job(storage: &Storage, driver: &str) -> String {
    let prefixes = shell("python3 -c 'import grpc, sys; print(sys.base_prefix, sys.prefix, *grpc.__path__)'").unwrap();
    let prefixes = prefixes.split(' ').map(|path| path.trim_end_matches("/grpc"));
    let own = [storage::repository(), &storage.dir].map(|path| path.to_str().unwrap());
    let paths = prefixes.chain(own).chain(["/usr", "/lib", "/lib64"]).filter(|path| Path::new(path).exists());
    let volumes: std::collections::BTreeSet<_> = paths.map(|path| format!("{path}:{path}")).collect();
    let (python, arguments, volumes) = (storage::python(), storage.arguments(&[]), Vec::from_iter(volumes));
    let task = |role: &str| {
        format!(
            r#"
task "{role}" {{
  driver = "{driver}"
  restart {{ delay = "0.1s" }}
  config {{
    image      = "{IMAGE}"
    cap_add    = ["sys_admin"]
    security_opt = ["apparmor=unconfined"]
    command    = "{python}"
    args       = {arguments:?}
    volumes    = {volumes:?}
  }}
  csi_plugin {{
    id                     = "strict"
    type                   = "{role}"
    mount_dir              = "/socket"
    stage_publish_base_dir = "/mounts"
  }}
}}"#
        )
    };
    format!("job \"plugin\" {{\n group \"main\" {{{}{}\n }}\n}}\n", task("controller"), task("node"))
}

#[test]
fn a_csi_plugin_in_a_container_mounts_for_another_and_its_successor_unmounts() {
    assert_mounts_for_another("docker", Engine::sharing, "allow_caps = [\"all\"]");
}

#[test]
fn a_csi_plugin_under_podman_does_the_same() {
    assert_mounts_for_another("podman", Engine::podman_sharing, "");
}

fn assert_mounts_for_another(driver: &str, start_engine: fn(&Path) -> Engine, option: &str) {
    let cluster = Cluster::empty();
    let (engine, storage) = (start_engine(cluster.dir()), Storage::new(&cluster, "storage"));
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(
        &engine.agent_hcl().replace("config {", &format!("config {{\n{option}\nvolumes {{ enabled = true }}")),
    );
    agent.start();
    let (api, cli) = (agent.api(), agent.cli());
    api.wait_nodes(1, SOON);
    cluster.run_job_on(&agent, &plugin_job(&storage, driver));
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

    let plugin = api.allocs("plugin").unwrap().remove(0);
    cli.ok(["alloc", "signal", "-s", "SIGKILL", &plugin.id, "node"]);
    cli.ok(["job", "stop", "-detach", "db"]);
    storage.assert_all_released();
    cli.ok(["volume", "delete", "data"]);
}
