//! Limits that clients enforce by themselves.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::api::{list, text};
use orch_tests::{Cluster, jobs, processes, wait_for};
use serde_json::json;

use super::{SOON, wait_no_processes};

#[test]
fn an_allocation_ends_at_its_max_run_duration_although_its_agent_was_restarted() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    cluster.run_job(
        r#"
job "endless" {
  type = "batch"
  group "main" {
    max_run_duration = "5s"
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["100000"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#,
    );
    api.wait_running("endless", 1, SOON);
    let status = cluster.cli().ok(["job", "allocs", "endless"]);
    assert!(status.contains("Max Run Deadline"), "{status}");
    cluster.clients[0].terminate();
    cluster.clients[0].start();
    let alloc = wait_for("the allocation has ended", SOON, || {
        let allocs = api.get("/v1/job/endless/allocations")?;
        ensure!(allocs[0]["ClientStatus"] == "complete", "{allocs}");
        Ok(allocs[0].clone())
    });
    assert_eq!(alloc["ClientDescription"], "allocation exceeded max_run_duration");
    assert_eq!(api.get("/v1/orch/job/endless/why").unwrap()["Health"], "failing");
    assert_eq!((&alloc["DesiredStatus"], &alloc["TaskStates"]["main"]["Restarts"]), (&"run".into(), &0.into()));
}

#[test]
fn a_client_that_lost_its_servers_stops_what_must_not_run_offline() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let disconnect = "    disconnect {\n      stop_on_client_after = \"1s\"\n    }\n";
    cluster.run_job(&jobs::shell("single", 1, "exec sleep 100000", disconnect));
    cluster.run_job(&jobs::shell("other", 1, "exec sleep 100000", ""));
    let api = cluster.api();
    let single = api.wait_running("single", 1, SOON);
    let other = api.wait_running("other", 1, SOON);
    cluster.servers[0].kill();
    wait_no_processes(&single);
    assert!(!processes::of_alloc(&other[0].id).is_empty(), "the other job may run offline");

    cluster.servers[0].start();
    wait_for("the stopped allocation is lost and replaced", SOON, || {
        let allocs = api.allocs("single")?;
        let (old, new): (Vec<_>, Vec<_>) = allocs.iter().partition(|alloc| alloc.id == single[0].id);
        let is_lost = old.iter().all(|alloc| alloc.desired == "stop" && alloc.client == "lost");
        ensure!(is_lost && new.len() == 1 && new[0].runs(), "{}", list(&allocs));
        Ok(())
    });
    assert_eq!(api.wait_running("other", 1, SOON), other);
}

#[test]
fn a_task_that_must_not_run_offline_has_ended_before_its_replacement_although_its_agent_hangs() {
    let cluster = Cluster::builder().servers(1).clients(2).start();
    let disconnect = "    disconnect {\n      stop_on_client_after = \"1s\"\n    }\n";
    cluster.run_job(&jobs::shell("single", 1, "exec sleep 100000", disconnect));
    let api = cluster.api();
    let old = api.wait_running("single", 1, SOON).remove(0);
    let client = cluster.clients.iter().find(|client| client.node_id(&api) == old.node_id).unwrap();
    wait_for("the watchdog has its order", SOON, || {
        ensure!(client.data_dir().join(format!("client/watchdog/{}.json", old.id)).exists());
        Ok(())
    });
    client.signal(Signal::SIGSTOP);
    wait_for("the replacement runs", 2 * SOON, || {
        let allocs = api.allocs("single")?;
        ensure!(allocs.iter().any(|alloc| alloc.id != old.id && alloc.runs()), "{}", list(&allocs));
        Ok(())
    });
    assert!(processes::of_alloc(&old.id).is_empty());
}

#[test]
fn a_client_that_leaves_moves_its_allocations_elsewhere_first() {
    let mut cluster = Cluster::builder().servers(1).start();
    let mut leaving = cluster.next_client("  drain_on_shutdown {\n    deadline = \"20s\"\n  }\n");
    leaving.configure("leave_on_terminate = true\n");
    leaving.start();
    cluster.clients.push(leaving);
    let api = cluster.api();
    api.wait_nodes(1, SOON);
    let migrate =
        "    migrate {\n      min_healthy_time = \"1s\"\n    }\n    ephemeral_disk {\n      migrate = true\n    }\n";
    cluster.run_job(&jobs::shell("moving", 1, "exec sleep 100000", migrate));
    let before = api.wait_running("moving", 1, SOON);
    let rows = |client: usize, alloc: &str, cluster: &Cluster| {
        cluster.clients[client].data_dir().join(format!("alloc/{alloc}/alloc/data/rows"))
    };
    std::fs::write(rows(0, &before[0].id, &cluster), "rows").unwrap();
    let mut other = cluster.next_client("");
    other.start();
    cluster.clients.push(other);
    api.wait_nodes(2, SOON);

    let status = cluster.clients[0].terminate();
    assert!(status.success(), "the agent exited with {status}");
    assert!(processes::of_alloc(&before[0].id).is_empty(), "the agent left a task behind");
    let after = api.wait_running("moving", 1, SOON);
    assert_eq!(std::fs::read_to_string(rows(1, &after[0].id, &cluster)).unwrap(), "rows");
    let node = api.get(&format!("/v1/node/{}", before[0].node_id)).unwrap();
    assert_eq!((&node["Status"], &node["SchedulingEligibility"]), (&"down".into(), &"ineligible".into()));
}

/// A drain lets batch jobs run until its deadline, which is an hour by default.
#[test]
fn an_interrupted_client_that_leaves_stops_batch_jobs_at_the_deadline_or_by_force() {
    let mut cluster = Cluster::builder().servers(1).start();
    for drain in ["deadline = \"1s\"", "force = true"] {
        let mut client = cluster.next_client(&format!("  drain_on_shutdown {{ {drain} }}\n"));
        client.configure("leave_on_interrupt = true\n");
        client.start();
        cluster.clients.push(client);
    }
    let api = cluster.api();
    api.wait_nodes(2, SOON);
    let job = jobs::shell("endless", 2, "exec sleep 100000", jobs::DISTINCT_HOSTS);
    cluster.run_job(&job.replace("  group ", "  type = \"batch\"\n  group "));
    let allocs = api.wait_running("endless", 2, SOON);
    cluster.clients.iter().for_each(|client| client.signal(Signal::SIGINT));
    for client in &mut cluster.clients {
        assert!(client.wait_exit().success(), "{}", client.log());
    }
    assert!(allocs.iter().all(|alloc| processes::of_alloc(&alloc.id).is_empty()), "an agent left a task behind");
}

#[test]
fn a_task_runs_in_its_windows_unless_a_user_overrides_the_schedule() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    // An hour that is far away, whatever the time is.
    let hour = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 3600 + 12) % 24;
    let mut job = jobs::sleeper("office");
    job["TaskGroups"][0]["Tasks"][0]["Schedule"] =
        json!({ "Cron": { "Start": format!("0 {hour} * * * *"), "End": format!("30 {hour}"), "Timezone": "UTC" } });
    // Its deployment ends before the windows open.
    let seconds = |count: u64| count * 1_000_000_000;
    job["TaskGroups"][0]["Update"] = json!({
        "MaxParallel": 1, "MinHealthyTime": seconds(1), "HealthyDeadline": seconds(4), "ProgressDeadline": seconds(5),
    });
    api.register(&job).unwrap();
    let wait = |state: &str, paused: &str| {
        wait_for(&format!("the task is {state}, {paused}"), SOON, || {
            let allocs = api.get("/v1/job/office/allocations")?;
            let task = &allocs[0]["TaskStates"]["main"];
            ensure!(task["State"] == state && task["Paused"] == paused, "{allocs}");
            Ok(text(&allocs[0]["ID"]))
        })
    };
    let id = wait("pending", "scheduled_pause");
    assert_eq!(cli.ok(["alloc", "pause", "-status", &id]), "scheduled_pause\n");
    wait_for("the deployment has ended", SOON, || {
        let deployment = api.get("/v1/job/office/deployment")?;
        ensure!(deployment["Status"] != "running", "{deployment}");
        assert_eq!(deployment["Status"], "successful", "{deployment}");
        Ok(())
    });
    let why = cli.ok(["job", "why", "office"]);
    assert!(why.starts_with("1 allocation is paused by its schedule (until "), "{why}");
    for (wanted, state, paused) in [
        ("run", "running", "force_run"),
        ("pause", "pending", "force_pause"),
        ("run", "running", "force_run"),
        ("scheduled", "pending", "scheduled_pause"),
    ] {
        cli.ok(["alloc", "pause", "-state", wanted, &id]);
        wait(state, paused);
    }
    let status = cli.ok(["alloc", "status", &id]);
    assert!(status.contains("Tasks are paused") && status.contains("scheduled_pause"), "{status}");
}
