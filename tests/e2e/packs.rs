//! `orch pack` against a server without nodes. The manual's page runs its example.

use orch_tests::repository::Repository;
use orch_tests::{Cluster, cli};

const VARIABLES: &str = r#"variable "count" { default = 1 }
variable "skip" { default = "" }
variable "suffix" { default = "" }"#;

const TEMPLATE: &str = r#"[[ if ne (var "skip" .) "NAME" ]]job "NAME[[ var "suffix" . ]]" {
  group "main" {
    count = [[ var "count" . ]]
    task "main" {
      driver = "raw_exec"
      config { command = "true" }
    }
  }
}[[ end ]]"#;

#[test]
fn a_pack_of_a_registry_is_planned_run_changed_and_destroyed() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let repository = Repository::serve(cluster.dir());
    repository.commit(&[
        ("packs/shop/metadata.hcl", "pack { name = \"shop\" }"),
        ("packs/shop/variables.hcl", VARIABLES),
        ("packs/shop/templates/web.nomad.tpl", &TEMPLATE.replace("NAME", "web")),
        ("packs/shop/templates/worker.nomad.tpl", &TEMPLATE.replace("NAME", "worker")),
    ]);
    let pack = |line: &str| {
        let mut command = cluster.cli().command(["pack"].into_iter().chain(line.split(' ')));
        cli::output(command.env("HOME", cluster.dir()).env("PATH", "/usr/local/bin:/usr/bin:/bin"))
    };
    let status = |line: &str| pack(line).status.unwrap();
    let added = pack(&format!("registry add default {}", repository.url()));
    assert_eq!(added.status, Some(0), "{added:?}");
    assert_eq!(["plan shop", "run shop -detach", "plan shop", "plan shop -var cuont=2"].map(status), [1, 0, 0, 255]);
    let job = |id: &str| cluster.api().get(&format!("/v1/job/{id}"));
    assert_eq!(job("web").unwrap()["Meta"]["pack.deployment_name"], "shop@latest");

    assert!(pack("run shop -detach -name other").stderr.contains("-deploy-override"));
    assert!(pack("run shop -detach -var suffix=-2").stderr.contains("To run both, add a new -name"));
    assert_eq!(["destroy shop -var suffix=-2", "destroy shop -registry other"].map(status), [1, 1]);
    assert_eq!(status("run shop -detach -var skip=worker"), 0);
    assert_eq!(["web", "worker"].map(|id| job(id).unwrap()["Stop"].clone()), [false, true]);
    assert_eq!(status("destroy shop"), 0);
    assert!(job("web").is_err() && job("worker").is_err());
}
