//! CSI plugins. They have no records: they are derived from jobs and from the reports of nodes.

use std::sync::Arc;

use orch_model::csi::{ControllerFeature, PluginReport, Protocol, Topology, is_within};
use orch_model::job::JobType;
use orch_model::node::NodeStatus;
use orch_model::{Job, Namespace, Node, NodeId};

use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// A healthy controller of a plugin on a ready node. It is always the same controller, so that its node can order
    /// the calls.
    pub fn csi_controller(&self, plugin: &str) -> Option<(&Arc<Node>, &PluginReport)> {
        self.csi_controller_at(plugin, &[])
    }

    /// Like [`Self::csi_controller`], for data in one of these topologies, the best first. Empty for any.
    pub fn csi_controller_at(&self, plugin: &str, topologies: &[Topology]) -> Option<(&Arc<Node>, &PluginReport)> {
        let controllers = || {
            let all = self.csi_controllers.range((plugin.to_owned(), NodeId::default())..);
            all.take_while(|(id, _)| id == plugin).filter_map(|(_, node)| {
                let node = self.node(node).filter(|node| node.status == NodeStatus::Ready)?;
                let report = node.described.csi_controller(plugin)?;
                (report.healthy && self.is_genuine(node, report)).then_some((node, report))
            })
        };
        let is_in = |node: &Node, topology| place_of(node, plugin).is_some_and(|place| is_within(place, topology));
        let near = topologies.iter().find_map(|topology| controllers().find(|(node, _)| is_in(node, topology)));
        near.or_else(|| controllers().find(|(node, report)| topologies.is_empty() || !self.is_local(node, report)))
    }

    /// Whether a controller serves only the storage of its own node. Asked about other data, such a controller would
    /// report the data as deleted.
    ///
    /// CSI has no capability for that. Such plugins attach nothing, and run a controller on each node.
    fn is_local(&self, node: &Node, report: &PluginReport) -> bool {
        !report.controller.contains(&ControllerFeature::AttachDetach)
            && place_of(node, &report.id).is_some()
            && self.alloc(&report.alloc_id).is_some_and(|alloc| alloc.job.kind() == Some(JobType::System))
    }

    /// What the jobs of a plugin say in `fences`: `true` if one of them does, `None` if none has the key. Visits all jobs.
    pub fn csi_plugin_fences(&self, plugin: &str) -> Option<bool> {
        let tasks = self.csi_plugin_jobs().filter(|job| !job.is_stopped()).flat_map(|job| job.csi_plugins());
        tasks.filter(|block| block.id == plugin).filter_map(|block| block.fences).max()
    }

    /// Whether the servers have placed this plugin on the node. Otherwise any node could get the secrets of volumes, as
    /// it can for the built-in plugins.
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
        let job = self.csi_plugin_jobs().find(|job| job.csi_plugins().any(|block| block.id == plugin));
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

/// A node's topology, if the plugin has reported one.
fn place_of<'n>(node: &'n Node, plugin: &str) -> Option<&'n Topology> {
    Some(&node.described.csi_node_plugin(plugin)?.node.topology).filter(|place| !place.is_empty())
}

pub(super) fn controllers_on(node: &Node) -> impl Iterator<Item = (String, NodeId)> {
    node.described.csi_plugins.iter().filter(|plugin| plugin.role.controls()).map(|plugin| (plugin.id.clone(), node.id))
}

impl Tx<'_> {
    /// Updates everything that depends on the status and the plugins of a node that was added, changed or removed.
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
