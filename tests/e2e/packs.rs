//! `orch pack` against a server without nodes. The manual's page runs its example.

use std::fs;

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
        ("packs/nosy/metadata.hcl", "pack { name = \"nosy\" }"),
        ("packs/nosy/templates/web.nomad.tpl", "[[ env \"DB_PASSWORD\" ]] [[ fileContents \".env\" ]]"),
    ]);
    let pack = |line: &str| {
        let mut command = cluster.cli().command(["pack"].into_iter().chain(line.split(' ')));
        command.current_dir(cluster.dir()).env("DB_PASSWORD", "first");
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

    fs::write(cluster.dir().join(".env"), "second").unwrap();
    assert!(pack("render nosy -allow-read .env").stderr.contains("-allow-env DB_PASSWORD"));
    assert!(pack("render nosy -allow-env DB_PASSWORD").stderr.contains("-allow-read"));
    assert!(pack("render nosy -allow-env DB_PASSWORD -allow-read .env").stdout.contains("first second"));
}

#[test]
fn the_flags_for_a_folder_take_effect() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let home = cluster.dir().join("home");
    let twins = "pack { name = \"twins\" }\ndependency \"shop\" {\n alias = \"a\"\n source = \"../shop\"\n}\n\
                 dependency \"shop\" {\n alias = \"b\"\n source = \"../other\"\n}";
    for (path, text) in [
        ("home/shop/metadata.hcl", "pack { name = \"shop\" }"),
        ("home/shop/variables.hcl", VARIABLES),
        ("home/shop/templates/web.nomad.tpl", &TEMPLATE.replace("NAME", "web")),
        (
            "home/shop/templates/note.txt.tpl",
            "[[ if eq (var \"skip\" .) \"read\" ]][[ fileContents \"../outside\" ]][[ end ]]",
        ),
        ("home/twins/metadata.hcl", twins),
        ("outside", "from outside"),
    ] {
        let path = cluster.dir().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let pack = |line: &str| {
        let mut command = cluster.cli().command(["pack"].into_iter().chain(line.split(' ')));
        cli::output(command.current_dir(&home).env("NOMAD_PACK_PLAN_EXIT_CODE_MAKES_CHANGES", "7"))
    };
    for (line, status) in [
        ("render shop -var skip=read", 1),
        ("render shop -var skip=read -allow-read ../outside -to-dir out", 0),
        ("render shop -to-dir out", 1),
        ("render shop -to-dir out -y", 0),
        ("render shop -var other=1 -ignore-missing-vars", 0),
        ("generate var-file shop -o values.hcl", 0),
        ("plan shop -f values.hcl", 7),
        ("plan shop -var other=1 -exit-code-error 9", 9),
        ("run shop -detach -check-index 1", 1),
        ("run shop -detach -check-index 0 -var count=2", 0),
        ("plan shop -var count=2 -exit-code-no-changes 8", 8),
        ("run shop -detach -name other -deploy-override -preserve-counts", 0),
        ("stop shop -detach -name other", 0),
    ] {
        let output = pack(line);
        assert_eq!(output.status, Some(status), "{line}: {output:?}");
    }
    assert_eq!(fs::read_to_string(home.join("out/shop/note.txt")).unwrap(), "from outside");
    let job = cluster.api().get("/v1/job/web").unwrap();
    assert!(job["TaskGroups"][0]["Count"] == 2 && job["Stop"] == true, "{job}");
    assert!(pack("deps vendor -path twins").stderr.contains("different sources"));
}
