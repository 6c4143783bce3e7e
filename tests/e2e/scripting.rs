//! Commands and flags for scripts.

use std::fs;
use std::process::Command;

use orch_tests::cli::{self, Output};
use orch_tests::{Cluster, jobs};
use serde_json::json;

use crate::SOON;

/// Runs a command that needs no agent, in the directory of `cluster`.
fn run_in(cluster: &Cluster, args: &[&str]) -> Output {
    cli::output(Command::new(cli::binary()).args(args).current_dir(cluster.dir()))
}

#[test]
fn templates_print_fields_of_each_page() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let cli = agent.cli();
    let names = "{{range .}}{{upper .Name}}{{end}}";
    let first = cli.run(["node", "pool", "list", "-t", names, "-per-page=1"]);
    assert_eq!(first.stdout, "ALL\n");
    assert!(first.stderr.ends_with(&format!("list -t '{names}' -per-page=1 -page-token default\n")), "{first:?}");
    assert_eq!(cli.ok(["node", "pool", "list", "-t", names, "-page-token=default"]), "DEFAULT\n");
    assert_eq!(cli.ok(["var", "put", "-out=go-template", "-template={{.Items.a}}", "app", "a=b"]), "b\n");
}

#[test]
fn an_invalid_template_is_refused_before_anything_is_written() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let refused = agent.cli().run(["var", "put", "-template={{nothing}}", "app", "a=b"]);
    assert!(refused.stderr.contains(r#"function "nothing" is not defined"#), "{refused:?}");
    assert_eq!(agent.api().get("/v1/vars").unwrap(), json!([]));
}

#[test]
fn a_dispatch_that_waits_exits_with_the_outcome_of_the_work() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let mut job = jobs::sleeper("work");
    (job["Type"], job["ParameterizedJob"]) = (json!("batch"), json!({"MetaRequired": ["code"]}));
    let group = &mut job["TaskGroups"][0];
    (group["RestartPolicy"], group["ReschedulePolicy"]) = (json!({"Attempts": 0}), json!({"Attempts": 0}));
    group["Tasks"][0]["Config"] = json!({"command": "/bin/sh", "args": ["-c", "exit $NOMAD_META_code"]});
    agent.api().register(&job).unwrap();
    for (meta, status) in [("code=0", 0), ("code=7", 2)] {
        let output = agent.cli().run(["job", "dispatch", "-wait", "-meta", meta, "work"]);
        assert_eq!(output.status, Some(status), "{output:?}");
    }
}

#[test]
fn job_init_writes_a_template_of_the_cluster() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let file = cluster.dir().join("shop.hcl");
    agent.cli().ok(["var", "put", "nomad/job-templates/web", "template=job {}"]);
    assert_eq!(agent.cli().ok(["job", "init", "-list-templates"]), "web\n");
    agent.cli().ok(["job", "init", "-template=web", file.to_str().unwrap()]);
    assert_eq!(fs::read_to_string(file).unwrap(), "job {}");
}

#[test]
fn fmt_changes_no_invalid_file_and_nothing_with_check() {
    let cluster = Cluster::empty();
    fs::create_dir(cluster.dir().join("jobs")).unwrap();
    let files = [("a.hcl", "a={\n"), ("b.nomad", "b=1\n"), ("c.txt", "c=1\n"), ("jobs/d.hcl", "d=1\n")];
    files.iter().for_each(|(name, text)| fs::write(cluster.dir().join(name), text).unwrap());
    let texts = || files.map(|(name, _)| fs::read_to_string(cluster.dir().join(name)).unwrap());
    let checked = run_in(&cluster, &["fmt", "-check", "jobs"]);
    assert_eq!((checked.status, checked.stdout.as_str()), (Some(1), "jobs/d.hcl\n"));
    let formatted = run_in(&cluster, &["fmt"]);
    assert!(formatted.status == Some(1) && formatted.stderr.contains("a.hcl:1:"), "{formatted:?}");
    assert_eq!(texts(), ["a={\n", "b = 1\n", "c=1\n", "d=1\n"]);
    assert_eq!(run_in(&cluster, &["fmt", "-recursive"]).stdout, "jobs/d.hcl\n");
}

