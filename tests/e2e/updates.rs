//! Rolling updates under load, and versions that do not work.

use std::time::Duration;

use anyhow::ensure;
use orch_tests::api::{Alloc, text};
use orch_tests::load::LoadGenerator;
use orch_tests::{Api, Cluster, report, wait_for};
use serde_json::Value;

use super::SOON;

const COUNT: usize = 6;
const MAX_PARALLEL: usize = 2;
/// Timeout of a deployment with three steps, which takes some ten seconds on an idle machine.
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(120);

/// A web server with `version` in its environment. If `script` is not empty, it runs instead.
fn versioned(version: u32, script: &str) -> String {
    let serve = "exec python3 -m http.server $NOMAD_PORT_http --bind $NOMAD_IP_http --directory $NOMAD_TASK_DIR";
    let script = if script.is_empty() { serve } else { script };
    format!(
        r#"
job "changing" {{
  group "web" {{
    count          = {COUNT}
    shutdown_delay = "1s"
    update {{
      max_parallel      = {MAX_PARALLEL}
      min_healthy_time  = "3s"
      healthy_deadline  = "30s"
      progress_deadline = "60s"
    }}
    migrate {{
      max_parallel     = {MAX_PARALLEL}
      min_healthy_time = "2s"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    network {{
      port "http" {{}}
    }}
    task "server" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
      env {{
        VERSION = "{version}"
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

fn deployments(api: &Api) -> Vec<Value> {
    api.get("/v1/job/changing/deployments").unwrap().as_array().unwrap().clone()
}

/// Waits until the deployment of a job version has ended, and returns it.
#[track_caller]
fn wait_deployment(cluster: &Cluster, version: u64) -> Value {
    wait_for(&format!("the deployment of version {version} has ended"), DEPLOYMENT_TIMEOUT, || {
        let deployment = cluster.api().get("/v1/job/changing/deployment")?;
        let has_ended = deployment["JobVersion"] == version && deployment["Status"] != "running";
        ensure!(has_ended, "{deployment}");
        Ok(deployment)
    })
}

#[test]
fn rolling_updates_under_load_fail_no_request_even_if_the_leader_is_lost() {
    // The leader may tell a node of a stop and die before the followers learn that the stop is committed. They list the
    // instance until the next leader is elected, so it must serve for longer than an election takes.
    let versioned = |version| versioned(version, "").replace("shutdown_delay = \"1s\"", "shutdown_delay = \"6s\"");
    let mut cluster = Cluster::builder().servers(3).clients(2).start();
    cluster.run_job(&versioned(0));
    cluster.api().wait_running("changing", COUNT, SOON);
    assert_eq!(wait_deployment(&cluster, 0)["Status"], "successful");
    let mut apis: Vec<Api> = cluster.servers.iter().map(|server| server.api()).collect();
    // The load generator starts with the server that will be killed.
    apis.rotate_left(cluster.wait_leader());

    let load = LoadGenerator::default();
    std::thread::scope(|scope| {
        scope.spawn(|| load.watch_instances(&apis, "changing"));
        scope.spawn(|| load.send_requests(COUNT));
        let _stop = load.stop_on_drop();
        wait_for("all instances respond", SOON, || {
            ensure!(load.report().fewest.is_some(), "{}", load.report());
            Ok(())
        });

        cluster.run_job(&versioned(1));
        let ended = wait_deployment(&cluster, 1);
        assert_eq!(ended["Status"], "successful", "{ended}");
        cluster.api().wait_running("changing", COUNT, SOON);
        assert_eq!(load.report().failed, Vec::<String>::new(), "requests failed during the update: {}", load.report());

        cluster.run_job(&versioned(2));
        wait_for("the second update has a healthy allocation", SOON, || {
            let deployment = cluster.api().get("/v1/job/changing/deployment")?;
            let healthy = deployment["TaskGroups"]["web"]["HealthyAllocs"].as_u64().unwrap_or(0);
            ensure!(deployment["JobVersion"] == 2 && healthy >= 1, "{deployment}");
            Ok(())
        });
        let leader = cluster.wait_leader();
        cluster.servers[leader].kill();
        cluster.wait_leader();
        let ended = wait_deployment(&cluster, 2);
        assert_eq!(ended["Status"], "successful", "{ended}");
        cluster.api().wait_running("changing", COUNT, SOON);
        wait_for("instances of all three versions have responded", SOON, || {
            ensure!(load.report().instances >= 3 * COUNT, "{}", load.report());
            Ok(())
        });
    });
    let report = load.report();
    report::line(format!("two rolling updates, the leader killed in the second: {report}"));
    assert_eq!(report.failed, Vec::<String>::new(), "requests failed: {report}");
    assert!(report.fewest >= Some(COUNT - MAX_PARALLEL), "too few instances responded: {report}");
}

/// Like [`versioned`], with more settings in the `update` block.
fn with_canaries(version: u32, script: &str, settings: &str) -> String {
    versioned(version, script).replace("min_healthy_time  = \"3s\"", &format!("min_healthy_time = \"3s\"\n{settings}"))
}

#[test]
fn canaries_are_promoted_or_reverted_without_a_failed_request() {
    let cluster = Cluster::builder().servers(1).clients(2).start();
    cluster.run_job(&versioned(0, ""));
    assert_eq!(wait_deployment(&cluster, 0)["Status"], "successful");
    let api = cluster.api();
    let old = api.wait_running("changing", COUNT, SOON);
    let load = LoadGenerator::default();
    std::thread::scope(|scope| {
        scope.spawn(|| load.watch_instances(&[cluster.api()], "changing"));
        scope.spawn(|| load.send_requests(COUNT));
        let _stop = load.stop_on_drop();
        wait_for("all instances respond", SOON, || {
            ensure!(load.report().fewest.is_some(), "{}", load.report());
            Ok(())
        });

        cluster.run_job(&with_canaries(1, "", "canary = 1"));
        let waiting = wait_for("the canary is healthy", SOON, || {
            let deployment = api.get("/v1/job/changing/deployment")?;
            let group = &deployment["TaskGroups"]["web"];
            ensure!(deployment["JobVersion"] == 1 && group["HealthyAllocs"] == 1, "{deployment}");
            Ok(deployment)
        });
        assert_eq!(waiting["StatusDescription"], "Deployment is running but requires manual promotion");
        let running = api.wait_running("changing", COUNT + 1, SOON);
        assert!(old.iter().all(|before| running.iter().any(|alloc| alloc.id == before.id)), "{running:?}");
        cluster.cli().ok(["job", "promote", "-detach", "changing"]);
        assert_eq!(wait_deployment(&cluster, 1)["Status"], "successful");
        api.wait_running("changing", COUNT, SOON);
        assert_eq!(load.report().failed, Vec::<String>::new(), "requests failed: {}", load.report());

        // Blue-green: the new version runs completely before the old one ends.
        cluster.run_job(&with_canaries(2, "", &format!("canary = {COUNT}\nauto_promote = true")));
        assert_eq!(wait_deployment(&cluster, 2)["Status"], "successful");
        let green = api.wait_running("changing", COUNT, SOON);

        cluster.run_job(&with_canaries(3, "exit 3", "canary = 2\nauto_revert = true"));
        assert_eq!(wait_deployment(&cluster, 4)["Status"], "successful");
        let deployments = deployments(&api);
        let failed = deployments.iter().find(|deployment| deployment["JobVersion"] == 3).unwrap();
        let description = text(&failed["StatusDescription"]);
        assert_eq!(description, "Failed due to unhealthy allocations - rolling back to job version 2");
        let kept = api.wait_running("changing", COUNT, SOON);
        assert!(kept.iter().all(|alloc| green.iter().any(|before| before.id == alloc.id)), "{kept:?}");
    });
    let report = load.report();
    assert_eq!(report.failed, Vec::<String>::new(), "requests failed: {report}");
    assert!(report.fewest >= Some(COUNT - MAX_PARALLEL), "too few instances responded: {report}");
}

#[test]
fn a_drained_node_is_emptied_without_a_failed_request() {
    let cluster = Cluster::builder().servers(1).clients(2).start();
    cluster.run_job(&versioned(0, ""));
    assert_eq!(wait_deployment(&cluster, 0)["Status"], "successful");
    let api = cluster.api();
    let drained = api.wait_running("changing", COUNT, SOON)[0].node_id.clone();
    let load = LoadGenerator::default();
    std::thread::scope(|scope| {
        scope.spawn(|| load.watch_instances(&[cluster.api()], "changing"));
        scope.spawn(|| load.send_requests(COUNT));
        let _stop = load.stop_on_drop();
        wait_for("all instances respond", SOON, || {
            ensure!(load.report().fewest.is_some(), "{}", load.report());
            Ok(())
        });
        // Returns once the node is empty.
        let output = cluster.cli().ok(["node", "drain", "-enable", "-deadline", "2m", &drained]);
        assert!(output.contains("have stopped"), "{output}");
        let running = api.wait_running("changing", COUNT, SOON);
        assert!(running.iter().all(|alloc| alloc.node_id != drained), "{running:?}");
    });
    let report = load.report();
    assert_eq!(report.failed, Vec::<String>::new(), "requests failed: {report}");
    assert!(report.fewest >= Some(COUNT - MAX_PARALLEL), "too few instances responded: {report}");
    let node = api.get(&format!("/v1/node/{drained}")).unwrap();
    assert_eq!(
        (&node["LastDrain"]["Status"], &node["SchedulingEligibility"]),
        (&"complete".into(), &"ineligible".into())
    );
    cluster.cli().ok(["node", "drain", "-disable", &drained]);
    assert_eq!(api.get(&format!("/v1/node/{drained}")).unwrap()["SchedulingEligibility"], "eligible");
}

#[test]
fn a_crashing_version_leaves_old_instances_running_and_can_be_reverted() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.run_job(&versioned(0, ""));
    assert_eq!(wait_deployment(&cluster, 0)["Status"], "successful");
    let old = cluster.api().wait_running("changing", COUNT, SOON);

    let broken = cluster.write_job(&versioned(1, "exit 3"));
    let run = cluster.cli().run(["job".as_ref(), "run".as_ref(), broken.as_os_str()]);
    assert_ne!(run.status, Some(0), "`job run` must report the failed deployment: {run:?}");
    let failed = wait_deployment(&cluster, 1);
    assert_eq!(failed["Status"], "failed", "{failed}");
    let api = cluster.api();
    // The deployment fails with the first crash. Other new instances crash a moment later.
    let kept = wait_for("no instance of the crashing version runs", SOON, || {
        let allocs = api.allocs("changing")?;
        let running: Vec<Alloc> = allocs.into_iter().filter(Alloc::runs).collect();
        let all_old = running.iter().all(|alloc| old.iter().any(|before| before.id == alloc.id));
        ensure!(all_old, "{running:?}");
        Ok(running)
    });
    assert_eq!(
        kept.len(),
        COUNT - MAX_PARALLEL,
        "the failed deployment replaced more than max_parallel instances: {kept:?}"
    );

    let history = cluster.cli().ok(["job", "history", "changing"]);
    assert!(history.contains("Version") && history.matches("Stable").count() >= 2, "{history}");
    cluster.cli().ok(["job", "revert", "-detach", "changing", "0"]);
    let reverted = wait_deployment(&cluster, 2);
    assert_eq!(reverted["Status"], "successful", "{reverted}");
    let now = api.wait_running("changing", COUNT, SOON);
    let kept = now.iter().filter(|alloc| old.iter().any(|before| before.id == alloc.id)).count();
    assert_eq!(kept, COUNT - MAX_PARALLEL, "the revert replaced instances that ran the right version");
    let ended: Vec<String> = deployments(&api).iter().map(|deployment| text(&deployment["Status"])).collect();
    assert!(!ended.iter().any(|status| status == "running"), "a deployment has not ended: {ended:?}");

    // With unlimited reschedules, the progress deadline ends the deployment.
    let crashing = versioned(3, "exit 3")
        .replace(
            "attempts  = 0\n      unlimited = false",
            "delay = \"5s\"\n delay_function = \"constant\"\n unlimited = true",
        )
        .replace("healthy_deadline  = \"30s\"", "healthy_deadline = \"10s\"")
        .replace("progress_deadline = \"60s\"", "progress_deadline = \"12s\"");
    cluster.run_job(&crashing);
    let late = wait_deployment(&cluster, 3);
    assert_eq!(late["StatusDescription"], "Failed due to progress deadline", "{late}");
    cluster.cli().ok(["job", "revert", "-detach", "changing", "2"]);
    assert_eq!(wait_deployment(&cluster, 4)["Status"], "successful");

    let scaled = cluster.cli().ok(["job", "scale", "-detach", "changing", "web", "3"]);
    assert!(!scaled.is_empty());
    api.wait_running("changing", 3, SOON);
}

#[test]
fn a_version_after_a_restore_is_not_mistaken_for_the_discarded_one_with_its_number() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let run = |word: &str| {
        let at_once = "update {\n max_parallel = 0\n}";
        cluster.run_job(&orch_tests::jobs::shell("web", 1, &format!("echo {word}; exec sleep 100000"), at_once));
        wait_for(&format!("a task prints {word}"), SOON, || {
            let allocs = api.allocs("web")?;
            let mut outputs = allocs.iter().filter(|alloc| alloc.runs()).map(|alloc| api.stdout(&alloc.id, "main"));
            ensure!(outputs.any(|output| output.is_ok_and(|output| output.trim() == word)), "{allocs:?}");
            Ok(())
        });
    };
    let backup = cluster.dir().join("backup.snap");
    run("saved");
    cluster.cli().ok(["operator", "snapshot", "save", backup.to_str().unwrap()]);
    run("discarded");
    cluster.cli().ok(["operator", "snapshot", "restore", backup.to_str().unwrap()]);
    run("new");
}
