//! Builds the configuration of sinks and traces from the `telemetry` block.

use std::time::Duration;

use orch_model::ids::Secret;
use orch_telemetry::push::{PrefixFilter, Protocol, PushSettings, Sink};
use orch_telemetry::traces::TraceSettings;

use crate::common::CommonSettings;
use crate::merged::MergedSettings;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Where metrics and traces go.
#[derive(Debug, Clone)]
pub struct TelemetryConfig {
    /// The label `host` of all metrics.
    pub host: Option<String>,
    /// Whether `/v1/metrics` may name jobs although other routes need a token.
    pub names_jobs: bool,
    /// Whether dispatched jobs have metrics of their summary.
    pub summarises_dispatched: bool,
    /// `None` without sinks.
    pub push: Option<PushSettings>,
    /// `None` without a collector.
    pub traces: Option<TraceSettings>,
}

pub(crate) fn build(merged: &mut MergedSettings, common: &CommonSettings<'_>) -> TelemetryConfig {
    let is_set = |path| merged.bool(path) == Some(true);
    let host = if is_set("telemetry.use_node_name") { &common.name } else { &common.host.hostname };
    TelemetryConfig {
        host: (!is_set("telemetry.disable_hostname")).then(|| host.clone()),
        names_jobs: merged.bool("telemetry.publish_allocation_metrics").unwrap_or(common.dev),
        summarises_dispatched: !is_set("telemetry.disable_dispatched_job_summary_metrics"),
        push: push(merged),
        traces: traces(merged),
    }
}

/// Refuses nothing, because released versions have started with any value of these keys.
fn push(merged: &mut MergedSettings) -> Option<PushSettings> {
    let protocols = [
        ("telemetry.statsd_address", Protocol::Statsd),
        ("telemetry.statsite_address", Protocol::Statsite),
        ("telemetry.datadog_address", Protocol::Datadog { tags: merged.list("telemetry.datadog_tags") }),
    ];
    let sink = |(path, protocol)| Some(Sink { protocol, address: merged.text(path)?.to_owned() });
    let sinks: Vec<_> = protocols.into_iter().filter_map(sink).collect();
    let mut rules = Vec::new();
    for rule in merged.list("telemetry.prefix_filter").iter().filter(|rule| !rule.is_empty()) {
        match rule.strip_prefix(['+', '-']) {
            Some(prefix) => rules.push((prefix.to_owned(), rule.starts_with('+'))),
            None => {
                merged.warnings.push(format!("{rule:?} in `telemetry.prefix_filter` is ignored: begin it with + or -"))
            }
        }
    }
    let filter = PrefixFilter { rules, allows_others: merged.bool("telemetry.filter_default").unwrap_or(true) };
    if sinks.is_empty() {
        if !filter.rules.is_empty() || !filter.allows_others {
            let warning = "`telemetry.prefix_filter` and `filter_default` have no effect: they only apply to sinks";
            merged.warnings.push(warning.to_owned());
        }
        return None;
    }
    let interval = merged.duration("telemetry.collection_interval").unwrap_or(DEFAULT_INTERVAL).max(MIN_INTERVAL);
    Some(PushSettings { sinks, interval, filter })
}

fn traces(merged: &mut MergedSettings) -> Option<TraceSettings> {
    if !merged.has_block("telemetry.traces") {
        return None;
    }
    let endpoint = merged.text("telemetry.traces.endpoint").unwrap_or_default().to_owned();
    if !crate::addresses::is_plain_url(&endpoint) {
        merged.reject("telemetry.traces.endpoint", "must be a URL like http://127.0.0.1:4318, without user or query");
    }
    let headers = merged.map("telemetry.traces.headers").into_iter().map(|(name, value)| (name, Secret::new(value)));
    Some(TraceSettings {
        endpoint,
        headers: headers.collect(),
        ca_file: merged.text("telemetry.traces.ca_file").map(Into::into),
        sample_percent: merged.percent("telemetry.traces.sample_percent").unwrap_or(100.0),
    })
}

#[cfg(test)]
mod tests {
    use crate::tests::{ConfigFiles, SERVER};
    use crate::{Agent, Error};

    fn load(block: &str) -> Result<Agent, Error> {
        ConfigFiles::new().with("a.hcl", &format!("name = \"n1\"\n{SERVER}telemetry {{\n{block}\n}}\n")).load()
    }

    #[test]
    fn the_host_label_is_the_host_name_the_name_of_the_agent_or_absent() {
        let host = |block| load(block).unwrap().telemetry.host;
        let hosts = ["", "use_node_name = true", "disable_hostname = true"].map(host);
        assert_eq!(hosts, [Some("box".into()), Some("n1".into()), None]);
    }

    #[test]
    fn headers_for_the_collector_are_never_shown() {
        let agent = load("traces {\nendpoint = \"https://c\"\nheaders = { x-team = \"hunter2\" }\n}").unwrap();
        assert!(!format!("{agent:?}").contains("hunter2"));
        let error = load("traces { endpoint = \"https://me:hunter2@c\" }").unwrap_err().to_string();
        assert!(error.contains("without user or query") && !error.contains("hunter2"), "{error}");
    }

    #[test]
    fn the_share_of_traces_is_a_percentage() {
        let share = |value| load(&format!("traces {{\nendpoint = \"http://c\"\nsample_percent = {value}\n}}"));
        assert!((share("2.5").unwrap().telemetry.traces.unwrap().sample_percent - 2.5).abs() < 1e-9);
        assert!(share("101").is_err());
    }
}
