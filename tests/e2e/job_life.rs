//! Stopping, starting, restarting and tagging jobs, and job files of old.

use anyhow::ensure;
use orch_tests::api::Alloc;
use orch_tests::{Cluster, jobs, wait_for};

use super::SOON;

fn job(version: u32) -> String {
    format!(
        r#"
job "web" {{
  group "web" {{
    count = 2
    update {{
      max_parallel = 0
    }}
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "echo $VERSION:$NOMAD_PORT_http; exec sleep 100000"]
      }}
      env {{
        VERSION = "{version}"
      }}
      resources {{
        cpu    = 20
        memory = 32
        network {{
          mbits = 10
          port "http" {{}}
        }}
      }}
    }}
  }}
}}
"#
    )
}

#[test]
fn a_job_is_tagged_restarted_stopped_and_started_again() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    cluster.run_job(&job(1));
    let first = api.wait_running("web", 2, SOON);
    let printed = wait_for("the task has printed its port", SOON, || {
        let printed = api.stdout(&first[0].id, "main")?;
        ensure!(printed.ends_with('\n'), "{printed:?}");
        Ok(printed)
    });
    let port = printed.trim().strip_prefix("1:").unwrap_or_default();
    assert!(port.parse::<u16>().is_ok(), "a port of the task's resources is a port of the group: {printed:?}");

    cli.ok(["job", "tag", "apply", "-name", "golden", "web"]);
    cluster.run_job(&job(2));
    wait_for("version 2 runs", SOON, || {
        let running = api.allocs("web")?.into_iter().filter(Alloc::runs).count();
        ensure!(running == 2 && api.get("/v1/job/web")?["Version"] == 1, "{running}");
        Ok(())
    });
    cli.ok(["job", "revert", "web", "golden"]);
    assert_eq!(api.get("/v1/job/web").unwrap()["TaskGroups"][0]["Tasks"][0]["Env"]["VERSION"], "1");

    let before = api.wait_running("web", 2, SOON);
    let restarted = cli.ok(["job", "restart", "-yes", "-batch-size=100%", "web"]);
    assert!(restarted.contains("All allocations restarted"), "{restarted}");
    wait_for("the tasks were restarted", SOON, || {
        let states: Vec<_> =
            before.iter().map(|alloc| api.get(&format!("/v1/allocation/{}", alloc.id))).collect::<Result<_, _>>()?;
        ensure!(states.iter().all(|alloc| alloc["TaskStates"]["main"]["Restarts"] == 1), "{states:?}");
        Ok(())
    });
    let marker = cluster.dir().join("broken");
    let script = format!("test -e {} && exit 7; echo passed; exec sleep 100000", marker.display());
    let flaky = jobs::shell("flaky", 2, &script, "    update {\n      max_parallel = 0\n    }")
        .replace("attempts = 10", "attempts = 0")
        .replace("\"delay\"", "\"fail\"");
    cluster.run_job(&flaky);
    for alloc in api.wait_running("flaky", 2, SOON) {
        wait_for("the first run has looked for the marker", SOON, || {
            ensure!(api.stdout(&alloc.id, "main")?.contains("passed"));
            Ok(())
        });
    }
    std::fs::write(&marker, "").unwrap();
    let failed = cli.run(["job", "restart", "-yes", "-on-error=fail", "flaky"]);
    assert!(failed.status == Some(1) && failed.stderr.contains("has failed after the restart"), "{failed:?}");
    assert_eq!(api.allocs("flaky").unwrap().iter().filter(|alloc| alloc.client == "running").count(), 1);

    cli.ok(["job", "restart", "-yes", "-reschedule", "web"]);
    let after = api.wait_running("web", 2, SOON);
    assert!(after.iter().all(|alloc| before.iter().all(|old| old.id != alloc.id)), "{after:?}");

    cli.ok(["job", "stop", "web"]);
    cli.ok(["job", "start", "-detach", "web"]);
    api.wait_running("web", 2, SOON);
    let refused = cli.run(["job", "start", "web"]);
    assert!(refused.status != Some(0) && refused.stderr.contains("has not been stopped"), "{refused:?}");

    cli.ok(["job", "stop", "-detach", "flaky"]);
    cli.ok(["job", "start", "-detach", "flaky"]);
    assert_eq!(api.get("/v1/job/flaky/submission?version=2").unwrap()["Source"], flaky);
}

#[test]
fn a_restart_stops_at_the_first_instance_that_does_not_become_ready() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let (cli, api) = (cluster.cli(), cluster.api());
    let marker = cluster.dir().join("broken");
    let script = format!("test -e {} && sleep 2 && exit 7; echo passed; exec sleep 100000", marker.display());
    cluster.run_job(&jobs::shell("web", 2, &script, "    update {\n      max_parallel = 0\n    }"));
    for alloc in api.wait_running("web", 2, SOON) {
        wait_for("the first run has looked for the marker", SOON, || {
            ensure!(api.stdout(&alloc.id, "main")?.contains("passed"));
            Ok(())
        });
    }
    std::fs::write(&marker, "").unwrap();
    let failed = cli.run(["job", "restart", "-yes", "web"]);
    assert!(failed.status == Some(1) && failed.stderr.contains("exited with code 7"), "{failed:?}");
    assert_eq!(failed.stdout.matches("Restarting allocation").count(), 1, "{failed:?}");
}

#[test]
fn the_command_that_a_plan_advises_runs_the_planned_job() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let cli = cluster.cli();
    cli.ok(["namespace", "apply", "shop"]);
    let job = jobs::shell("web", 1, "true", "    meta {\n      tag = var.tag\n    }");
    let file = cluster.write_job(&format!("variable \"tag\" {{\n  default = \"staging\"\n}}\n{job}"));
    let planned = cli.run(["job", "plan", "-namespace=shop", "-var", "tag=production", file.to_str().unwrap()]).stdout;
    let advised = planned.lines().find_map(|line| line.strip_prefix("orch job run ")).unwrap();
    cli.ok(["job", "run", "-detach"].into_iter().chain(advised.split(' ')));
    assert_eq!(cluster.api().get("/v1/job/web?namespace=shop").unwrap()["TaskGroups"][0]["Meta"]["tag"], "production");
}
