//! A failure explains itself at the first command.

use anyhow::ensure;
use orch_tests::{Agent, Cli, Cluster, Role, address, jobs, wait_for};

use super::SOON;

const FIRST_FAILURE_IS_FINAL: &str = r#"
    update {
      min_healthy_time  = "1s"
      progress_deadline = "0s"
      auto_revert       = true
    }
"#;

const CHECKED_SERVICE: &str = r#"
    service {
      name     = "shop"
      provider = "nomad"
      port     = "http"
      check {
        type     = "http"
        path     = "/helth"
        interval = "1s"
        timeout  = "30s"
      }
    }
    restart {"#;

const READS_VARIABLE: &str = r#"
      template {
        destination = "secrets/env"
        data        = "{{ with nomadVar \"nomad/jobs/reader\" }}{{ .password }}{{ end }}"
      }
      config {"#;

/// Waits until a command prints `expected`, and returns its output.
#[track_caller]
fn wait_shown(cli: &Cli, args: &[&str], expected: &str) -> String {
    wait_for(&format!("{args:?} shows {expected:?}"), SOON, || {
        let shown = cli.run(args).stdout;
        ensure!(shown.contains(expected), "{shown}");
        Ok(shown)
    })
}

#[test]
fn status_and_why_name_the_problem_of_a_task_and_the_next_command() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let cli = dev.cli();
    let crash = jobs::shell("crash", 1, "echo starting; echo no database >&2; exit 3", "");
    let reader = jobs::shell("reader", 1, "exec sleep 100000", "");
    for job in [
        crash.replace("attempts = 10", "attempts = 0").replace("\"delay\"", "\"fail\""),
        jobs::web("shop", 2).replace("\n    restart {", CHECKED_SERVICE),
        jobs::web("undeployed", 1)
            .replace("\n    restart {", &format!("\nupdate {{ max_parallel = 0 }}{CHECKED_SERVICE}")),
        reader.replace("\n      config {", READS_VARIABLE),
    ] {
        cluster.run_job_on(&dev, &job);
    }

    let replaced = "Task \"main\": exited with code 3; 1 allocation failed and waits for a replacement (until ";
    let why = wait_shown(&cli, &["job", "why", "crash"], replaced);
    let next = why.lines().find_map(|line| line.strip_prefix("Next: orch ")).unwrap();
    assert_eq!(cli.ok(next.split(' ')), "no database\n");
    assert_eq!(cli.ok(["job", "logs", "crash"]), "starting\nno database\n");

    let status =
        wait_shown(&cli, &["job", "status", "reader"], "Task \"main\": waits for variable nomad/jobs/reader\n");
    assert!(status.contains("= waiting\n"), "{status}");

    let unready = "Service \"shop\": check GET /helth: 404; 0 of 2 ready";
    let status = wait_shown(&cli, &["job", "status", "shop"], unready);
    assert!(status.contains("= failing\n") && status.contains("orch alloc checks "), "{status}");
    let deployment = dev.api().get("/v1/job/shop/deployment").unwrap();
    wait_shown(&cli, &["deployment", "status", deployment["ID"].as_str().unwrap()], unready);
    let alloc = dev.api().allocs("shop").unwrap().remove(0).id;
    let check = "check GET /helth: 404";
    for command in ["why", "status", "checks"] {
        let shown = wait_shown(&cli, &["alloc", command, &alloc], check);
        assert_eq!(shown.contains("Next: orch alloc checks "), command != "checks", "{shown}");
    }
    wait_shown(&cli, &["job", "why", "undeployed"], "check GET /helth: 404; 0 of 1 ready");

    let misspelt = cluster.write_job(&crash.replace("args    =", "arsg    ="));
    let refused = cli.run(["job".as_ref(), "validate".as_ref(), misspelt.as_os_str()]);
    assert_eq!((refused.status, refused.stderr.matches("has no option `arsg`").count()), (Some(1), 1), "{refused:?}");
    assert!(refused.stderr.contains(": error: ") && refused.stderr.contains(" ^^^^\n"), "{refused:?}");
    let slow = cluster.write_job(&crash.replace("kill_timeout = \"2s\"", "kill_timeout = \"11m\""));
    let refused = cli.run(["job".as_ref(), "validate".as_ref(), slow.as_os_str()]);
    assert!(refused.stderr.contains("progress_deadline: is shorter than the kill_timeout"), "{refused:?}");
}

#[test]
fn job_run_ends_with_the_cause_and_the_version_that_runs() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let run = |script: &str| {
        let job = jobs::shell("web", 1, script, FIRST_FAILURE_IS_FINAL)
            .replace("attempts = 10", "attempts = 0")
            .replace("\"delay\"", "\"fail\"")
            .replace("kill_timeout = \"2s\"", "kill_timeout = \"2m\"");
        dev.cli().run(["job".as_ref(), "run".as_ref(), cluster.write_job(&job).as_os_str()])
    };
    let first = run("exec sleep 100000");
    assert_eq!(first.status, Some(0), "{first:?}");
    assert!(first.stdout.contains("2m0s is above the limit of 1 of 1 nodes"), "{first:?}");

    let broken = run("printf 'bad \\033[2Jflag\\n' >&2; exit 2");
    assert_eq!(broken.status, Some(1), "{broken:?}");
    assert!(broken.stdout.contains("  | bad \\u{1b}[2Jflag\n"), "{}", broken.stdout);
    let last = "Version 1 failed (Task \"main\": exited with code 2); version 0 runs again\n";
    assert!(broken.stdout.ends_with(last), "{}", broken.stdout);
    let allocs = dev.api().allocs("web").unwrap();
    let failed = allocs.iter().find(|alloc| alloc.client == "failed").unwrap();
    let logs = dev.cli().run(["alloc", "logs", &failed.id]);
    assert!(logs.stdout.is_empty() && logs.stderr.contains("only to its standard error"), "{logs:?}");
}

