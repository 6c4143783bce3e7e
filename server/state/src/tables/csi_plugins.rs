//! CSI plugins. They have no records: they are derived from jobs and from the reports of nodes.

use std::sync::Arc;

use orch_model::csi::{PluginReport, Protocol};
use orch_model::node::NodeStatus;
use orch_model::{Job, Namespace, Node, NodeId};

use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// A healthy controller of a plugin on a ready node. It is always the same one, so that its node can order the calls.
    pub fn csi_controller(&self, plugin: &str) -> Option<(&Arc<Node>, &PluginReport)> {
        let all = self.csi_controllers.range((plugin.to_owned(), NodeId::default())..);
        all.take_while(|(id, _)| id == plugin).find_map(|(_, node)| {
            let node = self.node(node).filter(|node| node.status == NodeStatus::Ready)?;
            let report = node.described.csi_controller(plugin).filter(|it| it.healthy && self.is_genuine(node, it))?;
            Some((node, report))
        })
    }

    /// Whether the servers have placed this plugin on the node. Otherwise any node could get the secrets of volumes, as it can
    /// those of the built-in plugins.
    fn is_genuine(&self, node: &Node, report: &PluginReport) -> bool {
        if Protocol::of_plugin(&report.id).is_some() {
            return true;
        }
        let alloc =
            self.alloc(&report.alloc_id).filter(|alloc| alloc.node_id == node.id && !alloc.is_client_terminal());
        let mut plugins = alloc.and_then(|alloc| alloc.task_group()).into_iter().flat_map(|group| group.csi_plugins());
        plugins.any(|plugin| plugin.id == report.id && plugin.role() == report.role)
    }

    /// The jobs with a plugin's task, stopped ones included. Visits all jobs.
    pub fn csi_plugin_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs().map(|row| &row.job).filter(|job| job.csi_plugins().next().is_some())
    }

    /// The namespace that a plugin's ID belongs to, while a job or a volume has it.
    pub fn csi_plugin_namespace(&self, plugin: &str) -> Option<&Namespace> {
        let job = self.csi_plugin_jobs().find(|job| job.csi_plugins().any(|it| it.id == plugin));
        let volume = || self.csi_volumes().find(|volume| volume.plugin_id == plugin);
        job.map(|job| &job.namespace).or_else(|| Some(&volume()?.plugin_namespace))
    }

    /// An error message if a job has a plugin whose ID belongs to another namespace.
    pub fn foreign_plugin_error(&self, job: &Job) -> Option<String> {
        let is_foreign = |id: &str| self.csi_plugin_namespace(id).is_some_and(|owner| *owner != job.namespace);
        let plugin = job.csi_plugins().find(|plugin| is_foreign(&plugin.id))?;
        Some(format!("the CSI plugin {:?} belongs to another namespace: give it another id", plugin.id))
    }
}

pub(super) fn controllers_on(node: &Node) -> impl Iterator<Item = (String, NodeId)> {
    node.described.csi_plugins.iter().filter(|it| it.role.controls()).map(|it| (it.id.clone(), node.id))
}

impl Tx<'_> {
    /// Updates all that depends on the status and the plugins of a node that was added, changed or removed.
    pub(super) fn follow_plugins(&mut self, old: Option<&Node>, new: Option<&Node>) {
        let Some(node) = new.or(old) else { return };
        let [before, after] = [old, new].map(|node| node.map_or(&[][..], |node| &node.described.csi_plugins[..]));
        let [was, is] = [old, new].map(|node| node.map(|node| (node.status, node.given_up)));
        if before == after && was == is {
            return;
        }
        if !before.is_empty() || !after.is_empty() || new.is_none() && self.state.meta.restored.is_some() {
            for gone in old.into_iter().flat_map(controllers_on) {
                self.state.csi_controllers.remove(&gone);
            }
            self.state.csi_controllers.extend(new.into_iter().flat_map(controllers_on));
            self.touch(Table::CsiPlugins, None);
            self.changes.freed.extend(new.filter(|node| node.is_ready()).map(|node| (node.id, node.computed_class)));
        }
        self.follow_absence(node.id);
        if !self.state.csi_users.is_empty() {
            let users = self.state.allocs_of_node(&node.id).filter(|alloc| !alloc.is_terminal());
            self.changes.csi_volumes.extend(users.flat_map(|alloc| alloc.csi_volumes()).map(|ask| ask.key));
        }
    }
}
