//! The merged settings of all sources.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::value::SettingValue;

/// A value and its origin.
#[derive(Debug, Clone)]
pub(crate) struct Setting {
    pub(crate) value: SettingValue,
    /// `file:line:column`, or the name of a flag.
    pub(crate) origin: String,
}

#[derive(Debug, Clone)]
pub(crate) struct PluginBlock {
    pub(crate) label: String,
    pub(crate) args: Vec<String>,
    pub(crate) config: BTreeMap<String, serde_json::Value>,
}

/// The merged settings of all sources, with the errors and warnings found so far.
#[derive(Debug, Default)]
pub(crate) struct MergedSettings {
    settings: BTreeMap<String, Setting>,
    /// Settings of `client.host_network` blocks, by label and key.
    pub(crate) host_networks: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `client.host_volume` blocks, by label and key.
    pub(crate) host_volumes: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `client.device` blocks, by label and key.
    pub(crate) devices: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `ingress.entrypoint` blocks, by name and key.
    pub(crate) entry_points: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `ingress.middleware` blocks, by name and key.
    pub(crate) middlewares: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `ingress.servers_transport` blocks, by name and key. Some have none.
    pub(crate) transports: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `keyring` blocks, by provider and name. Some have none.
    pub(crate) keyrings: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `apm` blocks, by name and key.
    pub(crate) metric_sources: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `autoscaler.pool` blocks, by name and key. `target` is the label of the block of that name.
    pub(crate) scaled_pools: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `vault` blocks, by name and key. Some have none.
    pub(crate) vaults: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Settings of `audit.sink` and `audit.filter` blocks, by label and key.
    pub(crate) audit_sinks: BTreeMap<String, BTreeMap<String, Setting>>,
    pub(crate) audit_filters: BTreeMap<String, BTreeMap<String, Setting>>,
    /// Configuration of drivers and of NVIDIA GPUs, by the name of the plugin.
    pub(crate) plugins: BTreeMap<String, BTreeMap<String, serde_json::Value>>,
    /// All `plugin` blocks, until they are sorted out.
    pub(crate) plugin_blocks: Vec<PluginBlock>,
    /// Paths of the blocks that are present, also if they are empty.
    blocks: BTreeSet<&'static str>,
    pub(crate) warnings: Vec<String>,
    pub(crate) problems: Vec<String>,
    /// How many of the problems are an interface or an address that the machine lacks.
    pub(crate) network_problems: usize,
}

impl MergedSettings {
    /// Adds a setting. Lists and maps are merged with earlier ones; other values replace them.
    pub(crate) fn set(&mut self, path: &str, label: Option<&str>, setting: Setting) {
        if let Some(label) = label {
            let blocks = [
                ("client.host_network.", &mut self.host_networks),
                ("client.host_volume.", &mut self.host_volumes),
                ("client.device.", &mut self.devices),
                ("ingress.entrypoint.", &mut self.entry_points),
                ("ingress.middleware.", &mut self.middlewares),
                ("ingress.servers_transport.", &mut self.transports),
                ("keyring.", &mut self.keyrings),
                ("apm.", &mut self.metric_sources),
                ("autoscaler.pool.", &mut self.scaled_pools),
                ("vault.", &mut self.vaults),
                ("audit.sink.", &mut self.audit_sinks),
                ("audit.filter.", &mut self.audit_filters),
            ];
            for (section, blocks) in blocks {
                if let Some(name) = path.strip_prefix(section) {
                    blocks.entry(label.to_owned()).or_default().insert(name.to_owned(), setting);
                    return;
                }
            }
        }
        let Setting { value, origin } = setting;
        match (self.settings.get_mut(path).map(|known| &mut known.value), value) {
            (Some(SettingValue::List(known)), SettingValue::List(more)) => {
                for element in more {
                    if !known.contains(&element) {
                        known.push(element);
                    }
                }
            }
            (Some(SettingValue::Map(known)), SettingValue::Map(more)) => known.extend(more),
            (_, value) => {
                self.settings.insert(path.to_owned(), Setting { value, origin });
            }
        }
    }

