//! What the leader has to do next for an attachment, and the fences that free a volume of a silent node.
//!
//! Only CSI volumes, their attachments and the owners of external data are records; users and plugins are derived from
//! allocations and nodes. `apply` creates no attachment beside a conflicting one, in any state, so safety does not rest
//! on the scheduler. The leader makes each call to a controller and records its outcome, and a node asks the servers
//! what it may mount. A detach is a fence only where the plugin's job says so.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::csi::{Attachment, AttachmentState, CsiAsk, CsiVolume};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Nanos, Node, NodeId, Timestamp};

use crate::rules::RULES_WITH_CSI_OWNERS;
use crate::state::State;

/// The next step of an attachment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Ask a controller to attach the volume.
    Attach,
    /// Ask the node to unmount the volume.
    Release,
    /// Go on without the node, because a fence holds.
    Fence,
    /// Ask a controller to detach the volume.
    Detach,
}

impl State {
    /// `None` if there is nothing to do but wait. See [`Self::fence_time`] for `force_after`.
    pub fn duty(&self, attachment: &Attachment, now: Timestamp, force_after: Nanos) -> Option<Duty> {
        match attachment.state {
            AttachmentState::Attaching => Some(Duty::Attach),
            AttachmentState::Attached => None,
            AttachmentState::Releasing if attachment.away_since.is_none() => Some(Duty::Release),
            AttachmentState::Releasing => {
                self.fence_time(attachment, force_after).filter(|time| *time <= now).map(|_| Duty::Fence)
            }
            AttachmentState::Detaching => Some(Duty::Detach),
        }
    }

    /// When a volume may be taken from a silent node whose allocations are lost; `None` if only an operator may.
    ///
    /// Either the node's client has stopped all users by then, or the storage takes the volume away `force_after` after the
    /// node counts as failed.
    pub fn fence_time(&self, attachment: &Attachment, force_after: Nanos) -> Option<Timestamp> {
        let away_since = attachment.away_since?;
        let stopped = attachment.stops_after_loss.map(|limit| away_since.plus(limit));
        // While the brake holds a node, the servers are more likely to be cut off than the node.
        let has_failed =
            self.node(&attachment.node_id).is_none_or(|node| node.status == NodeStatus::Down || node.given_up);
        let forced = away_since.max(attachment.since).plus(force_after);
        stopped.into_iter().chain((has_failed && self.is_fenced_by_storage(attachment)).then_some(forced)).min()
    }

    /// Whether a detach cuts the node off. CSI does not promise that, so the plugin's job has to.
    pub fn is_fenced_by_storage(&self, attachment: &Attachment) -> bool {
        let fences = |volume: &Arc<CsiVolume>| self.csi_plugin_fences(&volume.plugin_id) == Some(true);
        attachment.has_controller && self.csi_volume(&attachment.volume).is_some_and(fences)
    }

    /// Whether the storage would notice a node that has the volume, although the state does not know of it.
    pub(crate) fn is_guarded_by_storage(&self, volume: &CsiVolume) -> bool {
        volume.needs_attaching && self.trusts_controller(&volume.plugin_id)
    }

    fn trusts_controller(&self, plugin: &str) -> bool {
        self.rules() < RULES_WITH_CSI_OWNERS || self.csi_plugin_fences(plugin) == Some(true)
    }

    /// The time after which an allocation of a silent node has stopped, also if its agent is dead. The node's watchdog
    /// cannot kill the tasks of a driver plugin.
    pub(crate) fn enforced_stop(&self, alloc: &Allocation) -> Option<Nanos> {
        let group = alloc.task_group()?;
        let node = self.node(&alloc.node_id)?;
        group
            .stopped_after_loss()
            .filter(|_| !group.tasks.iter().any(|task| node.described.has_driver_plugin(&task.driver)))
    }

    /// The nodes that can mount a volume that the storage does not fence.
    pub(crate) fn nodes_without_fence(&self) -> BTreeSet<NodeId> {
        let kinds: BTreeSet<_> = self.csi_volumes().map(|volume| (&volume.plugin_id, volume.needs_attaching)).collect();
        let unguarded = kinds.into_iter().filter(|(plugin, attaches)| !attaches || !self.trusts_controller(plugin));
        let plugins: BTreeSet<_> = unguarded.map(|(plugin, _)| plugin).collect();
        let has_one = |node: &&Arc<Node>| node.described.csi_plugins.iter().any(|plugin| plugins.contains(&plugin.id));
        self.nodes().filter(has_one).map(|node| node.id).collect()
    }

    /// The nodes that may have mounts of which a restored state knows nothing.
    pub fn unconfirmed_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.meta.restored.iter().flat_map(|restored| &restored.unconfirmed).filter_map(|id| self.node(id))
    }

    /// The attachment under which a node may mount a volume now.
    pub fn granted_attachment(&self, ask: &CsiAsk, node: NodeId) -> Option<&Arc<Attachment>> {
        let attached =
            self.attachment(&ask.key, node).filter(|attachment| attachment.state == AttachmentState::Attached);
        attached.filter(|attachment| attachment.serves(ask.usage) && self.possible_writer(attachment).is_none())
    }

    /// Another node that may still write to the volume of an attachment, which therefore must not be mounted yet.
    pub fn possible_writer(&self, attachment: &Attachment) -> Option<&Arc<Node>> {
        let other = self.unconfirmed_nodes().find(|node| node.id != attachment.node_id);
        other.filter(|_| attachment.usage.is_exclusive() && !self.is_fenced_by_storage(attachment))
    }
}
