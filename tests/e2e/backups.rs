//! Scheduled backups in a directory and in S3, and the preview of a restore.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use orch_tests::{Agent, Cluster, Role, address, jobs, tools, wait_for};
use serde_json::Value;

use super::SOON;

/// The value of a metric of an agent; an error if it has none yet.
fn metric(agent: &Agent, name: &str) -> Result<f64> {
    let all = agent.api().get("/v1/metrics")?;
    let mut series = ["Gauges", "Counters"].into_iter().flat_map(|kind| all[kind].as_array().into_iter().flatten());
    let found = series.find(|series| series["Name"] == name).with_context(|| format!("{name} is missing"))?;
    found["Value"].as_f64().or(found["Sum"].as_f64()).context("it has no value")
}

pub(crate) fn backups_in(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
    names.retain(|name| name.starts_with("orch-"));
    names.sort();
    names
}

/// The lines of a table, with single spaces.
fn rows(text: &str) -> Vec<String> {
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn a_scheduled_backup_is_restored_as_the_dry_run_says() {
    let cluster = Cluster::empty();
    let directory = cluster.dir().join("backups");
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    let example = include_str!("../../examples/agent/backup.hcl");
    agent.configure(&example.replace("/var/backups/orch", directory.to_str().unwrap()));
    agent.start();
    let api = agent.api();
    let cli = agent.cli();
    wait_for("the first backup is verified, and lacks a recovery key", SOON, || {
        metric(&agent, "nomad_backup_last_verified")?;
        ensure!(metric(&agent, "nomad_backup_needs_recovery_key")? > 0.0 && agent.log().contains("no recovery key"));
        Ok(())
    });
    cli.ok(["operator", "keyring", "recovery-key"]);
    let first = wait_for("a backup has the recovery key", SOON, || {
        ensure!(metric(&agent, "nomad_backup_needs_recovery_key")? < 1.0);
        Ok(backups_in(&directory))
    });
    for job in ["kept", "gone"] {
        api.register(&jobs::sleeper(job)).unwrap();
    }
    let kept = api.wait_running("kept", 1, SOON);
    api.wait_running("gone", 1, SOON);
    cli.ok(["operator", "autopilot", "set-config", "-min-quorum=3"]);

    agent.terminate();
    agent.start();
    wait_for("the new leader has verified the backup", SOON, || {
        metric(&agent, "nomad_backup_last_verified").and_then(|_| metric(&agent, "nomad_backup_needs_recovery_key"))
    });
    assert_eq!((backups_in(&directory), first.len()), (first.clone(), 2), "the next is due in an hour");
    assert!(metric(&agent, "nomad_backup_needs_recovery_key").unwrap() < 1.0);

    agent.terminate();
    agent.configure("server {\n backup {\n interval = \"1s\"\n retain = 2\n }\n}\n");
    agent.start();
    let saved = cluster.dir().join("saved.snap");
    wait_for("newer backups have replaced the first", SOON, || {
        let names = backups_in(&directory);
        ensure!(names.len() == 2 && !names.contains(&first[0]), "{names:?}");
        Ok(fs::copy(directory.join(&names[1]), &saved)?)
    });
    let saved = saved.to_str().unwrap();
    let state: Value = serde_json::from_str(&cli.ok(["operator", "snapshot", "state", saved])).unwrap();
    assert_eq!((&state["Jobs"][1]["ID"], state["Allocs"].as_array().unwrap().len()), (&"kept".into(), 2));
    let filtered = cli.ok(["operator", "snapshot", "state", "-filter", r#"JobID == "kept""#, saved]);
    let filtered: Value = serde_json::from_str(&filtered).unwrap();
    assert_eq!(["Allocs", "Jobs", "Nodes"].map(|table| filtered[table].as_array().unwrap().len()), [1, 0, 0]);
    assert!(cli.ok(["operator", "snapshot", "redact", saved]).contains("no key in plain text"));

    cli.ok(["job", "stop", "-detach", "gone"]);
    api.register(&jobs::sleeper("new")).unwrap();
    let new = api.wait_running("new", 1, SOON);
    api.wait_running("gone", 0, SOON);
    let expected = [
        "Namespace Job Now Restored Start Stop Keep",
        "default gone version 1, stopped version 2 1 0 0",
        "default new version 0 version 1, stopped 0 1 0",
        "",
        "Allocations: 1 would start, 1 would stop, 1 would keep running. Nothing was changed.",
    ];
    assert_eq!(rows(&cli.ok(["operator", "snapshot", "restore", "-dry-run", saved])), expected);
    assert_eq!(api.wait_running("new", 1, SOON), new);
    cli.ok(["operator", "autopilot", "set-config", "-min-quorum=5"]);
    cli.ok(["operator", "snapshot", "restore", saved]);
    assert_eq!(api.get("/v1/operator/autopilot/configuration").unwrap()["MinQuorum"], 3);
    wait_for("the stopped allocation is replaced", SOON, || {
        ensure!(api.allocs("gone")?.iter().any(|alloc| alloc.runs()));
        Ok(())
    });
    super::wait_no_processes(&new);
    assert_eq!(api.wait_running("kept", 1, SOON)[0].id, kept[0].id);
}

/// moto over HTTPS, with objects of others. It prints its port, and for each line of input the keys in the bucket.
///
/// The line `away` makes it answer with an error that repeats the request's token, as S3 does; `back` ends that.
const SERVE: &str = "
import sys, threading
from moto.server import DomainDispatcherApplication, create_backend_app
from moto.s3.models import s3_backends
from werkzeug.serving import make_server
moto, away = DomainDispatcherApplication(create_backend_app), False
def app(env, start):
    token, signature = env.get('HTTP_X_AMZ_SECURITY_TOKEN'), env.get('HTTP_AUTHORIZATION', '')
    if away or token != 'hunter2-token' or 'Credential=the-id/' not in signature or '/eu-west-1/' not in signature:
        start('400 Bad Request', [])
        return [f'<Error><Code>ExpiredToken</Code><Token-0>{token}</Token-0></Error>'.encode()]
    return moto(env, start)
s3 = s3_backends['123456789012']['aws']
s3.create_bucket('bucket', 'eu-west-1')
for key in ['a b/notes', 'a b//odd']:
    s3.put_object('bucket', key, b'theirs')
server = make_server('127.0.0.1', 0, app, threaded=True, ssl_context=(sys.argv[1], sys.argv[2]))
threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.server_port, flush=True)
for line in sys.stdin:
    away = {'away': True, 'back': False}.get(line.strip(), away)
    print(','.join(sorted(dict.copy(s3.get_bucket('bucket').keys))), flush=True)
";

/// Ends when its input is closed.
struct Moto(Child, BufReader<ChildStdout>);

impl Moto {
    fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.1.read_line(&mut line).unwrap() > 0, "moto has ended");
        line.trim().to_owned()
    }

    fn keys_after(&mut self, command: &str) -> Vec<String> {
        writeln!(self.0.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.line().split(',').map(str::to_owned).collect()
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        drop(self.0.wait());
    }
}

#[test]
fn backups_rotate_in_a_bucket_and_go_on_after_it_was_away() {
    let cluster = Cluster::empty();
    let certificate = cluster.dir().join("s3.pem");
    let key = cluster.dir().join("s3.key");
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(&certificate, signed.cert.pem()).unwrap();
    fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
    let mut python = Command::new(tools::python());
    python.args(["-c", SERVE]).args([&certificate, &key]).stderr(Stdio::null());
    let mut child = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let output = BufReader::new(child.stdout.take().unwrap());
    let mut moto = Moto(child, output);
    let backup = format!(
        r#"backup {{
  interval = "1s"
  retain   = 1
  s3 {{
    endpoint          = "https://127.0.0.1:{}"
    ca_file           = {certificate:?}
    bucket            = "bucket"
    prefix            = "/a b/"
    region            = "eu-west-1"
    access_key_id     = "the-id"
    secret_access_key = "hunter2-secret"
    session_token     = "hunter2-token"
  }}
}}"#,
        moto.line()
    );
    let mut agent = cluster.agent("s1", address::claim(), Role::Server { expect: 1, join: Vec::new() }, &backup);
    agent.start();
    let wait_backup =
        |moto: &mut Moto, after: &str| {
            wait_for("the bucket has one newer backup, and the objects of others", SOON, || {
                match &moto.keys_after("")[..] {
                    [odd, notes, own] if [odd, notes] == ["a b//odd", "a b/notes"] && own.as_str() > after => {
                        Ok(own.clone())
                    }
                    keys => anyhow::bail!("{keys:?}"),
                }
            })
        };
    assert!(wait_backup(&mut moto, "").starts_with("a b/orch-"));

    moto.keys_after("away");
    let shown = wait_for("the failure is reported", SOON, || {
        metric(&agent, "nomad_backup_failed")?;
        let shown = agent.api().get_text("/v1/agent/self")?;
        ensure!(shown.contains("the service answered ExpiredToken"), "{shown}");
        Ok(shown)
    });
    assert!(!shown.contains("hunter2") && !agent.log().contains("hunter2"), "{shown}");
    let newest = moto.keys_after("back").pop().unwrap();
    wait_backup(&mut moto, &newest);
}
