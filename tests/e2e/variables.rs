//! Variables: in templates, across crashes and backups, and never in clear text on the servers.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use orch_tests::{Agent, Cluster, Role, address, wait_for};

use super::SOON;

const JOB: &str = r#"
job "reader" {
  group "app" {
    task "app" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo got $PASSWORD; exec sleep 1000000"]
      }
      template {
        destination = "secrets/app.env"
        env         = true
        splay       = "0s"
        data        = "{{ with nomadVar \"nomad/jobs/reader\" }}PASSWORD={{ .password }}{{ end }}"
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

/// Whether a file below `dir` contains `text`.
fn contains(dir: &Path, text: &str) -> bool {
    let found = Command::new("grep").args(["-r", "-a", "-l", "-F", text]).arg(dir).output().unwrap();
    !found.stdout.is_empty()
}

fn wait_output(cluster: &Cluster, expected: &str) {
    wait_for(&format!("the task prints {expected:?}"), SOON, || {
        let api = cluster.api();
        let allocs = api.allocs("reader")?;
        let output = api.stdout(&allocs[0].id, "app")?;
        ensure!(output == expected, "{output:?}");
        Ok(())
    });
}

#[test]
fn a_task_waits_for_its_variable_and_restarts_when_it_changes() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    cluster.servers[0].terminate();
    let config = cluster.servers[0].dir.join("agent.hcl");
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("DEBUG", "TRACE")).unwrap();
    cluster.servers[0].start();
    cluster.wait_leader();
    cluster.run_job(JOB);
    wait_for("the task waits for its variable", SOON, || {
        let alloc = cluster.api().get("/v1/job/reader/allocations")?;
        ensure!(alloc.to_string().contains("Missing: nomad.var.block(nomad/jobs/reader)"), "{alloc}");
        Ok(())
    });
    let cli = cluster.cli();
    cli.ok(["var", "put", "nomad/jobs/reader", "password=marker-one"]);
    wait_output(&cluster, "got marker-one\n");

    // A crash between two writes: what was acknowledged is there.
    cluster.servers[0].kill();
    cluster.servers[0].start();
    cluster.wait_leader();
    assert_eq!(cli.ok(["var", "get", "-item", "password", "nomad/jobs/reader"]), "marker-one\n");
    let refused = cli.run(["var", "put", "nomad/jobs/reader", "password=marker-two"]);
    assert!(refused.status == Some(1) && refused.stderr.contains("-check-index"), "{refused:?}");
    cli.ok(["var", "put", "-force", "nomad/jobs/reader", "password=marker-two"]);
    wait_output(&cluster, "got marker-one\ngot marker-two\n");

    cli.ok(["var", "put", "other", "old=1"]);
    let input = cluster.dir().join("echoed");
    fs::write(&input, "s3cret\n").unwrap();
    let mut replace = cli.command(["var", "put", "-force", "other", "new=-"]);
    let replaced = replace.stdin(fs::File::open(input).unwrap()).output().unwrap();
    let said = String::from_utf8_lossy(&replaced.stderr);
    assert!(said.contains("ends with a line break") && said.contains("Dropped the items [\"old\"]"), "{said}");
    assert_eq!(cluster.api().get("/v1/var/other").unwrap()["Items"]["new"], "s3cret\n");

    cli.ok(["operator", "snapshot", "save", cluster.dir().join("state.snap").to_str().unwrap()]);
    let server = &cluster.servers[0];
    assert!(server.log().contains("TRACE"), "the log must have all levels");
    for marker in ["marker-one", "marker-two"] {
        assert!(!contains(&server.dir, marker), "{marker} is in the files of the server");
    }
}

