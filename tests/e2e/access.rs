//! Access control in a cluster of real agents: every one of them asks for tokens.

use std::fs;

use anyhow::ensure;
use orch_tests::agent::Role;
use orch_tests::cli::{Output, output};
use orch_tests::{Agent, Cluster, address, wait_for};
use serde_json::Value;

use super::SOON;

const ACL: &str = "acl {\n  enabled   = true\n  token_ttl = \"1s\"\n}\n";

const ENCRYPT: &str = "encrypt = \"c2VjcmV0IG9mIHRoZSB0ZXN0cycgb3duIHNlcnZlcnM=\"";

const POLICY: &str = r#"
namespace "default" {
  policy       = "write"
  capabilities = ["alloc-node-exec"]
}
"#;

const JOB: &str = r#"
job "hello" {
  group "main" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hello; exec sleep 100000"]
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
"#;

/// Two servers and a client. One of the servers follows the other.
fn cluster() -> Cluster {
    let mut cluster = Cluster::empty();
    let ips = vec![address::claim(), address::claim()];
    for (ip, name) in ips.iter().zip(["s1", "s2"]) {
        let agent = cluster.agent(name, *ip, Role::Server { expect: 2, join: ips.clone() }, ENCRYPT);
        agent.configure(ACL);
        cluster.servers.push(agent);
    }
    cluster.servers.iter_mut().for_each(Agent::spawn);
    let client = cluster.next_client("");
    client.configure(ACL);
    cluster.clients.push(client);
    cluster.clients.iter_mut().for_each(Agent::spawn);
    cluster.servers.iter_mut().chain(&mut cluster.clients).for_each(Agent::wait_up);
    cluster
}

fn run(agent: &Agent, token: &str, args: &[&str]) -> Output {
    output(agent.cli().command(args).env("ORCH_TOKEN", token))
}

#[track_caller]
fn ok(agent: &Agent, token: &str, args: &[&str]) -> String {
    let output = run(agent, token, args);
    assert_eq!(output.status, Some(0), "{args:?}: {output:?}");
    output.stdout
}

/// Gives the key-encryption keys of a server to another, as an operator can.
fn copy_keys(from: &Agent, to: &Agent) {
    let [from, to] = [from, to].map(|agent| agent.data_dir().join("server/keystore"));
    fs::create_dir_all(&to).unwrap();
    for file in fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// The requests that `agent` answers without a token.
fn open_routes(agent: &Agent) -> Vec<String> {
    let api = agent.api();
    let description = api.get("/v1/openapi.json").unwrap();
    let mut open = Vec::new();
    for (path, operations) in description["paths"].as_object().unwrap() {
        // The last part of a path is often a name, and a UUID is one, too.
        let named = path
            .split('/')
            .map(|part| if part.starts_with('{') { "5f0c7a1e-9b3d-4c55-8f0a-2d7b1c6e4a90" } else { part });
        let uri = named.collect::<Vec<_>>().join("/");
        for method in operations.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            if api.send(&method, &uri, &Value::Null).unwrap().status != 403 {
                open.push(format!("{method} {path}"));
            }
        }
    }
    open
}

#[test]
fn every_agent_asks_for_tokens() {
    let cluster = cluster();
    let leader = cluster.wait_leader();
    let first = &cluster.servers[leader];
    let second = &cluster.servers[1 - leader];
    let client = &cluster.clients[0];
    let agents = [first, second, client];
    // Its secret is lost, as an operator's may be.
    wait_for("the cluster can store secrets", SOON, || {
        let first_token = run(first, "", &["acl", "bootstrap"]);
        ensure!(first_token.status == Some(0), "{first_token:?}");
        Ok(())
    });
    copy_keys(first, second);
    for agent in agents {
        let open = open_routes(agent);
        let is_harmless = |name: &String| {
            let open = ["/v1/status/", "/v1/regions", "/v1/metrics", "/v1/agent/health", "/v1/openapi.json"];
            let logins = ["/v1/acl/bootstrap", "/v1/acl/login", "/v1/acl/oidc/", "/v1/acl/token/onetime/exchange"];
            let public = ["/.well-known/", "GET /v1/acl/auth-methods", "GET /v1/orch/acl/permissions"];
            // A webhook has a secret of its own.
            [&open[..], &logins, &public, &["/webhook"]].concat().iter().any(|path| name.contains(path))
        };
        assert!(open.iter().all(is_harmless) && open.len() >= 7, "{}: {open:#?}", agent.name);
    }
    let refused = run(second, "", &["acl", "bootstrap"]);
    let index = refused.stderr.split("reset index: ").nth(1).and_then(|rest| rest.split(')').next());
    fs::write(second.data_dir().join("server/acl-bootstrap-reset"), index.expect(&refused.stderr)).unwrap();
    let manager: Value = serde_json::from_str(&ok(second, "", &["acl", "bootstrap", "-json"])).unwrap();
    let manager = manager["SecretID"].as_str().unwrap();

    // Only the leader can answer these. It gets the token of the request.
    for agent in agents {
        assert!(ok(agent, manager, &["operator", "brake", "status"]).contains("Tokens"));
        let unknown = run(agent, manager, &["operator", "raft", "remove-peer", "-peer-id", "no such & server"]);
        assert!(unknown.stderr.contains("id \"no such & server\" was not found"), "{unknown:?}");
        assert!(run(agent, "", &["operator", "brake", "status"]).stderr.contains("Permission denied"));
    }

    let policy = cluster.dir().join("deploy.hcl");
    fs::write(&policy, POLICY).unwrap();
    ok(first, manager, &["acl", "policy", "apply", "-description", "for CI", "deploy", policy.to_str().unwrap()]);
    let made =
        ok(client, manager, &["acl", "token", "create", "-name", "ci", "-policy", "deploy", "-ttl", "1h", "-json"]);
    let made: Value = serde_json::from_str(&made).unwrap();
    let accessor = made["AccessorID"].as_str().unwrap();
    let token = made["SecretID"].as_str().unwrap();
    assert!(ok(first, manager, &["acl", "token", "list"]).contains(accessor));

    let job = cluster.write_job(JOB);
    ok(client, token, &["job", "run", "-detach", job.to_str().unwrap()]);
    for agent in agents {
        wait_for(&format!("the log is readable through {}", agent.name), SOON, || {
            let logs = run(agent, token, &["alloc", "logs", "-job", "hello"]);
            ensure!(logs.stdout == "hello\n", "{logs:?}");
            Ok(())
        });
        assert_eq!(ok(agent, token, &["alloc", "exec", "-job", "hello", "echo", "in"]), "in\n");
        assert!(run(agent, token, &["node", "status"]).stderr.contains("Permission denied"));
        assert!(run(agent, "", &["job", "status"]).stderr.contains("Permission denied"));
    }
    // Nodes may have kept the logs of a job that the servers do not know, so that is no reason to say "not found".
    fs::write(&policy, r#"namespace "default" { policy = "read" }"#).unwrap();
    ok(first, manager, &["acl", "policy", "apply", "deploy", policy.to_str().unwrap()]);
    assert!(run(first, token, &["job", "logs", "collected"]).stderr.contains("Permission denied"));
    ok(first, manager, &["acl", "token", "delete", accessor]);
    for agent in agents {
        wait_for(&format!("{} has forgotten the token", agent.name), SOON, || {
            let logs = run(agent, token, &["alloc", "logs", "-job", "hello"]);
            ensure!(logs.stderr.contains("ACL token not found"), "{logs:?}");
            Ok(())
        });
    }
    let secrets = [manager, token];
    let logged = agents.iter().flat_map(|agent| secrets.iter().filter(|secret| agent.log().contains(**secret)));
    assert_eq!(logged.count(), 0, "a log contains a secret");
}
