//! How files merge where the agent stands in for Nomad.
//!
//! For most keys, Nomad cannot tell `false`, 0 or an empty value from none. Programs rely on that: they write files with
//! every key, and expect the defaults.

use crate::value::SettingValue;

/// Keys, or the start of their paths, whose `false` or 0 counts in Nomad too, or which Nomad does not have.
const EXPLICIT: [&str; 17] = [
    "audit.",
    "autopilot.cleanup_dead_servers",
    "autoscaler.",
    "client.artifact.",
    "client.drain_on_shutdown.",
    "client.host_volume.",
    "client.log_retention",
    "client.template.",
    "consul.",
    "ingress.",
    "keyring.",
    "limits.",
    "server.default_scheduler_config.",
    "server.job_max_count",
    "server.search.fuzzy_enabled",
    "ui.",
    "vault.",
];

/// Whether Nomad would treat this value of a key as if the file did not have it.
pub(crate) fn is_absent(path: &str, value: &SettingValue) -> bool {
    match value {
        // A duration is written as text, and "0s" is not empty.
        SettingValue::Duration(_) | SettingValue::Bytes(_) => false,
        SettingValue::Text(_) | SettingValue::List(_) | SettingValue::Map(_) => !value.is_set(),
        SettingValue::Bool(_) | SettingValue::Int(_) | SettingValue::Float(_) => {
            !value.is_set() && !EXPLICIT.iter().any(|start| path.starts_with(start))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Sources;
    use crate::tests::ConfigFiles;

    #[test]
    fn false_and_zero_override_only_under_the_programs_own_name() {
        let files = ConfigFiles::new().with("a.hcl", "ports { http = 5000 }").with(
            "b.json",
            r#"{"ports": {"http": 0}, "client": {"enabled": false, "gc_interval": ""}, "ui": {"enabled": false}}"#,
        );
        for (as_nomad, expected) in [(true, (true, 5000, true)), (false, (false, 0, true))] {
            let agent = files.load_with(Sources { dev: true, as_nomad, ..Sources::default() }).unwrap();
            assert_eq!((agent.client.is_some(), agent.http.listen[0].port(), agent.http.ui.is_disabled), expected);
        }
    }
}
