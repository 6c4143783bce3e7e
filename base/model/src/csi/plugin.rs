//! The tasks of a job that are CSI plugins.

use super::PluginRole;
use crate::job::{Job, TaskCsiPluginConfig, TaskGroup};

/// Advice for a plugin that detaches volumes, and whose job does not say whether a detach is a fence.
pub const FENCES_ADVICE: &str = "if a detach cuts a node off, set `fences = true` in the plugin's `csi_plugin` block";

impl TaskCsiPluginConfig {
    /// Admission refuses other types.
    pub fn role(&self) -> PluginRole {
        match self.r#type.as_str() {
            "controller" => PluginRole::Controller,
            "monolith" => PluginRole::Monolith,
            _ => PluginRole::Node,
        }
    }
}

impl TaskGroup {
    pub fn csi_plugins(&self) -> impl Iterator<Item = &TaskCsiPluginConfig> {
        self.tasks.iter().filter_map(|task| task.csi_plugin_config.as_ref())
    }
}

impl Job {
    pub fn csi_plugins(&self) -> impl Iterator<Item = &TaskCsiPluginConfig> {
        self.task_groups.iter().flat_map(TaskGroup::csi_plugins)
    }
}
