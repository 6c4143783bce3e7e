//! Nodes that return after more than a year, or with a clock that has lost its battery.

use anyhow::ensure;
use orch_tests::{Agent, Cluster, wait_for};

use super::{SOON, system_job};

/// Starts an agent with another time of day, in the syntax of libfaketime.
fn start_at(agent: &mut Agent, time: &str) {
    agent.wrap(&format!(
        "env FAKETIME='{time}' FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_DISABLE_SHM=1 NO_FAKE_STAT=1 \
         LD_PRELOAD=\"$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)\""
    ));
    agent.start();
}

#[test]
fn a_node_returns_with_an_expired_certificate_and_its_state_unless_it_was_revoked() {
    const LATER: &str = "+400d";
    let mut cluster = Cluster::builder().servers(1).clients(2).client_hcl("node_pool = \"shops\"").start();
    let api = cluster.api();
    let cli = cluster.cli();
    let pool = cluster.write_job("node_pool \"shops\" {\n node_gc_threshold = \"17520h\"\n}\n");
    cli.ok(["node", "pool", "apply", pool.to_str().unwrap()]);
    let [kept, stolen] = [0, 1].map(|at| cluster.clients[at].node_id(&api));
    cli.ok(["node", "eligibility", "-disable", &kept]);
    cli.ok(["node", "revoke", &stolen]);
    cluster.clients.iter_mut().for_each(Agent::kill);
    wait_for("the nodes are down", SOON, || {
        ensure!(api.nodes()?.iter().all(|node| node.status == "down"));
        Ok(())
    });
    cluster.servers[0].terminate();

    start_at(&mut cluster.servers[0], LATER);
    cluster.wait_leader();
    cli.ok(["system", "gc"]);
    cluster.clients.iter_mut().for_each(|client| start_at(client, LATER));
    wait_for("one node is back, and the other refused", SOON, || {
        ensure!(api.get(&format!("/v1/node/{kept}"))?["Status"] == "ready");
        ensure!(cluster.clients[1].log().contains("revoked"));
        Ok(())
    });
    assert_eq!(cluster.clients[0].log().matches("certificate issued").count(), 2);
    assert_eq!(api.get(&format!("/v1/node/{kept}")).unwrap()["SchedulingEligibility"], "ineligible");
    assert_eq!(api.get(&format!("/v1/node/{stolen}")).unwrap()["Status"], "down");
}

#[test]
fn a_node_with_a_clock_in_1970_gets_work() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.clients[0].terminate();
    start_at(&mut cluster.clients[0], "@1970-01-02 00:00:00");
    cluster.run_job(&system_job(0, super::UPDATE, ""));
    super::wait_deployment(&cluster.api(), "app", 0, "successful");
    assert!(cluster.clients[0].log().contains("1970-01-0"));
}
