//! Templates in orch and in Nomad. Each gets the same variables, services and jobs through its API.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use orch_tests::api::{Api, HTTP_PORT, text};
use orch_tests::{Cluster, address, jobs, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answers, assert_recorded, differences, peer, read_answers, read_toml};
use crate::SOON;

const PEER: &str = "Nomad";
const ANSWERS: &str = "nomad/answers.txt";

/// `tests/compare/nomad/cases.toml` explains the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cases {
    variables: BTreeMap<String, BTreeMap<String, String>>,
    /// By the label of their port.
    services: BTreeMap<String, Service>,
    templates: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Service {
    name: String,
    port: u16,
    tags: Vec<String>,
}

impl Cases {
    fn answers(&self, api: Api) -> Answers {
        self.create_data(api);
        let together: Vec<Vec<&str>> = self.templates.values().map(|case| case.lines().collect()).collect();
        let mut outputs = render(api, "together", &together);
        let failed = together.iter().flatten().filter(|template| !outputs.contains_key(*template));
        let alone: Vec<_> = failed.map(|template| vec![*template]).collect();
        outputs.extend(render(api, "alone", &alone));
        let answer = |template| {
            let output = outputs.get(template).map_or_else(|| "fails".to_owned(), |output| json!(output).to_string());
            format!("? {template}\n{output}\n")
        };
        self.templates.iter().map(|(name, case)| (name.clone(), case.lines().map(answer).collect())).collect()
    }

    fn create_data(&self, api: Api) {
        for (path, items) in &self.variables {
            // A new cluster has no key for them at first.
            wait_for("a variable is written", SOON, || api.put(&format!("/v1/var/{path}"), &json!({"Items": items})));
        }
        let mut job = jobs::sleeper("backend");
        let ports = self.services.iter().map(|(label, service)| json!({"Label": label, "Value": service.port}));
        let services = self.services.iter().map(|(label, Service { name, tags, .. })| {
            json!({"Name": name, "Provider": "nomad", "Address": "10.0.0.1", "PortLabel": label, "Tags": tags})
        });
        let group = &mut job["TaskGroups"][0];
        group["Networks"] = json!([{"ReservedPorts": ports.collect::<Value>()}]);
        group["Services"] = services.collect();
        api.register(&job).unwrap();
        for Service { name, port, .. } in self.services.values() {
            wait_for(&format!("{name} is registered"), SOON, || {
                let found = api.get(&format!("/v1/service/{name}"))?;
                ensure!(found.as_array().into_iter().flatten().any(|instance| instance["Port"] == *port), "{found}");
                Ok(())
            });
        }
    }
}

/// Renders each list of templates in one task. Returns the outputs by template, except those of failed tasks.
fn render<'a>(api: Api, job_id: &str, tasks: &[Vec<&'a str>]) -> BTreeMap<&'a str, String> {
    let groups: Value = tasks.iter().enumerate().map(|(position, templates)| group(position, templates)).collect();
    api.register(&json!({"ID": job_id, "Name": "cases", "Type": "batch", "TaskGroups": groups})).unwrap();
    let allocs = wait_for("all tasks have ended", SOON, || {
        let allocs = api.get(&format!("/v1/job/{job_id}/allocations"))?.as_array().cloned().unwrap_or_default();
        ensure!(allocs.len() == tasks.len(), "{} of {} are placed", allocs.len(), tasks.len());
        for alloc in &allocs {
            ensure!(alloc["ClientStatus"] == "complete" || alloc["ClientStatus"] == "failed", "{alloc}");
        }
        Ok(allocs)
    });
    let mut outputs = BTreeMap::new();
    for alloc in allocs {
        if alloc["ClientStatus"] == "failed" {
            assert!(alloc["TaskStates"].to_string().contains("Template failed"), "{alloc}");
            continue;
        }
        let templates = &tasks[text(&alloc["TaskGroup"]).parse::<usize>().unwrap()];
        for (position, template) in templates.iter().enumerate() {
            let path = format!("/v1/client/fs/cat/{}?path=main/local/{position}", text(&alloc["ID"]));
            outputs.insert(*template, api.get_text(&path).unwrap());
        }
    }
    outputs
}

fn group(name: usize, templates: &[&str]) -> Value {
    let template =
        |(position, text)| json!({"DestPath": format!("local/{position}"), "EmbeddedTmpl": text, "ChangeMode": "noop"});
    json!({
        "Name": name.to_string(),
        "EphemeralDisk": {"SizeMB": 10},
        "RestartPolicy": {"Attempts": 0, "Mode": "fail"},
        "ReschedulePolicy": {"Attempts": 0, "Unlimited": false},
        "Tasks": [{
            "Name": "main", "Driver": "raw_exec",
            "Config": {"command": "/bin/true"},
            "Env": {"GREETING": "hello", "EMPTY": ""},
            "Resources": {"CPU": 1, "MemoryMB": 10},
            "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1, "Disabled": true},
            "Templates": templates.iter().enumerate().map(template).collect::<Value>(),
        }],
    })
}

struct Nomad(Child);

impl Nomad {
    /// Starts a development agent that connects to nothing but its own address.
    fn start(program: &Path, directory: &Path, ip: Ipv4Addr) -> Self {
        let config = format!(
            r#"
bind_addr            = "{ip}"
data_dir             = "{}"
disable_update_check = true
ports {{ http = {HTTP_PORT} }}
advertise {{
  http = "{ip}"
  rpc  = "{ip}"
  serf = "{ip}"
}}
consul {{
  address          = "{ip}:8500"
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}}
client {{
  cpu_total_compute       = 8000
  gc_max_allocs           = 1000
  gc_disk_usage_threshold = 100
  options = {{
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }}
}}
"#,
            directory.join("nomad").display()
        );
        let path = directory.join("nomad.hcl");
        fs::write(&path, config).unwrap();
        let mut command = Command::new(program);
        command.args(["agent", "-dev", "-log-level=error", "-config"]).arg(path);
        Self(command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").stdin(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Nomad {
    fn drop(&mut self) {
        // Unlike a kill, this lets it stop its tasks and unmount their directories.
        drop(Command::new("kill").args(["-INT", &self.0.id().to_string()]).status());
        drop(self.0.wait());
    }
}

#[test]
fn templates_are_rendered_as_nomad_renders_them() {
    let (cluster, cases) = (Cluster::empty(), read_toml::<Cases>("nomad/cases.toml"));
    if let Some(program) = peer("nomad") {
        let ip = address::claim();
        let _running = Nomad::start(&program, cluster.dir(), ip);
        Api::new(ip).wait_nodes(1, SOON);
        assert_recorded(ANSWERS, &cases.answers(Api::new(ip).with_timeout(SOON)));
    }
    let agent = cluster.dev();
    differences::assert_only_listed(PEER, read_answers(ANSWERS), cases.answers(agent.api().with_timeout(SOON)));
}
