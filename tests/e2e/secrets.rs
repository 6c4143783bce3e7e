//! Secrets stay where they belong: they are in no log, no answer of the API, no command line and not in the Raft log.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_tests::cli::output;
use orch_tests::{Agent, Cluster, Role, address, wait_for};
use serde_json::{Value, json};

use super::SOON;

const JOB: &str = r#"
job "keeper" {
  group "app" {
    task "app" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "test -n \"$PASSWORD$OWN\" && exec sleep 1000000"]
      }
      identity {
        env  = true
        file = true
      }
      secret "own" {
        provider = "nomad"
        path     = "nomad/jobs/keeper"
      }
      env {
        OWN = "${secret.own.password}"
      }
      template {
        destination = "secrets/app.env"
        env         = true
        data        = "{{ with nomadVar \"nomad/jobs/keeper\" }}PASSWORD={{ .password }}{{ end }}"
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

/// A secret, and what it is.
type Named = (&'static str, String);

/// The first line of a file.
fn read(path: impl AsRef<Path>) -> String {
    let text = fs::read_to_string(path.as_ref()).unwrap_or_else(|error| panic!("{}: {error}", path.as_ref().display()));
    text.lines().next().unwrap().trim().to_owned()
}

/// A line from the middle of a private key in PEM.
fn part_of_key(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap().lines().nth(1).unwrap().to_owned()
}

/// The only entry of a directory that `matches`.
fn only(dir: &Path, matches: impl Fn(&str) -> bool) -> std::path::PathBuf {
    let mut paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.find(|path| matches(&path.display().to_string())).unwrap()
}

/// The secrets that are in `text`.
fn found<'s>(secrets: &'s [Named], text: &[u8]) -> Vec<&'s str> {
    let contains = |secret: &str| text.windows(secret.len()).any(|part| part == secret.as_bytes());
    secrets.iter().filter(|(_, secret)| contains(secret)).map(|(name, _)| *name).collect()
}

/// Whether a file below `dir` contains `text`.
fn is_below(dir: &Path, text: &str) -> bool {
    let found = Command::new("grep").args(["-r", "-a", "-l", "-F", text]).arg(dir).output().unwrap();
    !found.stdout.is_empty()
}

/// Reads every route that shows something, with the IDs of existing records. Returns the secrets that answers contain.
fn shown(agent: &Agent, manager: &str, secrets: &[Named], ids: &Value) -> Vec<String> {
    let mut connection = agent.api().connect().unwrap().with_token(manager);
    let description = connection.send("GET", "/v1/openapi.json", b"").unwrap().json().unwrap();
    let mut leaks = Vec::new();
    let mut answered = 0;
    for (path, operations) in description["paths"].as_object().unwrap() {
        // These show their secret to the callers that may have it, or never end.
        let is_meant = ["/v1/var/", "/v1/acl/token/", "/v1/client/fs/", "/exec", "/v1/agent/monitor", "/port"];
        if operations.get("get").is_none() || is_meant.iter().any(|part| path.contains(part)) {
            continue;
        }
        let named = path.split('/').map(|part| match part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) {
            Some(name) => ids[name].as_str().unwrap_or("none"),
            None => part,
        });
        let uri = named.collect::<Vec<_>>().join("/");
        if uri == "/v1/event/stream" {
            let events = streamed(agent, manager, "/v1/event/stream?index=1&namespace=*");
            assert!(found(&[("a job", "\"keeper\"".to_owned())], &events).len() == 1, "no events");
            leaks.extend(found(secrets, &events).iter().map(|name| format!("{name} in events")));
            continue;
        }
        let answer = connection.send("GET", &uri, b"").unwrap_or_else(|error| panic!("{uri}: {error:#}"));
        answered += usize::from(answer.status == 200);
        leaks.extend(found(secrets, &answer.body).iter().map(|name| format!("{name} in GET {uri}")));
    }
    assert!(answered > 50, "only {answered} routes have answered");
    leaks
}

