//! Names, labels and wire formats of metrics in orch and in Nomad.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use orch_tests::api::text;
use orch_tests::metric_sink::MetricSink;
use orch_tests::nomad::Nomad;
use orch_tests::{Api, Cluster, Role, address, jobs};
use serde_json::json;

use super::{Answers, assert_recorded, differences, read_answers, read_toml, settle};
use crate::SOON;

struct Sinks {
    statsd: MetricSink,
    statsite: MetricSink,
    datadog: MetricSink,
}

impl Sinks {
    fn start() -> Result<Self> {
        Ok(Self { statsd: MetricSink::udp()?, statsite: MetricSink::tcp()?, datadog: MetricSink::udp()? })
    }

    fn configuration(&self) -> String {
        let [statsd, statsite, datadog] = [&self.statsd, &self.statsite, &self.datadog].map(|sink| sink.address);
        format!(
            r#"telemetry {{
  statsd_address   = "{statsd}"
  statsite_address = "{statsite}"
  datadog_address  = "{datadog}"
  datadog_tags     = ["env:test", "solo"]
  use_node_name    = true
}}
"#
        )
    }
}

/// Runs the jobs. Returns the IDs that differ from run to run.
fn prepare(api: Api) -> Vec<String> {
    let mut work = jobs::sleeper("work");
    (work["Type"], work["ParameterizedJob"]) = (json!("batch"), json!({}));
    api.register(&work).unwrap();
    api.register(&jobs::sleeper("web")).unwrap();
    let child = text(&api.put("/v1/job/work/dispatch", &json!({})).unwrap()["DispatchedJobID"]);
    let mut ids: Vec<_> = ["web", &child].map(|job| api.wait_running(job, 1, SOON).remove(0).id).into();
    ids.extend([api.nodes().unwrap().remove(0).id, child.replace("work/dispatch-", "")]);
    ids
}

/// `tests/compare/telemetry/cases.toml` explains the lines.
fn observe(api: Api, sinks: &Sinks, ids: &[String]) -> Result<Answers> {
    // A write, because a sink gets each count and time only once, and a datagram may be lost.
    api.send("PUT", "/v1/namespace/written", &json!({"Name": "written"}))?;
    let scraped = api.get_text("/v1/metrics?format=prometheus")?;
    let ignored = differences::ignored_fields("telemetry");
    let answer = |line: &str| {
        let found = match line.split_once(' ') {
            None => labels(&scraped, line, &ignored),
            Some(("value", name)) => [series(&scraped, name).map(|(_, value)| value).sum::<f64>().to_string()].into(),
            Some(("statsd", name)) => shapes(&sinks.statsd, &format!("{name}."), ids),
            Some(("statsite", name)) => shapes(&sinks.statsite, &format!("{name}."), ids),
            Some(("datadog", name)) => shapes(&sinks.datadog, &format!("{name}:"), ids),
            Some(_) => panic!("cases.toml: {line}"),
        };
        format!("? {line}\n{}", found.into_iter().map(|line| line + "\n").collect::<String>())
    };
    let cases: BTreeMap<String, String> = read_toml("telemetry/cases.toml");
    Ok(cases.iter().map(|(name, case)| (name.clone(), case.lines().map(answer).collect())).collect())
}

/// Labels and value of each series of a metric.
fn series<'t>(scraped: &'t str, name: &'t str) -> impl Iterator<Item = (&'t str, f64)> {
    let lines = scraped.lines().filter(|line| !is_from_start(line));
    let parts = lines.filter_map(move |line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} "));
    parts.map(|(labels, value)| (labels, value.parse().unwrap()))
}

/// Whether a line is from before the node was ready. Nomad goes on showing such series.
fn is_from_start(line: &str) -> bool {
    line.contains("initializing") || line.contains("disconnected")
}

fn labels(scraped: &str, name: &str, ignored: &[String]) -> BTreeSet<String> {
    let kind = scraped.lines().find_map(|line| line.strip_prefix(&format!("# TYPE {name} "))).unwrap_or_default();
    let describe = |(labels, _): (&str, f64)| {
        let names = labels.split("\",").filter_map(|label| Some(label.split_once('=')?.0));
        let names: BTreeSet<_> =
            names.filter(|name| !ignored.iter().any(|ignored_name| ignored_name == name)).collect();
        format!("{kind} by {}", Vec::from_iter(names).join(" "))
    };
    series(scraped, name).map(describe).collect()
}

/// The distinct lines of a metric, with `N` for the value.
fn shapes(sink: &MetricSink, prefix: &str, ids: &[String]) -> BTreeSet<String> {
    let shape = |line: &String| {
        let line = ids.iter().fold(line.clone(), |line, id| line.replace(id, "ID"));
        let (name, rest) = line.split_once(':')?;
        let (value, rest) = rest.split_once('|')?;
        // The sample rate of a busy timer.
        let rest: Vec<_> = rest.split('|').filter(|field| !field.starts_with('@')).collect();
        Some(format!("{name}:{}|{}", if value.parse::<f64>().is_ok() { "N" } else { value }, rest.join("|")))
    };
    let lines = sink.lines(prefix);
    lines.iter().filter(|line| !is_from_start(line)).map(|line| shape(line).unwrap_or_else(|| line.clone())).collect()
}

#[test]
fn metrics_have_the_names_labels_and_lines_of_nomad() {
    let cluster = Cluster::empty();
    let sinks = Sinks::start().unwrap();
    if let Some(nomad) = Nomad::dev(&cluster, &sinks.configuration()) {
        let ids = prepare(nomad.api());
        let recorded = read_answers("telemetry/answers.txt");
        let answers = settle(&|answers| *answers == recorded, &|| observe(nomad.api(), &sinks, &ids));
        assert_recorded("telemetry/answers.txt", &answers);
    }
    let sinks = Sinks::start().unwrap();
    let mut agent = cluster.agent("c1", address::claim(), Role::Dev, "");
    agent.configure(&sinks.configuration());
    agent.start();
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);
    let ids = prepare(api);
    let expected = differences::expected_of_orch("telemetry");
    let answers = settle(&|answers| *answers == expected, &|| observe(api, &sinks, &ids));
    differences::assert_only_listed("telemetry", answers);
}
