//! Periodic jobs.

use anyhow::ensure;
use orch_tests::{Cluster, wait_for};
use serde_json::Value;

use super::SOON;

fn every(cron: &str, overlap: &str, script: &str) -> String {
    format!(
        r#"
job "report" {{
  type = "batch"
  periodic {{
    crons            = ["{cron}"]
    time_zone        = "Europe/Berlin"
    {overlap}
  }}
  group "report" {{
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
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

#[test]
fn a_periodic_job_is_launched_by_its_schedule_and_by_hand() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let children = || -> Vec<String> {
        let jobs = api.get("/v1/jobs?prefix=report/").unwrap();
        let dead = jobs.as_array().unwrap().iter().filter(|job| job["Status"] == "dead");
        dead.map(|job| job["ID"].as_str().unwrap().to_owned()).collect()
    };
    let output = cluster.run_job(&every("*/1 * * * * * *", "", "echo done"));
    assert!(output.contains("Approximate next launch time"), "{output}");
    let launched = wait_for("two launches have completed", SOON, || {
        let children = children();
        ensure!(children.len() >= 2, "{children:?}");
        Ok(children)
    });
    assert!(launched.iter().all(|id| id.starts_with("report/periodic-")), "{launched:?}");
    let status = cli.ok(["job", "status", "report"]);
    assert!(status.contains("Next Periodic Launch") && status.contains(&launched[0]), "{status}");

    // A launch that runs for long holds up those of the schedule, but not one by hand.
    cluster.run_job(&every("*/1 * * * * * *", "prohibit_overlap = true", "sleep 100000"));
    let running = || {
        let jobs = api.get("/v1/jobs?prefix=report/").unwrap();
        let running = jobs.as_array().unwrap().iter().filter(|job| job["Status"] == "running");
        // A launch of the first version may still run, for a moment.
        let sleeps = |job: &&Value| {
            let id = job["ID"].as_str().unwrap().replace('/', "%2F");
            api.get_text(&format!("/v1/job/{id}")).unwrap().contains("sleep 100000")
        };
        running.filter(sleeps).count()
    };
    let wait_running = |count: usize| {
        wait_for("launches run", SOON, || {
            ensure!(running() == count, "{} are running instead of {count}", running());
            Ok(())
        });
    };
    wait_running(1);
    cli.ok(["job", "periodic", "force", "report"]);
    wait_running(2);

    cli.ok(["job", "stop", "report"]);
    let refused = cli.run(["job", "periodic", "force", "report"]);
    assert!(refused.status != Some(0) && refused.stderr.contains("is stopped"), "{refused:?}");
}