/// What comes back for a request whose answer never ends, until there is a pause.
fn streamed(agent: &Agent, token: &str, uri: &str) -> Vec<u8> {
    let mut stream = TcpStream::connect(agent.api().address()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    write!(stream, "GET {uri} HTTP/1.1\r\nHost: {}\r\nX-Nomad-Token: {token}\r\n\r\n", agent.ip).unwrap();
    let mut all = Vec::new();
    let mut buffer = vec![0; 65_536];
    while let Ok(length @ 1..) = stream.read(&mut buffer) {
        all.extend_from_slice(&buffer[..length]);
    }
    all
}

/// CVE-2025-1296 and others: secrets of OpenID Connect clients in the API and in events.
#[test]
fn secrets_are_in_no_log_answer_command_line_or_raft_log() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    let config = agent.dir.join("agent.hcl");
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("DEBUG", "TRACE")).unwrap();
    agent.configure("acl {\n  enabled = true\n}\n");
    agent.start();
    let run = |token: &str, args: &[&str]| output(agent.cli().command(args).env("NOMAD_TOKEN", token));
    let first = wait_for("the cluster can store secrets", SOON, || {
        let made = run("", &["acl", "bootstrap", "-json"]);
        ensure!(made.status == Some(0), "{made:?}");
        Ok(serde_json::from_str::<Value>(&made.stdout)?)
    });
    let manager = first["SecretID"].as_str().unwrap();
    let ok = |args: &[&str]| {
        let done = run(manager, args);
        assert_eq!(done.status, Some(0), "{args:?}: {done:?}");
        done.stdout
    };
    ok(&["var", "put", "nomad/jobs/keeper", "password=marker-of-a-variable"]);
    let token: Value = serde_json::from_str(&ok(&["acl", "token", "create", "-type", "management", "-json"])).unwrap();
    let join_token = ok(&["node", "join-token"]);
    let method = json!({
        "Name": "sso", "Type": "OIDC", "TokenLocality": "local", "MaxTokenTTL": "1h",
        "Config": {
            "OIDCDiscoveryURL": "http://127.0.0.1:1", "OIDCClientID": "orch",
            "OIDCClientSecret": "marker-of-a-client", "AllowedRedirectURIs": ["http://localhost:4649/oidc/callback"],
        },
    });
    let mut connection = agent.api().connect().unwrap().with_token(manager);
    connection.send("PUT", "/v1/acl/auth-method", method.to_string().as_bytes()).unwrap().json().unwrap();
    let job = cluster.write_job(JOB);
    ok(&["job", "run", "-detach", job.to_str().unwrap()]);
    let alloc = wait_for("the task has its secrets", SOON, || {
        let allocs = connection.send("GET", "/v1/job/keeper/allocations", b"")?.json()?;
        ensure!(allocs[0]["ClientStatus"] == "running", "{allocs}");
        allocs[0]["ID"].as_str().map(str::to_owned).context("no allocation")
    });

    let data = agent.data_dir();
    let state = data.join("client");
    let server = data.join("server");
    let secrets = [
        ("the first token", manager.to_owned()),
        ("a token", token["SecretID"].as_str().unwrap().to_owned()),
        ("a variable", "marker-of-a-variable".to_owned()),
        ("the secret of a client of OpenID Connect", "marker-of-a-client".to_owned()),
        ("a join token", join_token.trim().rsplit('.').next().unwrap().to_owned()),
        ("the identity of a task", read(data.join(format!("alloc/{alloc}/app/secrets/nomad_token")))),
        ("the secret of a node", read(state.join("secret-id"))),
        ("a key-encryption key", read(only(&server.join("keystore"), |name| name.ends_with(".key")))),
        ("the private key of a server", part_of_key(server.join("tls/key.pem"))),
        ("the private key of a client", part_of_key(state.join("tls/key.pem"))),
    ];
    assert!(secrets.iter().all(|(name, secret)| secret.len() >= 16 || panic!("{name}: {secret:?}")));

    let ids = json!({
        "job_id": "keeper", "alloc_id": alloc, "namespace": "default", "node_pool": "default", "method_name": "sso",
        "node_id": read(state.join("client-id")), "accessor_id": token["AccessorID"], "name": "keeper",
    });
    assert_eq!(shown(&agent, manager, &secrets, &ids), Vec::<String>::new());
    assert_eq!(found(&secrets, agent.log().as_bytes()), Vec::<&str>::new(), "in the log");
    let processes =
        fs::read_dir("/proc").unwrap().filter_map(|process| fs::read(process.ok()?.path().join("cmdline")).ok());
    assert_eq!(found(&secrets, &processes.flatten().collect::<Vec<_>>()), Vec::<&str>::new(), "in a command line");
    for (name, secret) in &secrets {
        let places = ["raft", "snapshots"].map(|dir| server.join(dir)).into_iter().filter(|dir| dir.exists());
        assert!(!places.into_iter().any(|dir| is_below(&dir, secret)), "{name} is in the Raft log");
    }
    assert!(is_below(&server.join("raft"), "nomad/jobs/keeper"), "the log can be searched");

    let template = "template {\ndestination = \"x\"\ndata = \"{{ nomadVar `nomad/jobs/keeper` }}\"\n}\nconfig {";
    let stranger = orch_tests::jobs::shell("stranger", 1, "exec sleep 100000", "").replace("config {", template);
    let stranger = cluster.write_job(&stranger);
    ok(&["job", "run", "-detach", stranger.to_str().unwrap()]);
    wait_for("another job is refused the variable, and told why", SOON, || {
        let why = ok(&["job", "why", "stranger"]);
        ensure!(why.lines().next().is_some_and(|line| line.contains("may not read nomad/jobs/keeper")), "{why}");
        Ok(())
    });
}
