//! `plugin` blocks. Each names a program in `plugin_dir`, or else something that is built in.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orch_model::driver::{Description, PODMAN};

use crate::merged::{MergedSettings, PluginBlock};

/// A program that is to be loaded as a task driver.
#[derive(Debug, Clone, PartialEq)]
pub struct DriverProgram {
    pub path: PathBuf,
    pub args: Vec<String>,
    pub config: BTreeMap<String, serde_json::Value>,
}

pub(crate) fn directory(merged: &MergedSettings, data_dir: &Path) -> PathBuf {
    let dir = merged.text("plugin_dir").map_or_else(|| data_dir.join("plugins"), Into::into);
    std::path::absolute(&dir).unwrap_or(dir)
}

/// Returns the programs by name, and leaves the other blocks in `merged.plugins`. A later block replaces an earlier one.
pub(crate) fn sort_out(merged: &mut MergedSettings, dir: &Path) -> BTreeMap<String, DriverProgram> {
    let mut programs = BTreeMap::new();
    for PluginBlock { label, args, config } in std::mem::take(&mut merged.plugin_blocks) {
        // Nomad names these drivers after their programs.
        let name = match label.as_str() {
            "nomad-device-nvidia" => "nvidia-gpu",
            "nomad-driver-podman" => PODMAN.name,
            name => name,
        };
        let path = dir.join(&label);
        if name != "nvidia-gpu" && !label.contains('/') && path.is_file() {
            programs.insert(label, DriverProgram { path, args, config });
        } else if name == "nvidia-gpu" || Description::of(name).is_some() {
            merged.warnings.extend(
                (!args.is_empty()).then(|| format!("`args` of `plugin {label:?}` has no effect: it is built in")),
            );
            merged.plugins.insert(name.to_owned(), config);
        } else {
            merged.warnings.push(format!(
                "`plugin {label:?}` has no effect: it is neither built in nor a file in {}",
                dir.display()
            ));
        }
    }
    programs
}