#[test]
fn a_drain_says_which_volume_holds_it_up() {
    let cluster = Cluster::empty();
    let volume = format!("host_volume \"pgdata\" {{\n path = {:?}\n}}\n", cluster.dir());
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, &volume);
    agent.start();
    let uses_volume =
        "migrate {\n min_healthy_time = \"0s\"\n}\nvolume \"data\" {\n type = \"host\"\n source = \"pgdata\"\n}";
    cluster.run_job_on(&agent, &jobs::shell("db", 1, "exec sleep 100000", uses_volume));
    agent.api().wait_running("db", 1, SOON);

    let shown = drain_until_explained(&agent);
    assert!(
        shown.contains("cannot move: volume pgdata is only on this node; it runs to the drain's deadline"),
        "{shown}"
    );
}

/// The output of `node drain` up to the command that it suggests.
fn drain_until_explained(agent: &Agent) -> String {
    let output = agent.dir.join("drain.txt");
    let mut command = agent.cli().command(["node", "drain", "-enable", "-self", "-yes"]);
    let mut drain = command.stdout(std::fs::File::create(&output).unwrap()).spawn().unwrap();
    let shown = wait_for("the drain explains itself", SOON, || {
        let shown = std::fs::read_to_string(&output)?;
        ensure!(shown.contains("Next: orch node drain -disable "), "{shown}");
        Ok(shown)
    });
    agent.cli().ok(["node", "drain", "-disable", "-self", "-yes"]);
    assert!(drain.wait().unwrap().success());
    shown
}

#[test]
fn the_causes_of_a_failed_deployment_and_of_a_failed_launch_outlast_garbage_collection() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let api = dev.api();
    let cli = dev.cli();
    let failing = |id: &str, extra: &str| {
        jobs::shell(id, 1, "exit 7", extra).replace("attempts = 10", "attempts = 0").replace("\"delay\"", "\"fail\"")
    };
    let nightly = "  type = \"batch\"\n  periodic { crons = [\"0 0 29 2 *\"] }\n  group";
    cluster.run_job_on(&dev, &failing("api", FIRST_FAILURE_IS_FINAL));
    cluster.run_job_on(&dev, &failing("backup", "reschedule { attempts = 0 }").replacen("  group", nightly, 1));
    cli.ok(["job", "periodic", "force", "-detach", "backup"]);
    // Jobs are collected after allocations, and in the order of their IDs.
    cluster.run_job_on(&dev, &jobs::shell("witness", 0, "true", ""));
    cli.ok(["job", "stop", "-detach", "witness"]);
    let causes_are_known = || {
        for job in ["api", "backup"] {
            let why = cli.ok(["job", "why", job]);
            ensure!(why.contains("exited with code 7"), "{why}");
        }
        ensure!(api.get("/v1/job/api")?["Status"] == "dead");
        Ok(())
    };
    wait_for("both jobs have failed", SOON, causes_are_known);
    wait_for("a stopped job is collected", SOON, || {
        cli.ok(["system", "gc"]);
        ensure!(!api.get_text("/v1/jobs")?.contains("witness"));
        Ok(())
    });
    causes_are_known().unwrap();
}

#[test]
fn job_run_says_in_a_sentence_why_there_is_no_node() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let elsewhere = "constraint {\n attribute = \"${attr.kernel.name}\"\n value = \"plan9\"\n}";
    let file = cluster.write_job(&jobs::shell("web", 1, "true", elsewhere));
    let run = dev.cli().run(["job".as_ref(), "run".as_ref(), file.as_os_str()]);
    assert!(run.status == Some(2) && run.stdout.contains("1 allocation has no node: "), "{run:?}");
}
