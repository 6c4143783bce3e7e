//! Help, error messages and output of the command line.

use anyhow::ensure;
use orch_tests::{Cli, Cluster, Role, address, wait_for};

/// The command line, connected to an address without an agent.
fn cli_without_agent() -> Cli {
    Cli::new(&format!("http://{}:4646", address::claim()))
}

#[test]
fn without_arguments_the_help_lists_the_commands() {
    let output = cli_without_agent().run::<&str>([]);
    assert_eq!(output.status, Some(127), "{output:?}");
    for word in ["agent", "job", "node", "alloc", "eval", "server", "operator", "Usage"] {
        assert!(output.stderr.contains(word), "{word} is missing: {output:?}");
    }
}

#[test]
fn help_that_was_asked_for_is_no_error() {
    let output = cli_without_agent().run(["job", "run", "-help"]);
    assert_eq!(output.status, Some(0), "{output:?}");
    assert!(output.stdout.contains("Usage: orch job run") && output.stdout.contains(" -detach"), "{output:?}");
}

#[test]
fn errors_name_the_wrong_argument_and_how_to_get_help() {
    let cli = cli_without_agent();
    for (args, status, expected) in [
        (vec!["jobb"], 127, vec!["jobb", "job", "-help"]),
        (vec!["job", "sttatus"], 127, vec!["sttatus", "job status", "-help"]),
        (vec!["job", "run", "-detahc", "x.hcl"], 1, vec!["-detahc", "-help"]),
        (vec!["agent", "-bootstrap-expect=three", "-server"], 1, vec!["-bootstrap-expect", "three"]),
        (vec!["sentinel", "list"], 1, vec!["There is no `orch sentinel`", "quotas"]),
        (vec!["job", "run"], 1, vec!["This command needs", "Usage: orch job run"]),
        (vec!["agent"], 1, vec!["-server", "-client", "-dev"]),
    ] {
        let output = cli.run(&args);
        assert_eq!(output.status, Some(status), "{args:?}: {output:?}");
        for part in expected {
            assert!(output.stderr.contains(part), "{args:?} does not print {part}: {output:?}");
        }
    }
}

#[test]
fn an_unreachable_agent_is_reported_with_its_address() {
    let ip = address::claim();
    let cli = Cli::new(&format!("http://{ip}:4646"));
    for args in [vec!["status"], vec!["node", "status"], vec!["job", "stop", "web"], vec!["server", "members"]] {
        let output = cli.run(&args);
        assert_eq!(output.status, Some(1), "{args:?}: {output:?}");
        assert!(output.stderr.contains(&format!("{ip}:4646")), "{args:?}: {output:?}");
        assert!(output.stderr.to_lowercase().contains("refused"), "{args:?}: {output:?}");
    }
}

#[test]
fn a_short_name_means_its_node_although_the_id_of_another_begins_with_it() {
    let mut cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    let cli = cluster.cli();
    let other = cluster.clients[0].node_id(&api);
    let name = &other[..6];
    let role = Role::Client { servers: vec![cluster.servers[0].ip] };
    cluster.clients.push(cluster.agent(name, address::claim(), role, ""));
    cluster.clients[1].start();
    api.wait_nodes(2, super::SOON);
    let named = cluster.clients[1].node_id(&api);
    let eligibility = |id: &str| api.get(&format!("/v1/node/{id}")).unwrap()["SchedulingEligibility"].clone();

    cli.ok(["node", "eligibility", "-disable", name]);
    assert_eq!([eligibility(&named), eligibility(&other)], ["ineligible", "eligible"]);

    // This is no node's name.
    cli.ok(["node", "eligibility", "-disable", &other[..7]]);
    assert_eq!(eligibility(&other), "ineligible");
}

const FIVE_ERRORS: &str = r#"job "broken" {
  type     = "sevrice"
  prioriti = 50

  group "one" {
    count = "many"

    task "t" {
      driver = "raw_exec"
      config {
        command = var.nothing
      }
      kill_timeout = "5 parsecs"
    }
  }
}
"#;

#[test]
fn all_errors_in_a_job_file_are_reported_with_their_lines() {
    let cluster = Cluster::empty();
    let path = cluster.write_job(FIVE_ERRORS);
    for command in [["job", "validate"], ["job", "run"], ["job", "plan"]] {
        let output = cli_without_agent().run(command.iter().map(std::ffi::OsStr::new).chain([path.as_os_str()]));
        assert_eq!(output.status, Some(if command[1] == "plan" { 255 } else { 1 }), "{command:?}: {output:?}");
        let file = path.file_name().unwrap().to_string_lossy().into_owned();
        for (line, word) in [(3, "prioriti"), (6, "many"), (11, "nothing"), (13, "5 parsecs"), (2, "sevrice")] {
            let location = format!("{file}:{line}:");
            let is_reported = output.stderr.contains(&location) && output.stderr.contains(word);
            assert!(is_reported, "{command:?} does not report {location} {word}:\n{}", output.stderr);
        }
        assert!(output.stderr.contains('^'), "{}", output.stderr);
    }
}

