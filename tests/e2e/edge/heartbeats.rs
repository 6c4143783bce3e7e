//! Nodes with a long `heartbeat_interval`.

use anyhow::ensure;
use orch_tests::outpost::Outpost;
use orch_tests::wait_for;

use super::{SOON, job, pids};

#[test]
fn a_quiet_node_stays_ready_and_beats_as_often_as_its_groups_need() {
    let outpost = Outpost::start("heartbeat_interval = \"270s\"").unwrap();
    let api = outpost.cluster.api();
    let cluster = &outpost.cluster;
    // By the time that this node is given up, the quiet one has been silent for as long.
    let mut near = cluster.next_client("");
    near.start();
    api.wait_nodes(2, SOON);
    near.kill();
    wait_for("only the killed node is down", SOON, || {
        let nodes = api.nodes()?;
        ensure!(nodes.iter().all(|node| node.is_ready() == (node.name == "outpost")), "{nodes:?}");
        Ok(())
    });
    let events = api.get(&format!("/v1/node/{}", outpost.client.node_id(&api))).unwrap()["Events"].to_string();
    assert!(!events.contains("missed"), "{events}");

    cluster.run_job(&job(
        "pump",
        "service",
        0,
        "exec sleep 3600",
        "disconnect {\n stop_on_client_after = \"9s\"\n}",
        "",
    ));
    let alloc = api.wait_running("pump", 1, SOON).remove(0).id;
    let bytes = || api.get("/v1/orch/fleet").unwrap()["Total"]["Bytes"].clone();
    // More heartbeats than fit into the 9 seconds.
    for _ in 0..4 {
        let before = bytes();
        wait_for("another heartbeat arrives", SOON, || {
            ensure!(bytes() != before);
            Ok(())
        });
    }
    assert_eq!(pids(&alloc).len(), 1);
    outpost.link.cut();
    super::super::wait_no_processes(&api.allocs("pump").unwrap());
}
