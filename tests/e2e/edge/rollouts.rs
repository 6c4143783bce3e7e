//! Rollouts to nodes that are away, or cut off halfway.

use anyhow::{Context as _, ensure};
use nix::sys::signal::Signal;
use orch_tests::outpost::Outpost;
use orch_tests::{Cluster, processes, wait_for};
use serde_json::json;

use super::{KEEP, SOON, UPDATE, job, pids, system_job, wait_deployment};

const STAGES: &str = "update {\n max_parallel = \"100%\"\n stage_label = \"ring\"\n stages = [\"test\"]\n \
                      min_healthy_time = \"1s\"\n}\n";

/// One node of the ring `test`, and two others.
fn rings() -> Cluster {
    let mut cluster = Cluster::builder().servers(1).start();
    for ring in ["test", "shop", "shop"] {
        let mut client = cluster.next_client(&format!("meta {{\n ring = \"{ring}\"\n}}"));
        client.start();
        cluster.clients.push(client);
    }
    cluster.api().wait_nodes(3, SOON);
    cluster
}

#[test]
fn a_node_that_is_away_holds_up_no_rollout_and_goes_straight_to_the_newest_version() {
    let mut cluster = rings();
    let api = cluster.api();
    cluster.run_job(&system_job(0, STAGES, ""));
    wait_deployment(&api, "app", 0, "successful");
    let away = cluster.clients[2].node_id(&api);
    cluster.clients[2].kill();
    for version in [1, 2] {
        cluster.run_job(&system_job(version, STAGES, ""));
        wait_deployment(&api, "app", version.into(), "successful");
    }

    let fleet = api.get("/v1/orch/fleet?label=ring").unwrap();
    let counts = |of: &serde_json::Value, keys: [&str; 3]| keys.map(|key| of[key].clone());
    assert_eq!(counts(&fleet["Labels"][0], ["Name", "Ready", "Away"]), [json!("shop"), json!(1), json!(1)]);
    let stages = &fleet["Rollouts"][0]["Stages"];
    assert_eq!(counts(&stages[0], ["Name", "Done", "Away"]), [json!("test"), json!(1), json!(0)]);
    assert_eq!(counts(&stages[1], ["Name", "Done", "Away"]), [json!(""), json!(1), json!(1)]);
    let summary = cluster.cli().ok(["node", "status", "-summary", "-label=ring"]);
    assert!(summary.contains("v2: 2") && summary.contains("Label ring"), "{summary}");

    cluster.clients[2].start();
    wait_for("the node that has returned runs version 2, and never got version 1", SOON, || {
        let allocs = api.get(&format!("/v1/node/{away}/allocations"))?;
        let running = allocs.as_array().into_iter().flatten().filter(|alloc| alloc["ClientStatus"] == "running");
        let versions: Vec<_> = running.map(|alloc| alloc["Job"]["Version"].clone()).collect();
        ensure!(versions == [json!(2)], "{versions:?}");
        Ok(())
    });
}

#[test]
fn a_version_that_fails_in_the_first_stage_reaches_no_other() {
    let cluster = rings();
    let api = cluster.api();
    cluster.run_job(&system_job(0, STAGES, ""));
    wait_deployment(&api, "app", 0, "successful");
    cluster.run_job(&job("app", "system", 1, "exit 1", STAGES, ""));
    let failed = wait_deployment(&api, "app", 1, "failed");
    let stages = &failed["TaskGroups"]["main"]["Stages"];
    assert_eq!((&stages[0]["Failed"], &stages[1]["Waiting"]), (&json!(1), &json!(2)), "{failed}");
}

/// Rolls out a version that fails only on the last of three nodes. Returns the allocation that ran there before.
fn fail_on_the_last_node(cluster: &Cluster, max_failures: &str) -> String {
    let api = cluster.api();
    let update = format!(
        "update {{\n max_parallel = 2\n max_failures = \"{max_failures}\"\n stage_label = \"ring\"\n stages = [\"shop\"]\n \
         min_healthy_time = \"1s\"\n auto_revert = true\n}}\n"
    );
    cluster.run_job(&system_job(0, &update, ""));
    wait_deployment(&api, "app", 0, "successful");
    let last = cluster.clients[0].node_id(&api);
    let old = api.wait_running("app", 3, SOON).into_iter().find(|alloc| alloc.node_id == last).unwrap();
    cluster.run_job(&job("app", "system", 1, "test ${meta.ring} = shop && exec sleep 3600", &update, ""));
    old.id
}