#[test]
fn an_unknown_tag_is_reported_with_its_line_also_without_an_agent() {
    let cluster = Cluster::empty();
    let task = "task \"t\" {\ndriver = \"raw_exec\"\nconfig { command = \"true\" }\n}";
    let service = "service {\nname = \"a\"\ntags = [\"traefik.enabled=true\"]\n}";
    let path = cluster.write_job(&format!("job \"a\" {{\ngroup \"g\" {{\n{service}\n{task}\n}}\n}}\n"));
    let output = cli_without_agent().run(["job".as_ref(), "validate".as_ref(), path.as_os_str()]);
    let location = format!("{}:5:", path.file_name().unwrap().display());
    assert_eq!(output.status, Some(0), "{output:?}");
    assert!(output.stderr.contains(&location) && output.stderr.contains("traefik.enabled is not known"), "{output:?}");
}

#[test]
fn commands_inspect_and_control_a_job_and_its_cluster() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let cli = cluster.cli();
    let path = cluster.write_job(&orch_tests::jobs::shell("shown", 1, "echo hello; exec sleep 100000", ""));
    let path = path.to_string_lossy().into_owned();
    let plan = cli.run(["job", "plan", &path]);
    assert_eq!(plan.status, Some(1), "exit code of a plan that places an allocation: {plan:?}");
    assert!(plan.stdout.contains("+ Job: \"shown\"") && plan.stdout.contains("Job Modify Index: 0"), "{}", plan.stdout);
    let run = cli.ok(["job", "run", &path]);
    assert!(run.contains("complete"), "{run}");
    let alloc = cluster.api().wait_running("shown", 1, super::SOON)[0].clone();
    let short = &alloc.id[..8];
    let again = cli.run(["job", "plan", &path]);
    assert_eq!(again.status, Some(0), "exit code of a plan without changes: {again:?}");

    for (args, expected) in [
        (vec!["status"], vec!["shown", "running"]),
        (vec!["job", "status", "shown"], vec!["ID            = shown", "Allocations", short]),
        (vec!["alloc", "status", short], vec!["Task \"main\" is \"running\"", "Started", "Recent Events:"]),
        (vec!["alloc", "logs", short], vec!["hello"]),
        (vec!["logs", "shown"], vec!["hello"]),
        (vec!["alloc", "fs", short, "alloc/logs"], vec!["main.stdout.0"]),
        (vec!["node", "drain", "-enable", "-dry-run", &alloc.node_id], vec!["no room", "there is no other node"]),
        (vec!["node", "status"], vec!["c1", "ready", " eligible"]),
        (vec!["server", "members"], vec!["s1", "alive", "true"]),
        (vec!["operator", "raft", "list-peers"], vec!["leader", "4647"]),
        (vec!["operator", "autopilot", "health"], vec!["Healthy: true", "FailureTolerance: 0", "s1.global"]),
        (vec!["operator", "metrics"], vec!["nomad_fsm_applied"]),
        (vec!["eval", "list"], vec!["shown", "job-register", "complete"]),
        (vec!["job", "inspect", "shown"], vec!["\"ID\": \"shown\""]),
        (vec!["agent-info"], vec!["raft\n", "  state = "]),
        (vec!["version"], vec![env!("CARGO_PKG_VERSION")]),
    ] {
        let output = cli.ok(&args);
        for part in expected {
            assert!(output.contains(part), "{args:?} does not print {part:?}:\n{output}");
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("state.snap").display().to_string();
    assert_eq!(cli.ok(["operator", "snapshot", "save", &backup]), format!("State file written to {backup}\n"));
    let summary: serde_json::Value = cli.ok(["operator", "snapshot", "inspect", "-json", &backup]).parse().unwrap();
    assert!(summary["Meta"]["Index"].is_u64() && summary["Meta"]["Index"] == summary["Meta"]["index"], "{summary}");
    let contents = cli.ok(["operator", "snapshot", "inspect", &backup]);
    assert!(contents.contains("Cluster ID") && contents.contains("Alloc"), "{contents}");
    let missing = cli.run(["job", "status", "nothing-like-it"]);
    assert_eq!(missing.status, Some(1), "{missing:?}");
    assert!(missing.stderr.contains("nothing-like-it"), "{missing:?}");

    cli.ok(["alloc", "restart", short]);
    wait_for("the task has restarted", super::SOON, || {
        let now = cluster.api().allocs("shown")?[0].clone();
        let ran_twice = cluster.api().stdout(&alloc.id, "main").is_ok_and(|text| text == "hello\nhello\n");
        ensure!(now.runs() && ran_twice, "{now}");
        Ok(())
    });
    cli.ok(["alloc", "signal", "-s", "SIGTERM", short]);
    wait_for("the task has restarted after the signal", super::SOON, || {
        let text = cluster.api().stdout(&alloc.id, "main").unwrap_or_default();
        ensure!(text.lines().count() == 3, "{text}");
        Ok(())
    });
    let stop = cli.ok(["job", "stop", "shown"]);
    assert!(stop.contains("complete"), "{stop}");
    super::wait_no_processes(&[alloc]);
}