#[test]
fn config_validate_checks_drivers_too_and_creates_nothing() {
    let cluster = Cluster::empty();
    let data = cluster.dir().join("data");
    let agent = format!("data_dir = {data:?}\nbind_addr = \"127.0.0.1\"\nclient {{ enabled = true }}\n");
    fs::write(cluster.dir().join("agent.hcl"), agent).unwrap();
    fs::write(cluster.dir().join("driver.hcl"), "plugin \"raw_exec\" { config { enabeld = true } }").unwrap();
    assert_eq!(run_in(&cluster, &["config", "validate", "agent.hcl"]).stdout, "Configuration is valid!\n");
    let refused = run_in(&cluster, &["config", "validate", "."]);
    assert!(refused.status == Some(1) && refused.stderr.contains("enabeld"), "{refused:?}");
    assert!(!data.exists());
}

#[test]
fn a_debug_archive_has_the_state_and_logs_but_no_secrets() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let mut job = jobs::sleeper("shop");
    job["TaskGroups"][0]["Tasks"][0]["Env"] = json!({"DATABASE": "hunter2"});
    agent.api().register(&job).unwrap();
    let allocs = agent.api().wait_running("shop", 1, SOON);
    agent.cli().ok(["node", "meta", "apply", "api_key=hunter2", "mirror=https://me:hunter2@mirror"]);
    orch_tests::wait_for("the node has the metadata", SOON, || {
        anyhow::ensure!(agent.api().get_text(&format!("/v1/node/{}", allocs[0].node_id))?.contains("hunter2"));
        Ok(())
    });
    let made = cli::output(agent.cli().command(["operator", "debug", "-duration=1s"]).current_dir(cluster.dir()));
    assert_eq!((made.status, made.stderr.as_str()), (Some(0), ""));
    let archive = cluster.dir().join(made.stdout.split_whitespace().last().unwrap());
    let Output { stdout: content, stderr: names, .. } = cli::output(Command::new("tar").arg("-xvzOf").arg(archive));
    assert!(names.contains("server/dev.global/monitor.log"), "{names}");
    assert!(content.contains(&allocs[0].id) && content.contains("https://<redacted>@mirror"), "{content}");
    assert!(!content.contains("hunter2"), "{content}");
}

#[test]
fn the_examples_in_json_are_applied_as_they_are() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    for (init, apply) in [
        ("node pool init -out json -quiet", "node pool apply -json pool.nomad.json"),
        ("quota init -json", "quota apply -json spec.json"),
        ("volume init -json", "volume create volume.json"),
        ("job init -short", "job run -detach -vault-namespace=team example.nomad.hcl"),
    ] {
        for line in [init, apply] {
            let output = cli::output(agent.cli().command(line.split(' ')).current_dir(cluster.dir()));
            assert_eq!((output.status, output.stderr.as_str()), (Some(0), ""), "{line}");
        }
    }
    assert_eq!(agent.api().get("/v1/job/example").unwrap()["VaultNamespace"], "team");
}

#[test]
fn a_request_with_a_header_is_sent_or_printed_for_curl() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let request = ["operator", "api", "-X", "PUT", "-H", "Origin: https://it's.test", "/v1/system/gc"];
    let refusal = agent.cli().ok(request);
    assert!(refusal.contains("it's.test"), "{refusal}");
    let command = agent.cli().ok([&request[..], &["-dryrun"]].concat());
    assert_eq!(cli::output(Command::new("sh").args(["-c", &command])).stdout, refusal);

    assert_eq!(agent.cli().ok(["operator", "api", "-X", "GET", "localhost:4646/v1/regions"]).trim(), r#"["global"]"#);
    let secure =
        agent.cli().ok("operator api -dryrun -address=https://a:1 -insecure -tls-server-name=b /v1/jobs".split(' '));
    assert!(
        secure.replace(" \\\n ", "").ends_with("--insecure --connect-to '::a:1' 'https://b/v1/jobs'\n"),
        "{secure}"
    );
}

#[test]
fn a_deleted_evaluation_is_never_processed() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let api = dev.api();
    let cli = dev.cli();
    cli.ok(["operator", "scheduler", "set-config", "-pause-eval-broker=true"]);
    let [first, ..] = ["by-id", "by-filter", "kept"].map(|id| api.register(&jobs::sleeper(id)).unwrap());
    assert_eq!(cli.ok(["eval", "delete", &first[..8]]), "Successfully deleted 1 evaluation\n");
    cli.ok(["eval", "delete", "-yes", "-filter", "JobID == \"by-filter\""]);
    cli.ok(["operator", "scheduler", "set-config", "-pause-eval-broker=false"]);
    api.wait_running("kept", 1, SOON);
    assert_eq!(api.get("/v1/allocations").unwrap().as_array().unwrap().len(), 1);
    assert_eq!(api.get("/v1/evaluations?job=by-id").unwrap(), json!([]));
}
