//! The queue: the cost of a completion and of a waiting job, the same beside Nomad, and 100,000 dispatches through a
//! lost leader. Arguments select among `cost`, `nomad` and `backlog`.

mod backlog;
mod beside_nomad;
mod cost;

use anyhow::Result;
use orch_tests::{Api, jobs, report};
use serde_json::{Value, json};

fn main() -> Result<()> {
    if report::is_selected("cost") {
        cost::measure()?;
    }
    if report::is_selected("nomad") {
        beside_nomad::measure()?;
    }
    if report::is_selected("backlog") {
        backlog::check()?;
    }
    Ok(())
}

/// The parameterized job `ci`, whose children need `cpu` MHz.
fn parent(namespace: &str, driver: &str, config: Value, cpu: u32) -> Value {
    let mut job = jobs::sleeper("ci");
    job["Namespace"] = json!(namespace);
    job["Type"] = json!("batch");
    job["ParameterizedJob"] = json!({});
    let task = &mut job["TaskGroups"][0]["Tasks"][0];
    task["Driver"] = json!(driver);
    task["Config"] = config;
    task["Resources"]["CPU"] = json!(cpu);
    job
}

/// A parent for simulated nodes, whose children run until the fleet completes them.
fn simulated_parent(namespace: &str) -> Value {
    parent(namespace, "mock_driver", json!({ "run_for": "10h" }), 100)
}

/// The number of the children of `ci` that are `Pending`, `Running` or `Dead`.
fn children(api: &Api, namespace: &str, status: &str) -> Result<u64> {
    let summary = api.get(&format!("/v1/job/ci/summary?namespace={namespace}"))?;
    Ok(summary["Children"][status].as_u64().unwrap_or(0))
}
