//! The tasks of a job that are CSI plugins.

use super::PluginRole;
use crate::job::{Job, TaskCsiPluginConfig, TaskGroup};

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
