//! Keys and nodes in templates, from orch and from Consul.

use std::fs;

use anyhow::{Context as _, ensure};
use orch_consul::ConsulDouble;
use orch_tests::api::text;
use orch_tests::{Agent, Api, Cluster, Role, address, jobs, wait_for};
use serde_json::{Value, json};

use crate::SOON;

const TOKEN: &str = "3b524c86-5e0c-4d1a-9f40-6a1d2e8b7c93";

fn start(cluster: &Cluster, hcl: &str) -> Agent {
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    agent.configure(hcl);
    agent.start();
    agent
}

fn job(template: &str, change_mode: &str) -> Value {
    let mut job = jobs::sleeper("reader");
    let template = json!({"EmbeddedTmpl": template, "DestPath": "../alloc/out", "ChangeMode": change_mode, "Splay": 0});
    job["TaskGroups"][0]["Tasks"][0]["Templates"] = json!([template]);
    job
}

/// Waits until the allocation of this version of the job has the file.
#[track_caller]
fn wait_rendered(api: Api, version: u64, expected: &str) {
    wait_for(&format!("the file has {expected:?}"), SOON, || {
        let allocs = api.get("/v1/allocations?namespace=*")?;
        let alloc =
            allocs.as_array().into_iter().flatten().find(|alloc| alloc["JobVersion"] == version).context("none")?;
        let found = api.get_text(&format!("/v1/client/fs/cat/{}?path=alloc/out", text(&alloc["ID"])))?;
        ensure!(found == expected, "{found}");
        Ok(())
    });
}

