//! Builds the configuration of the autoscaler from the `autoscaler` and `apm` blocks.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_prometheus::Prometheus;
use orch_server::config::AutoscalerConfig;

use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

/// Default of `server.job_max_count`.
pub(crate) const JOB_MAX_COUNT: i64 = 50_000;

pub(crate) fn build(merged: &mut MergedSettings) -> AutoscalerConfig {
    let mut sources = BTreeMap::new();
    for (name, settings) in std::mem::take(&mut merged.metric_sources) {
        let origin = settings.values().next().map(|setting| setting.origin.clone()).unwrap_or_default();
        match source(&name, settings) {
            Ok(source) => drop(sources.insert(name, Arc::new(source))),
            Err(problem) => merged.problems.push(format!("{origin}: apm \"{name}\": {problem}")),
        }
    }
    AutoscalerConfig {
        is_off: merged.bool("autoscaler.enabled") == Some(false),
        // A negative value is reported with the settings of the API.
        job_limit: merged.int("server.job_max_count", i64::MIN, i64::MAX).unwrap_or(JOB_MAX_COUNT),
        sources,
        pools: crate::scaled_pools::build(merged),
    }
}

fn source(name: &str, mut settings: BTreeMap<String, Setting>) -> Result<Prometheus, String> {
    let mut value = |key: &str| settings.remove(key).map(|setting| setting.value);
    if ["orch", "nomad-apm"].contains(&name) {
        return Err("this source is built in, and needs no block".to_owned());
    }
    match (value("driver"), value("config")) {
        (Some(SettingValue::Text(driver)), _) if driver != "prometheus" => {
            Err(format!("the driver {driver:?} is not built in: only \"prometheus\" is"))
        }
        (_, Some(SettingValue::Map(config))) => Prometheus::open(config).map_err(|error| error.to_string()),
        _ => Err("needs config = { address = \"http://…\" }".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{ConfigFiles, SERVER};

    #[test]
    fn a_source_of_metrics_is_written_as_for_nomad_autoscaler() {
        let load = |block: &str| {
            let agent = ConfigFiles::new().with("a.hcl", &format!("{SERVER}apm \"long\" {{\n{block}\n}}\n")).load();
            agent.map(|agent| agent.server.unwrap().autoscaler.sources.len()).map_err(|error| error.to_string())
        };
        assert_eq!(load("driver = \"prometheus\"\nconfig = { address = \"http://127.0.0.1:9090\" }"), Ok(1));
        for (block, part) in
            [("driver = \"datadog\"", "is not built in"), ("config = { ca_cert = \"a\" }", "`address` is missing")]
        {
            let error = load(block).unwrap_err();
            assert!(error.contains("a.hcl:") && error.contains(part), "{error}");
        }
    }
}
