//! Templates in orch and in Nomad. Each gets the same variables, services and jobs through its API.

use std::collections::BTreeMap;

use anyhow::ensure;
use orch_tests::api::{Api, text};
use orch_tests::nomad::Nomad;
use orch_tests::{Cluster, jobs, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answers, assert_recorded, differences, read_toml};
use crate::SOON;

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
        template_answers(api, &self.templates, &Value::Null)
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

/// Renders the cases, one template a line, in tasks with this `vault` block.
pub(super) fn template_answers(api: Api, cases: &BTreeMap<String, String>, vault: &Value) -> Answers {
    let together: Vec<Vec<&str>> = cases.values().map(|case| case.lines().collect()).collect();
    let mut outputs = render(api, "together", &together, vault);
    let failed = together.iter().flatten().filter(|template| !outputs.contains_key(*template));
    let alone: Vec<_> = failed.map(|template| vec![*template]).collect();
    if !alone.is_empty() {
        outputs.extend(render(api, "alone", &alone, vault));
    }
    let answer = |template| {
        let output = outputs.get(template).map_or_else(|| "fails".to_owned(), |output| json!(output).to_string());
        format!("? {template}\n{output}\n")
    };
    cases.iter().map(|(name, case)| (name.clone(), case.lines().map(answer).collect())).collect()
}

/// Renders each list of templates in one task. Returns the outputs by template, except those that were not rendered.
fn render<'a>(api: Api, job_id: &str, tasks: &[Vec<&'a str>], vault: &Value) -> BTreeMap<&'a str, String> {
    let groups: Value =
        tasks.iter().enumerate().map(|(position, templates)| group(position, templates, vault)).collect();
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
            let file = api.send("GET", &path, &Value::Null).unwrap();
            if file.status == 200 {
                outputs.insert(*template, file.text());
            } else {
                // On rare occasions, Nomad reports a task as complete although a template has failed.
                assert!(file.text().contains("no such file or directory"), "{path}: {}", file.text());
            }
        }
    }
    outputs
}

fn group(name: usize, templates: &[&str], vault: &Value) -> Value {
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
            "Vault": vault,
            "Env": {"GREETING": "hello", "EMPTY": ""},
            "Resources": {"CPU": 1, "MemoryMB": 10},
            "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1, "Disabled": true},
            "Templates": templates.iter().enumerate().map(template).collect::<Value>(),
        }],
    })
}

#[test]
fn templates_are_rendered_as_nomad_renders_them() {
    let cluster = Cluster::empty();
    let cases = read_toml::<Cases>("nomad/cases.toml");
    if let Some(nomad) = Nomad::dev(&cluster, "") {
        assert_recorded("nomad/answers.txt", &cases.answers(nomad.api()));
    }
    let agent = cluster.dev();
    differences::assert_only_listed("nomad", cases.answers(agent.api().with_timeout(SOON)));
}
