//! Builds the policies of node pools from the `autoscaler.pool` blocks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_server::config::{PoolLimits, PoolPolicy, PoolTarget};

use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

pub(crate) fn build(merged: &mut MergedSettings) -> BTreeMap<String, PoolPolicy> {
    let mut pools = BTreeMap::new();
    for (name, settings) in std::mem::take(&mut merged.scaled_pools) {
        let origin = settings.values().next().map(|setting| format!("{}: ", setting.origin)).unwrap_or_default();
        match policy(&name, PoolSettings(settings)) {
            Ok(policy) => drop(pools.insert(name, policy)),
            Err(problem) => merged.problems.push(format!("{origin}autoscaler.pool \"{name}\": {problem}")),
        }
    }
    pools
}

/// The keys of one block that were not read yet.
struct PoolSettings(BTreeMap<String, Setting>);

impl PoolSettings {
    fn take(&mut self, key: &str) -> Option<SettingValue> {
        self.0.remove(key).map(|setting| setting.value)
    }

    fn text(&mut self, key: &str) -> Option<String> {
        if let Some(SettingValue::Text(text)) = self.take(key) { Some(text) } else { None }
    }

    fn count(&mut self, key: &str) -> Result<Option<u32>, String> {
        let Some(SettingValue::Int(number)) = self.take(key) else { return Ok(None) };
        u32::try_from(number).map(Some).map_err(|_| format!("`{key}` must be between 0 and {}", u32::MAX))
    }

    fn duration(&mut self, key: &str, default_minutes: u64) -> Result<Duration, String> {
        match self.take(key) {
            Some(SettingValue::Duration(time)) if time.is_zero() => Err(format!("`{key}` must be positive")),
            Some(SettingValue::Duration(time)) => Ok(time),
            _ => Ok(Duration::from_secs(default_minutes * 60)),
        }
    }
}

fn policy(name: &str, mut settings: PoolSettings) -> Result<PoolPolicy, String> {
    if name == "all" {
        return Err("no node belongs to this pool: name that of the nodes".to_owned());
    }
    let limits = PoolLimits {
        min: settings.count("min")?.unwrap_or(0),
        max: settings.count("max")?.ok_or("`max` is required")?,
        idle_after: settings.duration("idle_after", 10)?.into(),
        join_timeout: settings.duration("join_timeout", 10)?.into(),
        drain_timeout: settings.duration("drain_timeout", 15)?.into(),
    };
    if limits.max < limits.min {
        return Err("`max` must not be less than `min`".to_owned());
    }
    let timeout = settings.duration("target.timeout", 1)?;
    let target = Arc::new(target(&mut settings)?);
    match settings.0.keys().next() {
        Some(key) => Err(format!("`{key}` belongs to the other kind of target")),
        None => Ok(PoolPolicy { limits, target, timeout }),
    }
}

fn target(settings: &mut PoolSettings) -> Result<PoolTarget, String> {
    match settings.text("target").as_deref() {
        Some("webhook") => {
            let url = settings.text("target.url").ok_or("the webhook needs a `url`")?;
            let headers =
                if let Some(SettingValue::Map(map)) = settings.take("target.headers") { map } else { BTreeMap::new() };
            PoolTarget::webhook(&url, headers, settings.text("target.ca_cert").map(Into::into))
        }
        Some("command") => Ok(PoolTarget::Command {
            program: settings.text("target.command").ok_or("the target needs a `command`")?.into(),
            args: if let Some(SettingValue::List(args)) = settings.take("target.args") { args } else { Vec::new() },
        }),
        Some(other) => Err(format!("the target {other:?} is not built in: only \"webhook\" and \"command\" are")),
        None => Err("needs a block `target \"webhook\"` or `target \"command\"`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use orch_model::Nanos;

    use super::*;
    use crate::tests::{ConfigFiles, SERVER};

    fn load(body: &str) -> Result<PoolPolicy, String> {
        let text = format!("{SERVER}autoscaler {{\n pool \"gpu\" {{\n{}\n}}\n}}\n", body.replace(';', "\n"));
        let agent = ConfigFiles::new().with("a.hcl", &text).load().map_err(|error| error.to_string())?;
        Ok(agent.server.unwrap().autoscaler.pools["gpu"].clone())
    }

    #[test]
    fn a_pool_has_limits_and_one_target() {
        let times = "idle_after = \"1s\";join_timeout = \"2s\";drain_timeout = \"3s\"";
        let policy =
            load(&format!("min = 1;max = 2;{times};target \"command\" {{;command = \"x\";args = [\"a\", \"a\"];}}"))
                .unwrap();
        let [idle_after, join_timeout, drain_timeout] = [1, 2, 3].map(Nanos::from_secs);
        assert_eq!(policy.limits, PoolLimits { min: 1, max: 2, idle_after, join_timeout, drain_timeout });
        assert!(matches!(&*policy.target, PoolTarget::Command { args, .. } if args == &["a", "a"]));
        for (body, part) in [
            ("min = 1", "`max` is required"),
            ("min = 2;max = 1", "must not be less than"),
            ("max = 1", "needs a block `target"),
            ("max = 1;target \"aws-asg\" {}", "\"aws-asg\" is not built in"),
            ("max = 1;target \"webhook\" {;url = \"nowhere\";}", "must be a URL"),
            ("max = 1;target \"webhook\" {;url = \"https://a\";ca_cert = \"/missing.pem\";}", "/missing.pem"),
            ("max = 1;target \"command\" {;command = \"x\";url = \"http://a\";}", "`target.url` belongs to the other"),
        ] {
            let error = load(body).unwrap_err();
            assert!(error.contains("a.hcl:") && error.contains(part), "{error}");
        }
    }
}
