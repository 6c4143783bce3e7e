//! Parameterized jobs.

use std::fs;

use anyhow::ensure;
use orch_tests::{Cluster, wait_for};

use super::SOON;

const JOB: &str = r#"
job "convert" {
  type = "batch"
  parameterized {
    payload       = "required"
    meta_required = ["name"]
    meta_optional = ["size"]
  }
  group "convert" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $NOMAD_META_name:$NOMAD_META_size:; cat local/in/data"]
      }
      dispatch_payload {
        file = "in/data"
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"#;

#[test]
fn a_parameterized_job_runs_once_for_each_dispatch() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    cluster.run_job(JOB);
    assert!(api.allocs("convert").unwrap().is_empty(), "the template itself must not run");

    let payload = cluster.dir().join("payload");
    fs::write(&payload, "first line\n").unwrap();
    let payload = payload.to_str().unwrap();
    let dispatch = |token: &str| {
        let token = format!("-idempotency-token={token}");
        let output = cli.ok(["job", "dispatch", "-detach", "-meta", "name=a.png", &token, "convert", payload]);
        output.lines().find_map(|line| line.strip_prefix("Dispatched Job ID = ")).unwrap().to_owned()
    };
    let first = dispatch("one");
    let second = dispatch("two");
    assert_ne!(first, second);
    for child in [&first, &second] {
        let alloc = wait_for("the dispatched job completes", SOON, || {
            let allocs = api.allocs(child)?;
            let done = allocs.into_iter().find(|alloc| alloc.client == "complete");
            ensure!(done.is_some(), "{child} has not completed");
            Ok(done.unwrap())
        });
        assert_eq!(api.stdout(&alloc.id, "main").unwrap(), "a.png::\nfirst line\n");
    }
    assert_eq!(cli.ok(["job", "logs", "convert"]), "a.png::\nfirst line\n");
    let of_parent = cli.run(["alloc", "logs", "-job", "convert"]);
    assert!(of_parent.stderr.contains("only its children have"), "{of_parent:?}");
    assert_eq!(dispatch("one"), first, "a repeated request must not run a job again, even if it has ended");
    let summary = api.get("/v1/job/convert/summary").unwrap();
    assert_eq!(summary["Children"]["Dead"], 2, "{summary}");

    let file = cluster.dir().join("convert.hcl");
    fs::write(&file, JOB).unwrap();
    let plan = cli.run(["job", "plan", file.to_str().unwrap()]);
    assert!(!plan.stdout.contains("+ Job"), "the job exists: {plan:?}");

    let refused = cli.run(["job", "dispatch", "-meta", "name=b.png", "convert"]);
    assert!(refused.status != Some(0) && refused.stderr.contains("Payload is not provided"), "{refused:?}");
}
