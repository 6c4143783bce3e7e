//! Tasks that hold off restarts and updates.

use anyhow::ensure;
use orch_tests::{Cluster, wait_for};

use super::{SOON, UPDATE, job, pids, wait_deployment};

/// Holds through the socket of the task, and releases when the file `done` appears.
const WORK: &str = "ask() { curl -sf --unix-socket secrets/api.sock http://orch/v1/orch/task/hold $@; }; \
                    [ $VERSION = 0 ] && ask -X PUT -d @local/hold.json; \
                    until [ -e local/done ]; do sleep 0.1; done; ask -X DELETE; exec sleep 3600";
const REQUEST: &str = "template {\n data = jsonencode({ Reason = \"milling\", Duration = \"10m\" })\n \
                       destination = \"local/hold.json\"\n}\n";

#[test]
fn an_update_waits_for_a_task_that_holds_also_across_a_restart_of_the_agent() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    cluster.run_job(&job("mill", "system", 0, WORK, UPDATE, REQUEST));
    wait_deployment(&api, "mill", 0, "successful");
    let old = api.wait_running("mill", 1, SOON).remove(0).id;
    wait_for("job status shows the hold", SOON, || {
        let status = cli.ok(["job", "status", "mill"]);
        ensure!(status.contains("milling"), "{status}");
        Ok(())
    });

    cluster.run_job(&job("mill", "system", 1, WORK, UPDATE, REQUEST));
    wait_deployment(&api, "mill", 1, "running");
    cluster.clients[0].terminate();
    cluster.clients[0].start();
    // A later job has come through, so the node has had the time to act on the update.
    cluster.run_job(&job("later", "service", 0, "exec sleep 3600", "", ""));
    api.wait_running("later", 1, SOON);
    let running: Vec<_> = api.allocs("mill").unwrap().into_iter().filter(|alloc| alloc.client == "running").collect();
    assert!(running.len() == 1 && running[0].id == old && !pids(&old).is_empty(), "{running:?}");

    std::fs::write(cluster.clients[0].data_dir().join(format!("alloc/{old}/main/local/done")), "").unwrap();
    wait_deployment(&api, "mill", 1, "successful");
    assert_eq!(pids(&old), [0; 0]);
}

#[test]
fn a_held_task_outlasts_the_promotion_of_its_canary_but_not_a_drain() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let update = "update {\n canary = 1\n auto_promote = true\n min_healthy_time = \"1s\"\n}\n";
    cluster.run_job(&job("till", "service", 0, "exec sleep 3600", update, ""));
    wait_deployment(&api, "till", 0, "successful");
    let old = api.wait_running("till", 1, SOON).remove(0);
    cli.ok(["alloc", "hold", "-reason=sale", &old.id]);
    super::wait_event(&api, "till", "Holding off");
    cluster.run_job(&job("till", "service", 1, "exec sleep 3600", update, ""));
    wait_deployment(&api, "till", 1, "successful");
    cluster.run_job(&job("later", "service", 0, "exec sleep 3600", "", ""));
    api.wait_running("later", 1, SOON);
    assert_eq!(pids(&old.id).len(), 1);
    assert!(cli.ok(["job", "why", "till"]).contains("a task holds off the update: sale"));

    cli.ok(["node", "drain", "-enable", "-detach", "-yes", &old.node_id]);
    crate::wait_no_processes(&[old]);
}

#[test]
fn a_hold_ends_by_itself_at_its_latest_end() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let version = |number| job("till", "service", number, "exec sleep 3600", UPDATE, "");
    cluster.run_job(&version(0));
    let old = api.wait_running("till", 1, SOON).remove(0).id;
    assert!(cli.run(["alloc", "hold", "-reason=sale", "-for=25h", &old]).stderr.contains("24h"));
    cli.ok(["alloc", "hold", "-reason=sale", "-for=3s", &old]);
    cluster.run_job(&version(1));
    wait_deployment(&api, "till", 1, "successful");
    assert_eq!(pids(&old), [0; 0]);
}

#[test]
fn alloc_stop_ends_a_held_task_for_which_an_update_waits() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let version = |number| job("till", "service", number, "exec sleep 3600", UPDATE, "");
    cluster.run_job(&version(0));
    let old = api.wait_running("till", 1, SOON).remove(0).id;
    cli.ok(["alloc", "hold", "-reason=sale", "-for=1h", &old]);
    super::wait_event(&api, "till", "Holding off");
    cluster.run_job(&version(1));
    wait_deployment(&api, "till", 1, "running");
    cli.ok(["alloc", "stop", "-detach", &old]);
    wait_deployment(&api, "till", 1, "successful");
    assert_eq!((pids(&old).len(), api.allocs("till").unwrap().len()), (0, 2));
}

#[test]
fn after_its_hold_a_task_runs_on_while_its_successor_could_not_read_a_variable() {
    let mut cluster = Cluster::builder().servers(1).clients(1).client_hcl("heartbeat_interval = \"270s\"").start();
    let api = cluster.api();
    let cli = cluster.cli();
    cli.ok(["var", "put", "nomad/jobs/till", "a=b"]);
    let reads = "template {\n data = \"{{ nomadVar `nomad/jobs/till` }}\"\n destination = \"local/a\"\n}\n";
    let [till, mill] = [("till", reads), ("mill", "")].map(|(name, template)| {
        let version = |number| job(name, "system", number, "exec sleep 3600", UPDATE, template);
        cluster.run_job(&version(0));
        wait_deployment(&api, name, 0, "successful");
        let old = api.wait_running(name, 1, SOON).remove(0);
        cli.ok(["alloc", "hold", "-reason=sale", "-for=1h", &old.id]);
        super::wait_event(&api, name, "Holding off");
        cluster.run_job(&version(1));
        super::wait_event(&api, name, "Ready to start");
        old
    });
    cluster.servers[0].kill();
    let on_box = cluster.clients[0].cli();
    wait_for("the box answers by itself", SOON, || cluster.clients[0].api().get("/v1/allocations"));
    for old in [&till, &mill] {
        on_box.ok(["alloc", "hold", "-release", &old.id]);
    }
    // Released later, so the node has had the time to act on both.
    crate::wait_no_processes(&[mill]);
    assert_eq!(pids(&till.id).len(), 1);
    cluster.servers[0].start();
    wait_deployment(&api, "till", 1, "successful");
}
