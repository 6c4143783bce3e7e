//! The Vault functions of templates in orch and in Nomad. Where the real Vault is not asked, its double stands in.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use orch_tests::cli::output;
use orch_tests::nomad::Nomad;
use orch_tests::{Api, Cluster, Role, address, wait_for};
use orch_vault::VaultDouble;
use serde::Deserialize;
use serde_json::{Value, json};

use super::nomad::template_answers;
use super::{Answers, assert_recorded, differences, peer, read_toml};
use crate::SOON;

/// `tests/compare/vault/cases.toml` explains the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cases {
    writes: BTreeMap<String, String>,
    templates: BTreeMap<String, String>,
}

/// The answers of an agent whose tasks use the Vault at `url`, which must be new.
fn answers(api: Api, url: &str) -> Answers {
    let cases: Cases = read_toml("vault/cases.toml");
    let keys = format!("http://{}/.well-known/jwks.json", api.address());
    let role =
        json!({"role_type": "jwt", "bound_audiences": ["vault.io"], "user_claim": "sub", "token_policies": ["all"]});
    let login = [
        ("auth/jwt-nomad/config", json!({"jwks_url": keys, "default_role": "any"})),
        ("auth/jwt-nomad/role/any", role),
    ];
    let login = login.map(|(path, body)| (path.to_owned(), body.to_string()));
    for (path, body) in login.into_iter().chain(cases.writes) {
        // A new cluster has no keys at first, and a new Vault is still setting up `secret/`.
        wait_for("Vault accepts a write", SOON, || write(url, &path, &body));
    }
    template_answers(api, &cases.templates, &json!({"ChangeMode": "noop"}))
}

fn write(url: &str, path: &str, body: &str) -> Result<()> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-H", "X-Vault-Token: root", "-w", "\n%{http_code}", "-d", body]);
    let response = output(curl.arg(format!("{url}/v1/{path}"))).stdout;
    ensure!(response.lines().last().is_some_and(|status| status.starts_with('2')), "{path}: {response}");
    Ok(())
}

/// The real Vault, with the engines that the double has.
struct Vault {
    process: Child,
    url: String,
}

impl Vault {
    fn start(program: &Path, home: &Path, ip: Ipv4Addr) -> Self {
        let mut command = Command::new(program);
        command.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root", "-log-level=error"]);
        command.arg(format!("-dev-listen-address={ip}:8200")).env_clear().env("HOME", home);
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
        let vault = Self { process, url: format!("http://{ip}:8200") };
        let policy = r#"path "*" { capabilities = ["create", "read", "update", "list"] }"#;
        let setup: [(&str, Value); 6] = [
            ("sys/policies/acl/all", json!({"policy": policy})),
            ("sys/auth/jwt-nomad", json!({"type": "jwt"})),
            ("sys/mounts/kv", json!({"type": "kv"})),
            ("sys/mounts/pki", json!({"type": "pki"})),
            ("pki/root/generate/internal", json!({"common_name": "ca.test", "key_type": "ec", "ttl": "700h"})),
            ("pki/roles/web", json!({"allow_any_name": true, "require_cn": false, "key_type": "ec", "ttl": "1h"})),
        ];
        for (path, body) in setup {
            wait_for("Vault is set up", SOON, || write(&vault.url, path, &body.to_string()));
        }
        vault
    }
}

impl Drop for Vault {
    fn drop(&mut self) {
        // Fails if it has exited already.
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

fn answers_of_orch(url: &str) -> Answers {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    agent.configure(&format!("vault {{\n enabled = true\n address = {url:?}\n}}\n"));
    agent.start();
    agent.api().wait_nodes(1, SOON);
    answers(agent.api().with_timeout(SOON), url)
}

#[test]
fn secrets_of_vault_are_rendered_as_nomad_renders_them() {
    if let Some(program) = peer("vault") {
        let cluster = Cluster::empty();
        let [first, second] = [(); 2].map(|()| Vault::start(&program, cluster.dir(), address::claim()));
        let identity = "default_identity {\n aud = [\"vault.io\"]\n ttl = \"1h\"\n}";
        let config = format!("vault {{\n enabled = true\n address = {:?}\n {identity}\n}}\n", first.url);
        let nomad = Nomad::dev(&cluster, &config).unwrap();
        assert_recorded("vault/answers.txt", &answers(nomad.api(), &first.url));
        differences::assert_only_listed("vault", answers_of_orch(&second.url));
    }
    let double = VaultDouble::start(IpAddr::V4(address::claim())).unwrap();
    differences::assert_only_listed("vault", answers_of_orch(&double.url()));
}
