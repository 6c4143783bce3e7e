//! The template functions for services and keys: orch answers from its catalogue and variables, Nomad from Consul.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use orch_tests::api::Api;
use orch_tests::cli::output;
use orch_tests::nomad::Nomad;
use orch_tests::{Cluster, Role, address, jobs, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};

use super::nomad::template_answers;
use super::{assert_recorded, differences, peer, read_answers, read_toml};
use crate::SOON;

/// `tests/compare/consul/cases.toml` explains the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cases {
    /// By the label of their port.
    services: BTreeMap<String, Service>,
    keys: BTreeMap<String, String>,
    templates: BTreeMap<String, String>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Service {
    name: String,
    port: u16,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    weight: Option<u16>,
    check: Option<CheckStatus>,
}

/// The discriminant is the exit code of a script.
#[derive(Deserialize, Clone, Copy)]
#[serde(rename_all = "lowercase")]
enum CheckStatus {
    Passing = 0,
    Warning = 1,
    Critical = 2,
}

impl CheckStatus {
    /// Of a new instance in Consul, and in orch.
    const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Passing => ("passing", "passing"),
            Self::Warning => ("warning", "warning"),
            Self::Critical => ("critical", "starting"),
        }
    }
}

impl Service {
    /// The fields that a job and Consul's API have in common.
    fn json(&self) -> Value {
        let weights = self.weight.map(|weight| json!({"Passing": weight, "Warning": 1}));
        json!({"Name": self.name, "Address": "10.0.0.1", "Tags": self.tags, "Meta": self.meta, "Weights": weights})
    }
}

struct Consul {
    process: Child,
    ip: IpAddr,
}

impl Consul {
    fn start(program: &Path, ip: IpAddr) -> Self {
        let mut command = Command::new(program);
        command.args(["agent", "-dev", "-node=c1", "-log-level=err", "-hcl=disable_update_check = true"]);
        command.args([format!("-bind={ip}"), format!("-client={ip}")]).env_clear();
        Self { process: command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap(), ip }
    }

    fn request(&self, path: &str, flags: &[&str]) -> anyhow::Result<String> {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "-w", "\n%{http_code}"]).args(flags);
        let response = output(curl.arg(format!("http://{}:8500/v1/{path}", self.ip))).stdout;
        ensure!(response.lines().last() == Some("200"), "{path}: {response}");
        Ok(response)
    }

    fn put_key(&self, key: &str, value: &str) {
        let escaped: String = key.bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.request(&format!("kv/{escaped}"), &["-X", "PUT", "--data-binary", value]).unwrap();
    }

    /// Through the API of Consul instead of a job, so that the case depends only on what templates read.
    fn register(&self, label: &str, service: &Service) {
        let mut body = service.json();
        (body["ID"], body["Port"]) = (json!(label), json!(service.port));
        body["Check"] =
            json!(service.check.map(|check| json!({"Name": "ready", "TTL": "1h", "Status": check.names().0})));
        wait_for("Consul accepts a service", SOON, || {
            self.request("agent/service/register", &["-X", "PUT", "-d", &body.to_string()])
        });
        wait_for("the service is in Consul's catalogue", SOON, || {
            let found = self.request(&format!("health/service/{}", service.name), &[])?;
            ensure!(found.contains(&service.port.to_string()) && found.contains("serfHealth"), "{found}");
            Ok(())
        });
    }
}

impl Drop for Consul {
    fn drop(&mut self) {
        // Fails if it has exited already.
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

fn register_by_job(api: Api, services: &BTreeMap<String, Service>) {
    let block = |(label, service): (&String, &Service)| {
        let check = |status: CheckStatus| {
            json!({
                "Name": "ready", "Type": "script", "Command": "/bin/sh", "Args": ["-c", format!("exit {}", status as u8)],
                "Interval": 1_000_000_000_u64, "Timeout": 60_000_000_000_u64,
            })
        };
        let mut block = service.json();
        (block["PortLabel"], block["Checks"]) = (json!(label), service.check.map(check).into_iter().collect());
        block
    };
    let ports = services.iter().map(|(label, service)| json!({"Label": label, "Value": service.port}));
    let mut job = jobs::sleeper("backend");
    job["TaskGroups"][0]["Networks"] = json!([{"ReservedPorts": ports.collect::<Value>()}]);
    job["TaskGroups"][0]["Tasks"][0]["Services"] = services.iter().map(block).collect();
    api.register(&job).unwrap();
    for Service { name, port, check, .. } in services.values() {
        let status = check.unwrap_or(CheckStatus::Passing).names().1;
        wait_for(&format!("{name} is {status}"), SOON, || {
            let found = api.get(&format!("/v1/service/{name}"))?;
            let is_it = |instance: &Value| instance["Port"] == *port && instance["Status"] == status;
            ensure!(found.as_array().into_iter().flatten().any(is_it), "{found}");
            Ok(())
        });
    }
}

/// Asserts that orch renders the keys of the real Consul as Nomad does.
fn compare_keys_of(consul: &Consul, cluster: &Cluster, cases: &Cases) {
    let mut agent = cluster.agent("with-consul", address::claim(), Role::Dev, "");
    agent.configure(&format!("consul {{ address = \"{}:8500\" }}", consul.ip));
    agent.start();
    agent.api().wait_nodes(1, SOON);
    let templates = [("keys".to_owned(), cases.templates["keys"].clone())].into();
    let answers = template_answers(agent.api().with_timeout(SOON), &templates, &Value::Null);
    assert_eq!(answers["keys"], read_answers("consul/answers.txt")["keys"]);
}

#[test]
fn services_and_keys_in_templates_are_rendered_as_nomad_renders_those_of_consul() {
    let cluster = Cluster::empty();
    let cases = read_toml::<Cases>("consul/cases.toml");
    if let (Some(program), Some(nomad)) = (peer("consul"), Nomad::dev(&cluster, "")) {
        let consul = Consul::start(&program, nomad.api().address().ip());
        cases.services.iter().for_each(|(label, service)| consul.register(label, service));
        cases.keys.iter().for_each(|(key, value)| consul.put_key(key, value));
        assert_recorded("consul/answers.txt", &template_answers(nomad.api(), &cases.templates, &Value::Null));
        compare_keys_of(&consul, &cluster, &cases);
    }
    let agent = cluster.dev();
    let api = agent.api().with_timeout(SOON);
    register_by_job(api, &cases.services);
    cases.keys.iter().for_each(|(key, value)| drop(agent.cli().ok(["kv", "put", key, value])));
    differences::assert_only_listed("consul", template_answers(api, &cases.templates, &Value::Null));
}