#[test]
fn a_failure_on_the_last_node_reverts_the_version() {
    let cluster = rings();
    fail_on_the_last_node(&cluster, "2%");
    wait_deployment(&cluster.api(), "app", 2, "successful");
}

#[test]
fn a_node_whose_failure_is_tolerated_goes_back_alone() {
    let cluster = rings();
    let old = fail_on_the_last_node(&cluster, "50%");
    wait_deployment(&cluster.api(), "app", 1, "successful");
    wait_process(&old);
    assert_eq!(cluster.api().get("/v1/job/app").unwrap()["Version"], 1);
}

/// The next version needs the same port as the one that the node has gone back to.
const SERVED: &str = "network {\n port \"http\" {\n static = 23080\n }\n}\n\
                      service {\n name = \"app\"\n provider = \"nomad\"\n port = \"http\"\n}\n";

fn server(version: u32, update: &str) -> String {
    let script = "exec python3 -m http.server $NOMAD_PORT_http --bind $NOMAD_IP_http --directory local";
    let retry = "reschedule {\n attempts = 1\n interval = \"1h\"\n delay = \"5s\"\n unlimited = false\n}\n";
    job("app", "service", version, script, &format!("{update}{SERVED}{KEEP}{retry}"), "")
}

pub(super) fn kill(alloc: &str) {
    pids(alloc).into_iter().for_each(|pid| processes::signal(pid, Signal::SIGKILL));
}

#[track_caller]
pub(super) fn wait_process(alloc: &str) -> Vec<i32> {
    wait_for("the allocation has a process", SOON, || {
        Some(pids(alloc)).filter(|found| !found.is_empty()).context("none")
    })
}

#[test]
fn a_node_whose_new_version_fails_while_it_is_cut_off_goes_back_by_itself() {
    let Outpost { cluster, link, client } = &Outpost::start("").unwrap();
    let api = cluster.api();
    let cli = cluster.cli();
    cluster.run_job(&server(0, UPDATE));
    wait_deployment(&api, "app", 0, "successful");
    let old = api.wait_running("app", 1, SOON).remove(0).id;
    cluster.run_job(&server(1, "update {\n min_healthy_time = \"4m\"\n}\n"));
    let wait_successor = |of: &str| {
        wait_for("the new version runs", SOON, || {
            let allocs = api.allocs("app")?;
            ensure!(allocs.iter().any(|alloc| alloc.id == old && alloc.client == "complete"), "{allocs:?}");
            Ok(allocs.into_iter().find(|alloc| alloc.id != of && alloc.runs()).context("none runs")?.id)
        })
    };
    let new = wait_successor(&old);

    link.cut();
    wait_for("the node knows that it is cut off", SOON, || {
        ensure!(client.api().get("/v1/nodes")?[0]["Status"] == "disconnected");
        Ok(())
    });
    kill(&new);
    wait_process(&old);

    // The servers try the new version once more. It fails again.
    link.restore();
    kill(&wait_successor(&new));
    wait_deployment(&api, "app", 1, "failed");
    wait_for("the servers know that the old version serves", SOON, || {
        ensure!(api.get("/v1/service/app")?[0]["AllocID"] == old.as_str());
        ensure!(api.get("/v1/orch/fleet")?["Rollouts"][0]["Versions"] == json!([{ "Version": 0, "Instances": 1 }]));
        Ok(())
    });
    assert!(cli.ok(["job", "why", "app"]).contains("the new version has failed on its node"));

    cluster.run_job(&server(2, UPDATE));
    wait_deployment(&api, "app", 2, "successful");
    assert_eq!(pids(&old), [0; 0]);
}
