//! The mesh, between machines.

mod calls;
mod conditions;
mod intentions;
mod jobs;
mod member;
mod names;
mod nat;
mod needs_docker;
mod outages;
mod ports;
mod probe;
mod requests;
mod scaling;
mod sidecars;
mod sockets;
mod standalone;
mod tenants;

use anyhow::Result;
use orch_tests::lan::shell;
use orch_tests::{Agent, http};
use serde_json::Value;

use super::site::{CURL, Site};

const PROMETHEUS: &str = "telemetry { prometheus_metrics = true }\n";
const INGRESS: &str = "ingress {\n entrypoint \"web\" { address = \"0.0.0.0:8081\" }\n}\n";

/// The nodes `c2` and `c3`. `hcl` configures the second.
fn two_nodes(hcl: &str) -> Site {
    let mut site = Site::start();
    site.add_client("");
    site.add_client(hcl);
    site
}

/// Runs cases beside each other. Each has jobs of its own.
fn run_cases(site: &Site, cases: &[fn(&Site)]) {
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(|| case(site));
        }
    });
}

/// Runs a command that must succeed. Spaces separate its arguments.
#[track_caller]
fn orch(site: &Site, command: &str) -> String {
    site.cluster.cli().ok(command.split(' '))
}

/// The name of the step at which `mesh check` fails.
#[track_caller]
fn failed_step(site: &Site, source: &str, destination: &str) -> String {
    let output = site.cluster.cli().run(["mesh", "check", source, destination]);
    assert_eq!(output.status, Some(2), "{output:?}");
    let step = |line: &str| ["name", "rule", "link", "listener"].into_iter().find(|step| line.starts_with(step));
    output.stdout.lines().rev().find_map(step).unwrap().to_owned()
}

/// The calls between two services in `graph`; `null` if there were none.
fn edge(graph: &Value, source: &str, destination: &str) -> Value {
    let is_wanted = |edge: &&Value| edge["Source"]["Name"] == source && edge["Destination"]["Name"] == destination;
    graph["Edges"].as_array().unwrap().iter().find(is_wanted).cloned().unwrap_or_default()
}

/// The sum of the samples of `nomad.client.mesh.NAME` that have all these labels.
fn metric(agent: &Agent, name: &str, labels: &[(&str, &str)]) -> Result<String> {
    let text = http::get(agent.api().address(), "/v1/metrics?format=prometheus", crate::SOON)?;
    let samples = text.lines().filter(|line| line.starts_with(&format!("nomad_client_mesh_{name}{{")));
    let samples = samples.filter(|line| labels.iter().all(|(key, value)| line.contains(&format!("{key}=\"{value}\""))));
    Ok(samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum::<u64>().to_string())
}

/// Sends a request to the [`INGRESS`] of the node `cN`.
fn visit(node: u8, host: &str) -> Result<member::Answer> {
    shell(&format!("{CURL} -H 'Host: {host}' http://10.77.0.{node}:8081/"))?.parse()
}

fn state_file(agent: &Agent, name: &str) -> Result<String> {
    Ok(std::fs::read_to_string(agent.data_dir().join("client").join(name))?)
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T>, reason: &str) {
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains(reason), "{error}");
}
