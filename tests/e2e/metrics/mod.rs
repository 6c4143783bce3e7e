//! `docs/metrics.md`, written from `page.md` and the descriptions in the sources, and compared with a real agent.
//!
//! `UPDATE_GOLDEN=1` writes the file instead of comparing it.

mod exposed;
mod page;
mod sources;

use std::path::Path;
use std::{env, fs};

use anyhow::ensure;
use orch_tests::{Cluster, jobs, wait_for};

use super::SOON;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

#[test]
fn the_page_is_up_to_date() {
    let path = root().join("docs/metrics.md");
    let page = page::render(&sources::metrics(root()));
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|stored| stored == page);
    assert!(is_current, "docs/metrics.md is out of date: run this test with UPDATE_GOLDEN=1");
}

#[test]
fn an_agent_exposes_its_metrics_as_they_are_described() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    dev.api().register(&jobs::sleeper("sleep")).unwrap();
    let text = wait_for("the agent has measured its node and the task", SOON, || {
        let text = dev.api().get_text("/v1/metrics?format=prometheus")?;
        for name in ["nomad_client_host_uptime", "nomad_client_allocs_processes", "nomad_nomad_plan_apply"] {
            ensure!(text.contains(name), "{name} is missing");
        }
        Ok(text)
    });
    let differences = exposed::differences(&text, &sources::metrics(root()));
    assert!(differences.is_empty(), "{differences:#?}");
}
