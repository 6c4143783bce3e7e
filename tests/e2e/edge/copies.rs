//! Machines that have started from copies of one disk image.

use std::fs;

use anyhow::ensure;
use orch_tests::{Agent, Api, Cluster, jobs, lan, wait_for};

use super::SOON;

/// A client with a copy of the data directory of `original`, as on another machine.
fn copy_of(cluster: &Cluster, original: &Agent) -> Agent {
    let copy = cluster.next_client("");
    lan::shell(&format!("cp -a '{}' '{}'", original.data_dir().display(), copy.data_dir().display())).unwrap();
    // There, the directory would have the same path, and no other agent would run in it.
    fs::remove_file(copy.data_dir().join("client/location")).unwrap();
    copy
}

/// A cluster whose one client runs a job, and has just been stopped. Returns the IDs of node and allocation.
fn imaged() -> (Cluster, String, String) {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let mut job = jobs::sleeper("app");
    job["TaskGroups"][0]["RestartPolicy"] = serde_json::json!({ "Attempts": 10, "Delay": 1, "Mode": "delay" });
    api.register(&job).unwrap();
    let alloc = api.wait_running("app", 1, SOON).remove(0);
    cluster.clients[0].terminate();
    (cluster, alloc.node_id, alloc.id)
}

#[track_caller]
fn assert_told_apart(api: &Api, copy: &Agent, node: &str, alloc: &str) {
    let new = wait_for("both machines are ready, the original with its ID", SOON, || {
        let nodes = api.nodes()?;
        ensure!(
            nodes.len() == 2
                && nodes
                    .iter()
                    .all(|other_node| other_node.is_ready() && (other_node.id == node) == (other_node.name == "c1")),
            "{nodes:?}"
        );
        Ok(copy.node_id(api))
    });
    assert_eq!(api.get(&format!("/v1/node/{new}")).unwrap()["Attributes"]["orch.copy_of"], node);
    assert_eq!(api.get(&format!("/v1/node/{new}/allocations")).unwrap(), serde_json::json!([]));
    assert_eq!(api.wait_running("app", 1, SOON)[0].id, alloc);
    wait_for("the copy has removed the directory of the allocation", SOON, || {
        ensure!(!copy.data_dir().join("alloc").join(alloc).exists());
        Ok(())
    });
}

#[test]
fn the_original_gets_its_identity_back_from_a_copy_that_came_first() {
    let (mut cluster, node, alloc) = imaged();
    let api = cluster.api();
    let mut copy = copy_of(&cluster, &cluster.clients[0]);
    fs::write(copy.data_dir().join("client/hardware-id"), "of the original").unwrap();
    let sales = format!("{alloc}/alloc/data/sales");
    fs::write(copy.data_dir().join("alloc").join(&sales), "12").unwrap();
    copy.start();
    wait_for("the copy passes for the node", SOON, || {
        ensure!(api.nodes()?[0].name == copy.name);
        Ok(())
    });
    cluster.clients[0].start();
    assert_told_apart(&api, &copy, &node, &alloc);
    assert_eq!(fs::read_to_string(copy.data_dir().join("alloc/former-identity").join(sales)).unwrap(), "12");
}

#[test]
fn a_copy_joins_a_secured_cluster_only_when_it_is_approved() {
    let (mut cluster, node, alloc) = imaged();
    let mut copy = copy_of(&cluster, &cluster.clients[0]);
    cluster.servers[0].terminate();
    cluster.servers[0].configure("server {\n client_introduction {\n enforcement = \"strict\"\n }\n}\n");
    cluster.servers[0].start();
    cluster.clients[0].start();
    let api = cluster.api();
    wait_for("the original has its session", SOON, || api.get(&format!("/v1/client/stats?node_id={node}")));

    copy.start();
    let code = wait_for("the server logs the code", SOON, || {
        let log = cluster.servers[0].log();
        let (_, rest) = log.split_once("orch node approve ").ok_or_else(|| anyhow::anyhow!("not yet"))?;
        Ok(rest.chars().take(64).collect::<String>())
    });
    assert_eq!(api.nodes().unwrap().len(), 1);
    cluster.cli().ok(["node", "approve", &code]);
    assert_told_apart(&api, &copy, &node, &alloc);
}