#[test]
fn the_example_waits_for_its_key_and_restarts_with_another() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let cli = agent.cli();
    let api = agent.api();
    cli.ok(["job", "run", "-detach", concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/settings.hcl")]);
    wait_for("the cause is named", SOON, || {
        let why = cli.run(["job", "why", "settings"]);
        ensure!(why.stdout.contains("waits for key shop/currency"), "{why:?}");
        Ok(())
    });
    for (key, value, line) in [("shop/currency", "EUR", "EUR, sale off\n"), ("shop/flags/SALE", "on", "EUR, sale on\n")]
    {
        cli.ok(["kv", "put", key, value]);
        wait_for(line, SOON, || {
            ensure!(api.stdout(&api.allocs("settings")?[0].id, "app")?.ends_with(line));
            Ok(())
        });
    }
}

#[test]
fn without_a_policy_a_task_reads_only_the_keys_of_its_namespace() {
    let cluster = Cluster::empty();
    let agent = start(&cluster, "acl { enabled = true }");
    wait_for("a first token", SOON, || agent.api().put("/v1/acl/bootstrap", &json!({"BootstrapSecret": TOKEN})));
    let api = agent.api().with_token(TOKEN);
    for command in [
        "namespace apply shop",
        "kv put -namespace=shop both own",
        "kv put -namespace=shop hidden own",
        "var put -namespace=shop kv/secret value=own",
        "kv put both shared",
        "kv put other shared",
    ] {
        agent.cli().ok(["-token", TOKEN].into_iter().chain(command.split(' ')));
    }
    let mut job = job(r#"{{ range ls "/" }}{{ .Key }}={{ .Value }} {{ end }}{{ keyExists "secret" }}"#, "noop");
    job["Namespace"] = json!("shop");
    api.register(&job).unwrap();
    wait_rendered(api, 0, "both=own hidden=own false");
    let rule = |(namespace, path, capability)| {
        format!("namespace {namespace:?} {{ variables {{ path {path:?} {{ capabilities = [{capability:?}] }} }} }}\n")
    };
    let rules = [("default", "kv/*", "read"), ("shop", "kv/hidden", "deny")].map(rule).concat();
    let policy = json!({"Name": "keys", "Rules": rules, "JobACL": {"Namespace": "shop", "JobID": "reader"}});
    assert_eq!(api.send("PUT", "/v1/acl/policy/keys", &policy).unwrap().status, 200);
    wait_rendered(api, 0, "both=own other=shared false");
}

#[test]
fn the_list_of_nodes_follows_the_cluster() {
    let cluster = Cluster::builder().servers(1).clients(1).start();
    let api = cluster.api();
    api.register(&job("{{ len nodes }} {{ len (nodes \"@elsewhere\") }}", "noop")).unwrap();
    wait_rendered(api, 0, "1 0");
    let mut second = cluster.next_client("");
    second.start();
    wait_rendered(api, 0, "2 0");
}

#[test]
fn in_a_secured_cluster_nodes_need_a_policy() {
    let cluster = Cluster::empty();
    let agent = start(&cluster, "acl { enabled = true }");
    wait_for("a first token", SOON, || agent.api().put("/v1/acl/bootstrap", &json!({"BootstrapSecret": TOKEN})));
    let api = agent.api().with_token(TOKEN);
    let mut job = job("{{ range nodes }}{{ .Node }}{{ end }}", "noop");
    api.register(&job).unwrap();
    wait_for("the refusal is named", SOON, || {
        let allocs = api.get("/v1/allocations")?.to_string();
        ensure!(allocs.contains("this task may not read nodes"), "{allocs}");
        Ok(())
    });
    let scope = json!({"Namespace": "default", "JobID": "reader"});
    let policy = json!({"Name": "nodes", "Rules": "node { policy = \"read\" }", "JobACL": scope});
    assert_eq!(api.send("PUT", "/v1/acl/policy/nodes", &policy).unwrap().status, 200);
    job["TaskGroups"][0]["Tasks"][0]["Env"] = json!({"ATTEMPT": "2"});
    api.register(&job).unwrap();
    wait_rendered(api, 1, "dev");
}

#[test]
fn a_changed_key_is_rolled_out_and_a_revert_brings_its_value_back() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    agent.cli().ok(["kv", "put", "app.yml", "one"]);
    agent.api().register(&job(r#"{{ key "app.yml" }}"#, "rollout")).unwrap();
    wait_rendered(agent.api(), 0, "one");
    agent.cli().ok(["kv", "put", "app.yml", "two"]);
    wait_rendered(agent.api(), 1, "two");
    agent.cli().ok(["job", "revert", "-detach", "reader", "0"]);
    wait_rendered(agent.api(), 2, "one");
}

#[test]
fn with_consul_keys_come_from_there_by_the_token_of_the_task() {
    let cluster = Cluster::empty();
    let consul = ConsulDouble::start();
    let agent = start(&cluster, &format!("consul {{\n address = {:?}\n task_identity {{}}\n}}", consul.address()));
    agent.cli().ok(["kv", "put", "a/b", "of orch"]);
    let mut job = job(r#"{{ keyOrDefault "a/b" "none" }}"#, "noop");
    job["TaskGroups"][0]["Consul"] = json!({});
    agent.api().register(&job).unwrap();
    wait_rendered(agent.api(), 0, "none");
    consul.put_key("a/b", "of Consul");
    wait_rendered(agent.api(), 0, "of Consul");
}

#[test]
fn the_commands_touch_neither_other_variables_nor_other_folders() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let file = cluster.dir().join("export.json");
    let cli = agent.cli();
    let import = |keys: &[&str]| {
        let entry = |key: &&str| json!({"key": key, "flags": 0, "value": if key.ends_with('/') { "" } else { "eA==" }});
        fs::write(&file, keys.iter().map(entry).collect::<Value>().to_string()).unwrap();
        cli.run(["kv", "import", file.to_str().unwrap()])
    };
    cli.ok(["var", "put", "kv/app/secret", "value=kept"]);
    let refused = import(&["first", "app/secret"]);
    assert!(refused.stderr.contains("would replace the variable kv/app/secret"), "{refused:?}");
    assert_eq!(import(&["app/", "app/a.b", "apple"]).stdout, "Wrote app/a.b\nWrote apple\n");
    assert_eq!(cli.ok(["kv", "delete", "-recurse", "app"]), "Deleted app/a.b\n");
    assert_eq!(cli.ok(["kv", "get", "-recurse", "/"]), "apple:x\n");
}

#[test]
fn only_the_runtime_of_a_wasm_task_gets_variables_and_keys_without_a_token() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.start();
    agent.api().wait_nodes(1, SOON);
    let cli = agent.cli();
    cli.ok(["var", "put", "nomad/jobs/app", "color=red", "size=3"]);
    cli.ok(["var", "put", "nomad/jobs/app/main/guest", "color=blue"]);
    cluster.run_job_on(
        &agent,
        r#"
job "app" {
  group "main" {
    task "guest" {
      driver = "wasm"
      config { module = "sleep.wat" }
      template {
        destination = "local/sleep.wat"
        data        = <<-EOT
          (module
            (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 1)
            ;; A subscription to the monotonic clock, for three days.
            (data (i32.const 16) "\01\00\00\00\00\00\00\00\00\00\00\00\00\00\01\00")
            (func (export "_start") (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 96)))))
        EOT
      }
    }
    task "process" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["3600"]
      }
    }
  }
}
"#,
    );
    let alloc = agent.api().wait_running("app", 1, SOON).remove(0).id;
    let ask = |task: &str, route: &str, body: &str| {
        // The whole path is too long for the address of a socket.
        let mut curl = std::process::Command::new("curl");
        curl.current_dir(agent.data_dir().join(format!("alloc/{alloc}/{task}/secrets")));
        let url = format!("http://orch/v1/orch/task/{route}");
        orch_tests::cli::output(curl.args(["-s", "--unix-socket", "api.sock", "-d", body, &url])).stdout
    };
    wait_for("the sockets answer", SOON, || {
        for task in ["guest", "process"] {
            ensure!(agent.data_dir().join(format!("alloc/{alloc}/{task}/secrets")).exists(), "{task} has no directory");
        }
        let answer = ask("guest", "variables", "");
        ensure!(answer == r#"{"color":"blue","size":"3"}"#, "{answer}");
        let answer = ask("process", "variables", "");
        ensure!(answer.contains("needs a token"), "{answer}");
        Ok(())
    });
    let increment = r#"{"increment": {"key": "shop/visits", "delta": 5}}"#;
    assert!(ask("process", "keys", increment).contains("needs a token"));
    assert_eq!(ask("guest", "keys", increment).trim(), r#"{"number":5}"#);
    assert_eq!(cli.ok(["kv", "get", "shop/visits"]), "5\n");
}
