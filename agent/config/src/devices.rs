//! Builds the configuration of the node's devices.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use orch_client::config::{ConfiguredModel, DevicesConfig, NvidiaConfig};

use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

pub(crate) fn build(merged: &mut MergedSettings) -> DevicesConfig {
    let configured = configured(merged);
    let nvidia = merged.plugins.remove("nvidia-gpu").unwrap_or_default();
    let nvidia = NvidiaConfig::read(&nvidia).unwrap_or_else(|error| {
        merged.problems.push(format!("plugin \"nvidia-gpu\": {error}"));
        NvidiaConfig::default()
    });
    DevicesConfig { configured, nvidia }
}

/// The devices of `client.device` blocks.
fn configured(merged: &mut MergedSettings) -> Vec<ConfiguredModel> {
    let mut models = Vec::new();
    let mut ids = BTreeSet::new();
    for (name, mut settings) in std::mem::take(&mut merged.devices) {
        let origin = settings.values().next().map(|setting| setting.origin.clone()).unwrap_or_default();
        let mut refuse = |problem: String| merged.problems.push(format!("{origin}: device \"{name}\" {problem}"));
        let devices: Vec<Vec<PathBuf>> = match settings.remove("paths") {
            Some(Setting { value: SettingValue::List(paths), .. }) => paths.iter().map(|paths| files(paths)).collect(),
            _ => Vec::new(),
        };
        if devices.is_empty() {
            refuse("needs `paths`".to_owned());
        }
        if let Some(path) = devices.iter().flatten().find(|path| !is_below_dev(path)) {
            refuse(format!("has the path {:?}, which must be a file below /dev", path.display()));
        }
        if let Some(id) = devices.iter().filter_map(|files| files.first()).find(|id| !ids.insert((*id).clone())) {
            refuse(format!("has the path {:?}, which another device has too", id.display()));
        }
        let attributes = match settings.remove("attributes") {
            Some(Setting { value: SettingValue::Map(attributes), .. }) => attributes,
            _ => BTreeMap::new(),
        };
        match name.parse() {
            Ok(model) => models.push(ConfiguredModel { model, attributes, devices }),
            Err(error) => refuse(format!("has a wrong name: {error}")),
        }
    }
    models
}

/// The files of one device.
fn files(paths: &str) -> Vec<PathBuf> {
    paths.split(',').map(|path| PathBuf::from(path.trim())).collect()
}

fn is_below_dev(path: &Path) -> bool {
    let is_plain = path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    is_plain && path.starts_with("/dev") && path != Path::new("/dev")
}
