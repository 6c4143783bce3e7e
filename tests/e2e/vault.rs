//! Secrets of Vault: logins with identities, tokens, templates, and outages.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use orch_tests::cli::output;
use orch_tests::{Agent, Cluster, Role, address, wait_for};
use orch_vault::VaultDouble;
use serde_json::{Value, json};

use super::SOON;

/// `NAME` stands for the job.
const JOB: &str = r#"
job "NAME" {
  group "app" {
    task "app" {
      driver = "raw_exec"
      vault {
        role = "short"
      }
      template {
        destination = "secrets/app.env"
        env         = true
        splay       = "0s"
        data        = "PASSWORD={{ with secret \"secret/data/default/NAME/db\" }}{{ .Data.data.password }}{{ end }}"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "test $VAULT_TOKEN = $(cat secrets/vault_token) && echo got $PASSWORD $OTHER; exec sleep 1000000"]
      }
      secret "shared" {
        provider = "vault"
        path     = "secret/default/NAME/api"
      }
      env {
        OTHER = "${secret.shared.key}"
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

/// A Vault whose root token is `root`.
trait TestVault {
    fn url(&self) -> String;

    /// Lets it answer nothing, or answer again.
    fn pause(&self, is_paused: bool);
}

impl TestVault for VaultDouble {
    fn url(&self) -> String {
        self.url()
    }

    fn pause(&self, is_paused: bool) {
        self.seal(is_paused);
    }
}

/// Sends a request with a token. Returns the status and the response.
fn ask(vault: &dyn TestVault, token: &str, method: &str, path: &str, body: &Value) -> (String, Value) {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-X", method, "-H", &format!("X-Vault-Token: {token}"), "-w", "\n%{http_code}"]);
    curl.args(["-d", &body.to_string(), &format!("{}/v1/{path}", vault.url())]);
    let output = output(&mut curl);
    let (body, status) = output.stdout.rsplit_once('\n').unwrap_or_else(|| panic!("{output:?}"));
    (status.to_owned(), serde_json::from_str(body).unwrap_or_default())
}

#[track_caller]
fn write(vault: &dyn TestVault, path: &str, body: &Value) {
    let (status, response) = ask(vault, "root", "POST", path, body);
    assert!(status.starts_with('2'), "{path}: {status} {response}");
}

fn put_secret(vault: &dyn TestVault, path: &str, data: &Value) {
    write(vault, &format!("secret/data/default/{path}"), &json!({ "data": data }));
}

/// An agent whose tasks can use the Vault.
fn agent(cluster: &Cluster, vault: &dyn TestVault) -> Agent {
    let client = "  template {\n    vault_default_lease_duration = \"1s\"\n  }\n";
    let mut agent = cluster.agent("both", address::claim(), Role::Both, client);
    agent.configure(&format!("vault {{\n  enabled = true\n  address = {:?}\n}}\n", vault.url()));
    agent.start();
    agent.api().wait_nodes(1, SOON);
    agent
}

fn run(agent: &Agent, cluster: &Cluster, name: &str) {
    run_spec(agent, cluster, name, JOB);
}

fn run_spec(agent: &Agent, cluster: &Cluster, name: &str, spec: &str) {
    let file = cluster.dir().join(format!("{name}.hcl"));
    std::fs::write(&file, spec.replace("NAME", name)).unwrap();
    agent.cli().ok(["job", "run", "-detach", file.to_str().unwrap()]);
}

fn wait_output(agent: &Agent, job: &str, expected: &str) {
    wait_for(&format!("the task prints {expected:?}"), SOON, || {
        let api = agent.api();
        let alloc = api.allocs(job)?.first().context("no allocation")?.id.clone();
        let output = api.stdout(&alloc, "app")?;
        ensure!(output == expected, "{output:?}");
        Ok(())
    });
}

fn wait_event(agent: &Agent, job: &str, expected: &str) {
    wait_for(&format!("the task has the event {expected:?}"), SOON, || {
        let allocs = agent.api().get(&format!("/v1/job/{job}/allocations"))?;
        ensure!(allocs.to_string().contains(expected), "{allocs}");
        Ok(())
    });
}

/// Waits until the time that is left to the token has grown.
fn wait_renewal(vault: &dyn TestVault, token: &str) {
    let mut least = u64::MAX;
    wait_for("the token is renewed", SOON, || {
        let (status, response) = ask(vault, token, "GET", "auth/token/lookup-self", &Value::Null);
        let left = response["data"]["ttl"].as_u64().with_context(|| format!("{status} {response}"))?;
        least = least.min(left);
        ensure!(left > least, "{left} s are left");
        Ok(())
    });
}

/// The file with the task's token.
fn token_file(agent: &Agent, job: &str) -> Result<PathBuf> {
    let alloc = agent.api().allocs(job)?.first().context("no allocation")?.id.clone();
    Ok(agent.data_dir().join("alloc").join(alloc).join("app/secrets/vault_token"))
}

fn secrets_follow_vault(vault: &dyn TestVault) {
    let cluster = Cluster::empty();
    let mut agent = agent(&cluster, vault);
    let setup = |args: &[&str]| {
        let mut command = agent.cli().command([&["setup", "vault"], args].concat());
        output(command.env("VAULT_ADDR", vault.url()).env("VAULT_TOKEN", "root"))
    };
    assert_eq!(setup(&["-check"]).status, Some(1));
    assert_eq!(setup(&["-y"]).status, Some(0));
    assert_eq!(setup(&["-check"]).status, Some(0));
    let role = ask(vault, "root", "GET", "auth/jwt-nomad/role/nomad-workloads", &Value::Null).1["data"].clone();
    let claims = &role["claim_mappings"];
    write(
        vault,
        "auth/jwt-nomad/role/short",
        &json!({
            "role_type": "jwt", "bound_audiences": ["vault.io"], "user_claim": "sub", "claim_mappings": claims,
            "token_policies": ["nomad-workloads"], "token_period": 12,
        }),
    );

    put_secret(vault, "web/api", &json!({ "key": "k" }));
    run(&agent, &cluster, "web");
    wait_event(&agent, "web", "Missing: vault.read(secret/data/default/web/db)");
    put_secret(vault, "web/db", &json!({ "password": "one" }));
    wait_output(&agent, "web", "got one k\n");
    put_secret(vault, "web/db", &json!({ "password": "two" }));
    wait_output(&agent, "web", "got one k\ngot two k\n");

    // Another agent goes on with the same token. Right after a renewal, the token has a whole period for the restart.
    let file = token_file(&agent, "web").unwrap();
    let token = std::fs::read_to_string(&file).unwrap();
    wait_renewal(vault, &token);
    agent.kill();
    agent.start();
    wait_renewal(vault, &token);
    put_secret(vault, "web/db", &json!({ "password": "three" }));
    wait_output(&agent, "web", "got one k\ngot two k\ngot three k\n");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), token);
    ask(vault, &token, "POST", "auth/token/revoke-self", &json!({}));
    wait_event(&agent, "web", "Vault: new token acquired");

    // The token of the usual role lasts for half an hour. If Vault knows it no longer, the task gets another at once.
    put_secret(vault, "steady/api", &json!({ "key": "k" }));
    put_secret(vault, "steady/db", &json!({ "password": "p" }));
    run_spec(&agent, &cluster, "steady", &JOB.replace("role = \"short\"", ""));
    wait_output(&agent, "steady", "got p k\n");
    let token = std::fs::read_to_string(token_file(&agent, "steady").unwrap()).unwrap();
    ask(vault, &token, "POST", "auth/token/revoke-self", &json!({}));
    wait_event(&agent, "steady", "Vault: new token acquired");

    // A task that starts during an outage waits for its end.
    vault.pause(true);
    run(&agent, &cluster, "later");
    wait_event(&agent, "later", "Waiting for Vault");
    vault.pause(false);
    put_secret(vault, "later/api", &json!({ "key": "k" }));
    put_secret(vault, "later/db", &json!({ "password": "four" }));
    wait_output(&agent, "later", "got four k\n");

    let token = std::fs::read_to_string(token_file(&agent, "later").unwrap()).unwrap();
    let check = || ask(vault, &token, "GET", "auth/token/lookup-self", &Value::Null).0;
    assert_eq!(check(), "200");
    agent.cli().ok(["job", "stop", "-detach", "later"]);
    wait_for("the token is revoked", SOON, || {
        let status = check();
        ensure!(status == "403", "{status}");
        Ok(())
    });

    ask(vault, "root", "DELETE", "auth/jwt-nomad/role/short", &Value::Null);
    run(&agent, &cluster, "denied");
    wait_event(&agent, "denied", "has refused the login with the role \\\"short\\\"");
}

#[test]
fn tasks_follow_the_secrets_of_a_double_of_vault() {
    secrets_follow_vault(&VaultDouble::start(IpAddr::V4(address::claim())).unwrap());
}

/// `make test-kms` installs OpenBao and runs this.
mod needs_openbao {
    use std::process::{Child, Stdio};

    use nix::sys::signal::Signal;
    use orch_tests::processes;

    use super::*;

    struct OpenBao {
        process: Child,
        ip: IpAddr,
    }

    impl TestVault for OpenBao {
        fn url(&self) -> String {
            format!("http://{}:8200", self.ip)
        }

        fn pause(&self, is_paused: bool) {
            let signal = if is_paused { Signal::SIGSTOP } else { Signal::SIGCONT };
            processes::signal(i32::try_from(self.process.id()).unwrap(), signal);
        }
    }

    impl Drop for OpenBao {
        fn drop(&mut self) {
            drop(self.process.kill());
            drop(self.process.wait());
        }
    }

    #[test]
    fn tasks_follow_the_secrets_of_openbao() {
        let ip = IpAddr::V4(address::claim());
        let mut bao = Command::new("bao");
        bao.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root"]);
        bao.arg(format!("-dev-listen-address={ip}:8200")).env("HOME", std::env::temp_dir());
        let process = bao.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let vault = OpenBao { process, ip };
        wait_for("OpenBao is ready", SOON, || {
            let (status, response) = ask(&vault, "root", "GET", "sys/mounts", &Value::Null);
            ensure!(status == "200" && response.to_string().contains("secret/"), "{status} {response}");
            Ok(())
        });
        secrets_follow_vault(&vault);
    }
}
