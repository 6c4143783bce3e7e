//! Nodes that are away, far, and that nobody can visit.

mod absences;
mod clocks;
mod copies;
mod downloads;
mod heartbeats;
mod holds;
mod needs_root;
mod rollouts;
mod shutdowns;
mod upgrades;

use anyhow::ensure;
use orch_tests::{Api, processes, wait_for};

use super::SOON;

const KEEP: &str = "disconnect {\n lost_after = \"24h\"\n replace = false\n}\n";
const UPDATE: &str = "update {\n min_healthy_time = \"1s\"\n}\n";

/// A job whose task gets `version` in its environment. `group` and `task` are HCL for those blocks.
fn job(id: &str, kind: &str, version: u32, script: &str, group: &str, task: &str) -> String {
    format!(
        r#"
job "{id}" {{
  type = "{kind}"
  group "main" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
{group}
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
      env {{
        VERSION = "{version}"
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
{task}
    }}
  }}
}}
"#
    )
}

fn system_job(version: u32, group: &str, task: &str) -> String {
    job("app", "system", version, "exec sleep 3600", group, task)
}

fn pids(alloc: &str) -> Vec<i32> {
    processes::of_alloc(alloc).iter().map(|process| process.pid).collect()
}

#[track_caller]
fn wait_deployment(api: &Api, job: &str, version: u64, status: &str) -> serde_json::Value {
    wait_for(&format!("the deployment of version {version} is {status}"), SOON, || {
        let deployment = api.get(&format!("/v1/job/{job}/deployment"))?;
        ensure!(deployment["JobVersion"] == version && deployment["Status"] == status, "{deployment}");
        Ok(deployment)
    })
}

/// Waits until an allocation of the job has an event with this text. Returns its ID.
#[track_caller]
fn wait_event(api: &Api, job: &str, text: &str) -> String {
    wait_for(&format!("a task has the event {text:?}"), SOON, || {
        let allocs = api.get(&format!("/v1/job/{job}/allocations"))?;
        let found =
            allocs.as_array().into_iter().flatten().find(|alloc| alloc["TaskStates"].to_string().contains(text));
        found.map(|alloc| orch_tests::api::text(&alloc["ID"])).ok_or_else(|| anyhow::anyhow!("{allocs}"))
    })
}
