//! Tasks, groups and jobs that wait for each other.

use std::time::Duration;

use anyhow::ensure;
use orch_tests::{Api, Cluster, wait_for};

const SOON: Duration = Duration::from_secs(60);
const MIGRATION: &str = include_str!("../../examples/migration.hcl");
const PIPELINE: &str = include_str!("../../examples/pipeline.hcl");

/// Waits until the allocations of a job are these, each as `group@version:status`.
#[track_caller]
fn wait_for_allocs(api: &Api, job: &str, expected: &[&str]) {
    wait_for(&format!("job {job} has {expected:?}"), SOON, || {
        let all = api.get(&format!("/v1/job/{job}/allocations"))?;
        let label = |recommendation: &serde_json::Value| {
            format!(
                "{}@{}:{}",
                recommendation["TaskGroup"], recommendation["JobVersion"], recommendation["ClientStatus"]
            )
        };
        let mut found: Vec<_> =
            all.as_array().into_iter().flatten().map(|alloc| label(alloc).replace('"', "")).collect();
        found.sort();
        ensure!(found == expected, "{found:?}");
        Ok(())
    });
}

#[test]
fn a_migration_precedes_its_rollout_and_a_graph_outlives_its_leader() {
    let mut cluster = Cluster::builder().servers(3).clients(1).start();
    let api = cluster.clients[0].api();
    let cli = cluster.clients[0].cli();
    let file = cluster.write_job(MIGRATION).display().to_string();
    let plan = cli.run(["job", "plan", &file]);
    assert!(plan.stdout.contains("\"web\" starts after waiting for group \"migrate\" to complete"), "{plan:?}");
    let run = cli.ok(["job", "run", &file]);
    assert!(run.contains("Waiting for group \"migrate\" to complete"), "{run}");
    wait_for_allocs(&api, "ledger", &["migrate@0:complete", "web@0:running", "web@0:running"]);
    assert_eq!(api.get("/v1/jobs/statuses?counts=true").unwrap()[0]["Wanted"], 2, "without the migration");

    cli.ok(["system", "gc"]);
    cli.ok(["job", "scale", "ledger", "web", "1"]);
    let failed = cli.run(["job", "run", "-preserve-counts", "-var", "schema=0", &file]);
    assert!(failed.stdout.contains("Version 1 failed"), "{failed:?}");
    wait_for_allocs(&api, "ledger", &["migrate@1:failed", "web@0:complete", "web@0:running"]);
    let status = cli.ok(["job", "status", "ledger"]);
    assert!(status.contains("degraded") || status.contains("failing"), "{status}");
    cli.ok(["job", "run", "-preserve-counts", "-var", "schema=2", &file]);

    let ready = cluster.dir().join("ready");
    let once = "group \"load\" {\n restart { attempts = 0 }\n reschedule { attempts = 0 }";
    let pipeline = PIPELINE.replace("echo loading", &format!("test -e {}", ready.display()));
    cluster.run_job_on(&cluster.clients[0], &pipeline.replace("group \"load\" {", once));
    let leader = cluster.wait_leader();
    cluster.servers[leader].kill();
    let extracted = "extract@0:complete";
    let mut ended = vec!["alert@0:complete", "clean@0:complete", extracted, extracted, extracted, "load@0:failed"];
    wait_for_allocs(&api, "pipeline", &ended);
    std::fs::write(ready, "").unwrap();
    cli.ok(["job", "retry", "pipeline"]);
    ended.insert(5, "load@0:complete");
    wait_for_allocs(&api, "pipeline", &ended);
}

#[test]
fn a_task_waits_until_the_exec_check_of_another_passes() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let api = agent.api();
    let ready = cluster.dir().join("ready");
    let job = r#"job "pair" {
      group "pair" {
        task "db" {
          driver = "raw_exec"
          config {
            command = "/bin/sleep"
            args    = ["infinity"]
          }
          service {
            provider = "nomad"
            check {
              type     = "exec"
              command  = "/usr/bin/test"
              args     = ["-e", "READY"]
              interval = "1s"
              timeout  = "5s"
            }
          }
        }
        task "app" {
          driver = "raw_exec"
          depends_on { task = "db" }
          config {
            command = "/bin/sleep"
            args    = ["infinity"]
          }
        }
      }
    }"#;
    cluster.run_job_on(&agent, &job.replace("READY", &ready.display().to_string()));
    let app = || Ok::<_, anyhow::Error>(api.get("/v1/job/pair/allocations")?[0]["TaskStates"]["app"]["State"].clone());
    wait_for("the check fails with exit code 1", SOON, || {
        let why = api.get("/v1/orch/job/pair/why")?;
        ensure!(why["Summary"]["Text"].as_str().is_some_and(|text| text.contains("fails")), "{why}");
        Ok(())
    });
    assert_eq!(app().unwrap(), "pending");
    std::fs::write(ready, "").unwrap();
    wait_for("the task starts", SOON, || {
        ensure!(app()? == "running");
        Ok(())
    });
}
