//! Changed variables that are rolled out like a new version of the job.

use anyhow::{Context as _, ensure};
use orch_tests::{Cluster, wait_for};

use super::SOON;

const JOB: &str = r#"
job "web" {
  group "app" {
    count = 2
    update {
      max_parallel     = 1
      min_healthy_time = "200ms"
      healthy_deadline = "20s"
      progress_deadline = "30s"
      auto_revert      = true
    }
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "app" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $VALUE; test $VALUE != bad && exec sleep 1000000"]
      }
      template {
        destination = "secrets/app.env"
        env         = true
        change_mode = "rollout"
        data        = "{{ with nomadVar \"nomad/jobs/web\" }}VALUE={{ .value }}{{ end }}"
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

/// Waits until two allocations run, of the job's newest version, which have printed `value`.
fn wait_running(cluster: &Cluster, version: u64, value: &str) {
    wait_for(&format!("version {version} prints {value:?}"), SOON, || {
        let api = cluster.api();
        let job = api.get("/v1/job/web")?;
        ensure!(job["Version"] == version, "{}", job["Version"]);
        let allocs = api.get("/v1/job/web/allocations")?;
        let allocs = allocs.as_array().context("no list")?.iter();
        let running: Vec<_> = allocs.filter(|alloc| alloc["ClientStatus"] == "running").collect();
        ensure!(running.len() == 2 && running.iter().all(|alloc| alloc["JobVersion"] == version), "{running:?}");
        for alloc in running {
            let output = api.stdout(alloc["ID"].as_str().context("no ID")?, "app")?;
            ensure!(output == format!("{value}\n"), "{output:?}");
        }
        Ok(())
    });
}

#[test]
fn a_changed_variable_is_rolled_out_and_a_bad_one_is_taken_back() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let put = |value: &str| cluster.cli().ok(["var", "put", "-force", "nomad/jobs/web", &format!("value={value}")]);
    put("one");
    cluster.run_job(JOB);
    wait_running(&cluster, 0, "one");
    put("two");
    wait_running(&cluster, 1, "two");
    let history = cluster.cli().ok(["job", "history", "-p", "web"]);
    assert!(history.contains("nomad/jobs/web@default"), "{history}");
    let plan = cluster.cli().run(["job".as_ref(), "plan".as_ref(), cluster.write_job(JOB).as_os_str()]);
    assert!(plan.status == Some(0) && !plan.stdout.contains("+/-"), "{plan:?}");
    // Version 2 fails, and version 3 has the variable of version 1 again, although the variable itself stays.
    put("bad");
    wait_running(&cluster, 3, "two");
    assert_eq!(cluster.cli().ok(["var", "get", "-item", "value", "nomad/jobs/web"]), "bad\n");
    put("three");
    wait_running(&cluster, 4, "three");
}