    /// Records that a block is present.
    pub(crate) fn add_block(&mut self, path: &'static str) {
        self.blocks.insert(path);
    }

    /// Whether a block without label is present in a file.
    pub(crate) fn has_block(&self, path: &str) -> bool {
        self.blocks.contains(path)
    }

    /// Removes a setting, to change it and set it again.
    pub(crate) fn take(&mut self, path: &str) -> Option<Setting> {
        self.settings.remove(path)
    }

    /// Records an error for the value of `path`.
    pub(crate) fn reject(&mut self, path: &str, message: impl std::fmt::Display) {
        let origin = self.settings.get(path).map(|setting| format!("{}: ", setting.origin)).unwrap_or_default();
        self.problems.push(format!("{origin}`{path}` {message}"));
    }

    fn get(&self, path: &str) -> Option<&SettingValue> {
        assert!(crate::keys::find(path).is_some(), "{path} is a key of the table");
        self.settings.get(path).map(|setting| &setting.value)
    }

    pub(crate) fn bool(&self, path: &str) -> Option<bool> {
        match self.get(path) {
            Some(SettingValue::Bool(flag)) => Some(*flag),
            _ => None,
        }
    }

    /// A string; `None` if it is empty.
    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        match self.get(path) {
            Some(SettingValue::Text(text)) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    pub(crate) fn duration(&self, path: &str) -> Option<Duration> {
        match self.get(path) {
            Some(SettingValue::Duration(duration)) => Some(*duration),
            _ => None,
        }
    }

    /// A size in bytes.
    pub(crate) fn bytes(&self, path: &str) -> Option<u64> {
        match self.get(path) {
            Some(SettingValue::Bytes(bytes)) => Some(*bytes),
            _ => None,
        }
    }

    pub(crate) fn list(&self, path: &str) -> Vec<String> {
        match self.get(path) {
            Some(SettingValue::List(list)) => list.clone(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn map(&self, path: &str) -> BTreeMap<String, String> {
        match self.get(path) {
            Some(SettingValue::Map(map)) => map.clone(),
            _ => BTreeMap::new(),
        }
    }

    /// An integer from `min` to `max`. Others are an error and return `None`.
    pub(crate) fn int<T: TryFrom<i64>>(&mut self, path: &str, min: i64, max: i64) -> Option<T> {
        let Some(SettingValue::Int(number)) = self.get(path) else { return None };
        let number = *number;
        let fitting = (min..=max).contains(&number).then(|| T::try_from(number).ok()).flatten();
        if fitting.is_none() {
            self.reject(path, format_args!("must be from {min} to {max}, not {number}"));
        }
        fitting
    }

    /// A percentage. Other numbers are an error and return `None`.
    pub(crate) fn percent(&mut self, path: &str) -> Option<f64> {
        let Some(SettingValue::Float(number)) = self.get(path) else { return None };
        let number = *number;
        let fitting = (0.0..=100.0).contains(&number);
        if !fitting {
            self.reject(path, format_args!("must be a percentage from 0 to 100, not {number}"));
        }
        fitting.then_some(number)
    }

    /// The interval of a periodic action. Less than 100 ms is an error and returns `None`.
    pub(crate) fn interval(&mut self, path: &str) -> Option<Duration> {
        let interval = self.duration(path)?;
        let fitting = interval >= Duration::from_millis(100);
        if !fitting {
            self.reject(path, format_args!("must be at least 100ms, not {interval:?}"));
        }
        fitting.then_some(interval)
    }

    /// All settings as nested JSON objects, without secrets.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        let mut top = serde_json::json!({});
        for (path, setting) in &self.settings {
            // No key has the name of a section, so indexing always finds an object.
            let slot = path.split('.').fold(&mut top, |object, name| &mut object[name]);
            *slot = setting.value.to_json_without_secrets(path);
        }
        top
    }
}