#[test]
fn a_restored_backup_opens_with_the_key_of_the_old_cluster_only() {
    let cluster = Cluster::empty();
    let start = |name: &str| {
        let mut agent = cluster.agent(name, address::claim(), Role::Server { expect: 1, join: Vec::new() }, "");
        agent.start();
        wait_for("there is a keyring", SOON, || {
            let keys = agent.api().get("/v1/operator/keyring/keys")?;
            ensure!(keys[0]["State"] == "active", "{keys}");
            Ok(())
        });
        agent
    };
    let old = start("old");
    let new = start("new");
    old.cli().ok(["var", "put", "app/db", "password=hunter2"]);
    let backup = cluster.dir().join("state.snap");
    let backup = backup.to_str().unwrap();
    old.cli().ok(["operator", "snapshot", "save", backup]);
    old.cli().ok(["var", "put", "app/later", "key=value"]);
    let dry_run = old.cli().ok(["operator", "snapshot", "restore", "-dry-run", backup]);
    assert!(dry_run.contains("default/app/later") && !dry_run.contains("app/db"), "{dry_run}");
    new.cli().ok(["operator", "snapshot", "restore", backup]);
    let refused = new.cli().run(["var", "get", "app/db"]);
    let keystore = |agent: &Agent| agent.data_dir().join("server/keystore");
    let file = fs::read_dir(keystore(&old)).unwrap().next().unwrap().unwrap();
    let name = file.file_name().into_string().unwrap();
    assert!(refused.status == Some(1) && refused.stderr.contains(&name), "{refused:?}");
    assert!(new.cli().ok(["var", "list"]).contains("app/db"), "lists need no key");
    fs::copy(file.path(), keystore(&new).join(&name)).unwrap();
    assert_eq!(new.cli().ok(["var", "get", "-item", "password", "app/db"]), "hunter2\n");
}

#[test]
fn a_lock_lets_one_command_run_at_a_time() {
    let cluster = Cluster::builder().servers(1).start();
    let cli = cluster.cli();
    let started = cluster.dir().join("started");
    let done = cluster.dir().join("done");
    // Ends when this test has created the second file.
    let script = format!("touch {}; until [ -e {} ]; do sleep 0.05; done", started.display(), done.display());
    let mut holder = cli.command(["var", "lock", "jobs/migrate", &script]).spawn().unwrap();
    wait_for("the command runs", SOON, || {
        ensure!(started.exists());
        Ok(())
    });
    let second = cli.run(["var", "lock", "-early-return", "jobs/migrate", "true"]);
    assert!(second.status == Some(1) && second.stderr.contains("locked by someone else"), "{second:?}");
    fs::write(&done, "").unwrap();
    assert!(holder.wait().unwrap().success());
    assert_eq!(cli.ok(["var", "lock", "-shell=false", "jobs/migrate", "echo", "a  b"]), "a  b\n");
    assert_eq!(cli.run(["var", "lock", "jobs/migrate", "exit 7"]).status, Some(1));
    assert!(cli.run(["var", "lock", "-shell=false", "jobs/migrate", "/none"]).stderr.contains("cannot run \"/none\""));

    // Or two commands would run once the lock has expired.
    let pid = cluster.dir().join("pid");
    let script = format!("sleep 1000000 & echo $! > {}; wait", pid.display());
    let mut holder = cli.command(["var", "lock", "jobs/migrate", &script]).spawn().unwrap();
    let child = wait_for("the command runs", SOON, || Ok(fs::read_to_string(&pid)?.trim().parse::<u32>()?));
    holder.kill().unwrap();
    holder.wait().unwrap();
    wait_for("the command ends with the holder of the lock", SOON, || {
        ensure!(!Path::new(&format!("/proc/{child}")).exists());
        Ok(())
    });
}

#[test]
fn writing_a_variable_prints_its_values_only_on_request() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let cli = cluster.cli();
    for (command, status) in [
        ("var put kv/db value=hunter2", 0),
        ("var put -merge kv/db user=app", 0),
        ("var put kv/db value=hunter3", 1),
        ("var put -check-index=1 kv/db value=hunter3", 1),
        ("var purge -check-index=1 kv/db", 1),
        ("var lock -verbose kv/db true", 0),
        ("kv put db hunter3", 1),
        ("kv put other hunter3", 0),
        ("var put -force kv/db password=hunter4", 0),
    ] {
        let output = cli.run(command.split(' '));
        assert!(output.status == Some(status) && !format!("{output:?}").contains("hunter"), "{command}: {output:?}");
    }
    assert!(cli.ok(["var", "put", "-merge", "-out=json", "kv/db", "user=app"]).contains("hunter4"));
}

#[test]
fn readers_are_named_added_and_removed_without_printing_the_items() {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let cli = cluster.cli();
    cli.ok(["var", "put", "-reader", "web,migrate", "db", "password=hunter2"]);
    let printed = cli.ok(["var", "put", "-merge", "-reader", "dump", "-remove-reader", "migrate", "db"]);
    assert!(!printed.contains("hunter2"), "{printed}");
    cli.assert_refused(&["var", "put", "-merge", "-remove-reader", "wbe", "db"], "is no reader");
    cli.assert_refused(&["var", "put", "-force", "-remove-reader", "web", "db", "password=new"], "-remove-reader");
    assert_eq!(cluster.api().get("/v1/var/db").unwrap()["Readers"], serde_json::json!(["dump", "web"]));
}
