//! Checks that run inside containers.

use anyhow::ensure;
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::{Cluster, Role, address, wait_for};

use super::SOON;

const JOB: &str = r#"job "checked" {
  task "app" {
    driver = "docker"
    config {
      image   = "checked:1"
      command = "sleep"
      args    = ["3600"]
    }
    service {
      provider = "nomad"
      check {
        type     = "exec"
        interval = "1s"
        timeout  = "10s"
      }
    }
  }
}"#;

#[test]
fn an_exec_check_without_a_command_runs_the_healthcheck_of_the_image() {
    let engine = Engine::start();
    engine.enter_network();
    engine.docker(&["create", "--name", "base", IMAGE, "true"]);
    engine.docker(&["commit", "--change", "HEALTHCHECK CMD echo of the image; test -e /ready", "base", "checked:1"]);
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&engine.agent_hcl());
    agent.start();
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    cluster.run_job_on(&agent, JOB);
    let alloc = api.wait_running("checked", 1, SOON).remove(0);
    let wait_for_status = |status: &str| {
        wait_for(&format!("the check has the status {status}"), SOON, || {
            let checks = api.get(&format!("/v1/client/allocation/{}/checks", alloc.id))?;
            let mut all = checks.as_object().into_iter().flat_map(|checks| checks.values());
            ensure!(all.any(|check| check["Status"] == status && check["Output"] == "of the image\n"), "{checks}");
            Ok(())
        });
    };
    wait_for_status("failure");
    agent.cli().ok(["alloc", "exec", "-i=false", "-t=false", &alloc.id, "sh", "-c", ": > /ready"]);
    wait_for_status("success");
}
