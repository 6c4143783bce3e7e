//! Variables in services and checks: those of their own task, of its templates and of its secrets.

use anyhow::ensure;
use orch_tests::{Api, Cluster, wait_for};
use serde_json::json;

use super::SOON;

/// Its check passes only with the value of the secret, which is the name of a file that the task serves.
const TASK: &str = r#"
    task "NAME_OF_TASK" {
      driver = "raw_exec"
      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_NAME_OF_TASK}", "--bind", "${NOMAD_IP_NAME_OF_TASK}", "--directory", "local"]
      }
      secret "site" {
        provider = "nomad"
        path     = "nomad/jobs/pair"
      }
      template {
        destination = "local/sesame"
        env         = true
        data        = "SITE=NAME_OF_TASK.{{ with nomadVar \"nomad/jobs/pair\" }}{{ .domain }}{{ end }}"
      }
      service {
        name     = "${NOMAD_TASK_NAME}"
        provider = "nomad"
        port     = "NAME_OF_TASK"
        tags     = ["${SITE}", "${secret.site.key}"]
        check {
          type     = "http"
          path     = "/${secret.site.key}"
          interval = "1s"
          timeout  = "30s"
        }
      }
      resources {
        cpu    = 50
        memory = 64
      }
    }
"#;

#[track_caller]
fn wait_passing(api: &Api, alloc: &str) {
    wait_for("both checks pass", SOON, || {
        let checks = api.get(&format!("/v1/client/allocation/{alloc}/checks"))?;
        let passing = checks.as_object().into_iter().flatten().filter(|(_, check)| check["Status"] == "success");
        ensure!(passing.count() == 2, "{checks}");
        Ok(())
    });
}

#[test]
fn each_service_has_the_values_of_its_task_also_after_a_restart_of_the_agent() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.cli().ok(["var", "put", "nomad/jobs/pair", "domain=example.com", "key=wrong", "old=1"]);
    cluster.cli().ok(["var", "put", "-merge", "nomad/jobs/pair", "key=sesame", "old="]);
    let api = cluster.api();
    assert_eq!(
        api.get("/v1/var/nomad/jobs/pair").unwrap()["Items"],
        json!({ "domain": "example.com", "key": "sesame" })
    );
    let tasks = ["shop", "admin"].map(|name| TASK.replace("NAME_OF_TASK", name)).concat();
    // Without a deployment, whose success would change the instances.
    let network = "update {\n max_parallel = 0\n}\nnetwork {\n port \"shop\" {}\n port \"admin\" {}\n}";
    cluster.run_job(&format!("job \"pair\" {{\n group \"pair\" {{\n{network}\n{tasks}\n}}\n}}\n"));
    let alloc = api.wait_running("pair", 1, SOON).remove(0).id;
    let registered = || {
        ["shop", "admin"].map(|name| {
            wait_for("the service is ready", SOON, || {
                let instance = api.get(&format!("/v1/service/{name}"))?[0].clone();
                ensure!(instance["Tags"] == json!([format!("{name}.example.com"), "${secret.site.key}"]), "{instance}");
                ensure!(instance["Status"] == "passing", "{instance}");
                Ok(instance)
            })
        })
    };
    // Both instances have the index of their allocation's last change, so they are read again once both pass.
    registered();
    let before = registered();

    cluster.clients[0].kill();
    cluster.clients[0].start();
    wait_passing(&cluster.clients[0].api(), &alloc);
    assert_eq!(registered(), before, "an instance has changed in between");
}
