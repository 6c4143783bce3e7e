//! Jobs with one group in the mesh and one service.

use std::sync::LazyLock;

use anyhow::{Context as _, ensure};
use orch_tests::api::Alloc;
use orch_tests::{Output, tools, wait_for};
use serde_json::Value;

use super::member::Member;
use crate::SOON;
use crate::needs_root::site::Site;

pub(super) const HTTP: &str = "orch_protocol = \"http\"";
pub(super) static PYTHON: LazyLock<String> = LazyLock::new(tools::python);

#[derive(Clone, Default)]
pub(super) struct Job {
    pub(super) id: &'static str,
    pub(super) namespace: &'static str,
    /// A regular expression for the names of its nodes.
    pub(super) nodes: &'static str,
    pub(super) count: usize,
    pub(super) mode: &'static str,
    /// The name and the port of its service.
    pub(super) name: &'static str,
    pub(super) port: &'static str,
    /// HCL for the blocks with these names.
    pub(super) network: &'static str,
    pub(super) service: String,
    pub(super) group: String,
    pub(super) task: String,
}

/// HCL for a task that runs `script`.
pub(super) fn shell_task(script: &str) -> String {
    format!("driver = \"raw_exec\"\nconfig {{\ncommand = \"/bin/sh\"\nargs = [\"-c\", {script:?}]\n}}")
}

impl Job {
    /// Its task only waits. The test calls from its network.
    pub(super) fn caller(id: &'static str, nodes: &'static str) -> Self {
        let task = shell_task("exec sleep 3600");
        Self { id, namespace: "default", nodes, count: 1, mode: "mesh", name: id, task, ..Self::default() }
    }

    /// Its task is `callee.py`.
    pub(super) fn callee(id: &'static str, nodes: &'static str) -> Self {
        Self { port: "80", ..Self::caller(id, nodes).version("first") }
    }

    /// A callee with an instance on each of two nodes.
    pub(super) fn pair(id: &'static str) -> Self {
        Self { count: 2, ..Self::callee(id, "c2|c3").group(orch_tests::jobs::DISTINCT_HOSTS) }
    }

    pub(super) fn version(self, version: &str) -> Self {
        let program = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/needs_root/mesh/callee.py");
        Self { task: shell_task(&format!("exec {} {program} {version}", *PYTHON)), ..self }
    }

    pub(super) fn group(self, hcl: &str) -> Self {
        Self { group: format!("{}\n{hcl}", self.group), ..self }
    }

    pub(super) fn service(self, hcl: &str) -> Self {
        Self { service: format!("{}\n{hcl}", self.service), ..self }
    }

    pub(super) fn meta(self, entries: &[&str]) -> Self {
        self.service(&format!("meta {{\n{}\n}}", entries.join("\n")))
    }

    /// Adds a route for the host with the job's ID, and optionally the URL of a `forwardauth`.
    pub(super) fn routed(self, guard: Option<&str>) -> Self {
        let id = self.id;
        let mut tags = vec!["traefik.enable=true".to_owned(), format!("traefik.http.routers.{id}.rule=Host(`{id}`)")];
        if let Some(url) = guard {
            tags.push(format!("traefik.http.routers.{id}.middlewares={id}"));
            tags.push(format!("traefik.http.middlewares.{id}.forwardauth.address={url}"));
        }
        self.service(&format!("tags = {tags:?}"))
    }

    pub(super) fn try_submit(&self, site: &Site) -> Output {
        let Self { id, namespace, nodes, count, mode, name, port, network, service, group, task } = self;
        let file = site.cluster.write_job(&format!(
            r#"
job "{id}" {{
  namespace = "{namespace}"
  group "main" {{
    count = {count}
    constraint {{
      attribute = "${{node.unique.name}}"
      regexp    = "{nodes}"
    }}
    network {{
      mode = "{mode}"
      {network}
    }}
    service {{
      name = "{name}"
      port = "{port}"
      {service}
    }}
    {group}
    task "main" {{
      {task}
      resources {{ memory = 200 }}
    }}
  }}
}}"#
        ));
        site.cluster.cli().run(["job", "run", "-detach", file.to_str().unwrap()])
    }

    /// Returns all output of `job run`.
    #[track_caller]
    pub(super) fn submit(&self, site: &Site) -> String {
        let output = self.try_submit(site);
        assert_eq!(output.status, Some(0), "{output:?}");
        output.stdout + &output.stderr
    }

    /// Submits the job, and returns its first instance when all are ready.
    #[track_caller]
    pub(super) fn run(&self, site: &Site) -> Member {
        self.submit(site);
        self.wait_ready(site).remove(0)
    }

    /// The instances, by their index.
    #[track_caller]
    pub(super) fn wait_ready(&self, site: &Site) -> Vec<Member> {
        wait_for(&format!("{} is ready", self.id), SOON, || {
            let instances = self.list(site, &format!("service/{}", self.name))?;
            let stubs = self.list(site, &format!("job/{}/allocations", self.id))?;
            let is_ready = |id: &str| instances.iter().any(|one| one["AllocID"] == id && one["Status"] == "passing");
            let mut allocs: Vec<_> =
                stubs.iter().map(Alloc::of).filter(|one| one.runs() && is_ready(&one.id)).collect();
            ensure!(allocs.len() == self.count, "{} {}", Value::from(instances), Value::from(stubs));
            allocs.sort_by(|a, b| a.name.cmp(&b.name));
            allocs.into_iter().map(|alloc| Member::of(site, alloc)).collect()
        })
    }

    #[track_caller]
    pub(super) fn wait_deployment(&self, site: &Site, version: u32, status: &str) -> Value {
        wait_for(&format!("the deployment of version {version} is {status}"), SOON, || {
            let all = self.list(site, &format!("job/{}/deployments", self.id))?;
            let found = all.iter().find(|one| one["JobVersion"] == version && one["Status"] == status).cloned();
            found.context(Value::from(all))
        })
    }

    fn list(&self, site: &Site, path: &str) -> anyhow::Result<Vec<Value>> {
        Ok(serde_json::from_value(site.cluster.api().get(&format!("/v1/{path}?namespace={}", self.namespace))?)?)
    }
}
