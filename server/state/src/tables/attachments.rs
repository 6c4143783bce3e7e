//! The table of attachments. They begin and end with the users of their volumes, never beside a conflicting one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::csi::{Attachment, AttachmentState, ControllerFeature, CsiVolume, VolumeKey, VolumeUse};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, NodeId};

use super::SnapshotLoader;
use super::nodes::is_connected;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn attachment(&self, volume: &VolumeKey, node: NodeId) -> Option<&Arc<Attachment>> {
        self.attachments.get(&(volume.clone(), node))
    }

    /// The attachments of a volume by node.
    pub fn attachments_of<'a>(&'a self, volume: &VolumeKey) -> impl Iterator<Item = &'a Arc<Attachment>> + use<'a> {
        let first = NodeId::default();
        let last = NodeId::from_uuid(uuid::Uuid::max());
        self.attachments.range((volume.clone(), first)..=(volume.clone(), last)).map(|(_, attachment)| attachment)
    }

    /// The attachments of a node by volume.
    pub fn attachments_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Attachment>> {
        let keys = self.attachments_by_node.range((node, VolumeKey::default())..);
        keys.take_while(move |(own, _)| *own == node).filter_map(move |(_, volume)| self.attachment(volume, node))
    }

    /// The attachments that wait for a plugin, a node or a fence.
    pub fn moving_attachments(&self) -> impl Iterator<Item = &Arc<Attachment>> {
        self.moving_attachments.iter().filter_map(|key| self.attachments.get(key))
    }

    /// The allocations that use a volume through this attachment, or will once it is attached.
    pub fn users_of_attachment<'a>(&'a self, attachment: &'a Attachment) -> impl Iterator<Item = &'a Arc<Allocation>> {
        self.allocs_of_node(&attachment.node_id).filter(|alloc| {
            let mut asks = alloc.csi_volumes();
            !alloc.is_client_terminal() && asks.any(|ask| ask.key == attachment.volume && attachment.serves(ask.usage))
        })
    }

    /// An attachment that has to end before `node` can use a volume in this way.
    pub fn blocking_attachment(&self, volume: &VolumeKey, node: NodeId, usage: VolumeUse) -> Option<&Arc<Attachment>> {
        self.attachments_of(volume).find(|other| {
            if other.node_id == node {
                other.state.is_ending() || other.usage.capability != usage.capability
            } else {
                other.usage.excludes(usage)
            }
        })
    }
}

impl Tx<'_> {
    pub(crate) fn put_attachment(&mut self, mut attachment: Attachment) {
        let old = self.state.attachment(&attachment.volume, attachment.node_id);
        if old.is_none_or(|old| old.state != attachment.state) {
            attachment.since = self.now;
            attachment.failure.clear();
        }
        let Attachment { epoch, state, node_id, usage, .. } = &attachment;
        let fields = [epoch.0, *state as u64, node_id.as_uuid().as_u64_pair().1, u64::from(usage.writes)];
        self.digest.name(DigestTag::Attachment, &attachment.volume.to_string(), &fields);
        self.changes.csi_volumes.insert(attachment.volume.clone());
        insert(self.state, attachment);
    }

    pub(crate) fn remove_attachment(&mut self, attachment: &Attachment) {
        let key = (attachment.volume.clone(), attachment.node_id);
        self.state.attachments.remove(&key);
        self.state.moving_attachments.remove(&key);
        self.state.attachments_by_node.remove(&(key.1, key.0));
        self.digest.name(DigestTag::Gone, &attachment.volume.to_string(), &[attachment.epoch.0]);
        self.changes.csi_volumes.insert(attachment.volume.clone());
    }

    /// Advances an attachment whose node has unmounted the volume, or is fenced.
    pub(crate) fn detach(&mut self, attachment: &Attachment) {
        match attachment.state {
            // The outcome of a call may be unknown. The attachment has no users now, so it ends once the outcome is
            // known.
            AttachmentState::Attaching | AttachmentState::Detaching => {}
            AttachmentState::Attached | AttachmentState::Releasing if attachment.has_controller => {
                self.put_attachment(Attachment { state: AttachmentState::Detaching, ..attachment.clone() });
            }
            AttachmentState::Attached | AttachmentState::Releasing => self.remove_attachment(attachment),
        }
    }

    /// Records in the attachments of a node since when the node has been silent.
    pub(super) fn follow_absence(&mut self, node: NodeId) {
        let is_there = self.state.node(&node).is_some_and(|node| is_connected(node));
        for attachment in self.state.attachments_on(node).cloned().collect::<Vec<_>>() {
            let away_since = (!is_there).then(|| attachment.away_since.unwrap_or(self.now));
            self.put_attachment(Attachment { away_since, ..(*attachment).clone() });
        }
    }

    /// Frees the one place for a writer if a node keeps the volume only for readers. One of its writers has just ended.
    pub(super) fn end_writing(&mut self, volume: &VolumeKey, node: NodeId) {
        let Some(attachment) = self.state.attachment(volume, node).cloned() else { return };
        let reading = VolumeUse { writes: false, ..attachment.usage };
        let has_writer = || self.state.csi_users(volume).any(|(alloc, usage)| alloc.node_id == node && usage.writes);
        if attachment.usage.is_exclusive() && !reading.is_exclusive() && !has_writer() {
            self.put_attachment(Attachment { usage: reading, ..(*attachment).clone() });
        }
    }

    /// Releases the attachments of a volume that have no users, and attaches it for the users that wait, oldest first.
    pub(super) fn settle_attachments(&mut self, volume: &CsiVolume) {
        let mut users: Vec<_> =
            self.state.csi_users(&volume.key).map(|(alloc, usage)| (Arc::clone(alloc), usage)).collect();
        let mut by_node: BTreeMap<NodeId, Vec<VolumeUse>> = BTreeMap::new();
        users.iter().for_each(|(alloc, usage)| by_node.entry(alloc.node_id).or_default().push(*usage));
        let mut uses = BTreeSet::new();
        for attachment in self.state.attachments_of(&volume.key).cloned().collect::<Vec<_>>() {
            uses.insert(attachment.usage);
            let mut wanted = by_node.get(&attachment.node_id).into_iter().flatten();
            if attachment.state == AttachmentState::Attached && !wanted.any(|usage| attachment.serves(*usage)) {
                self.put_attachment(Attachment { state: AttachmentState::Releasing, ..(*attachment).clone() });
            }
        }
        users.sort_by_key(|(alloc, _)| alloc.create_index);
        for (alloc, usage) in users {
            match self.state.attachment(&volume.key, alloc.node_id).cloned() {
                Some(attachment) => self.share_attachment(&attachment, &alloc, usage),
                None if alloc.is_terminal() || volume.deleting || uses.iter().any(|other| other.excludes(usage)) => {}
                None => self.attach(volume, &alloc, usage),
            }
            uses.extend(self.state.attachment(&volume.key, alloc.node_id).map(|attachment| attachment.usage));
        }
    }

    /// Lets a further allocation use the attachment of its node, unless it has to wait.
    fn share_attachment(&mut self, attachment: &Attachment, alloc: &Allocation, usage: VolumeUse) {
        let may_write = || {
            !alloc.is_terminal() && self.state.blocking_attachment(&attachment.volume, alloc.node_id, usage).is_none()
        };
        if !attachment.serves(usage) && !may_write() {
            return;
        }
        let own_limit = self.state.enforced_stop(alloc);
        // A stricter limit holds only once the node has shown that it obeys the limit. Until then the node may run a
        // predecessor that the servers take for lost, or the version from before an update in place.
        let is_new_and_alone = alloc.job.job_modify_index <= alloc.create_index
            && alloc.client_status == ClientStatus::Running
            && attachment.away_since.is_none()
            && self.state.users_of_attachment(attachment).all(|user| user.id == alloc.id);
        let stops_after_loss = match is_new_and_alone {
            true => own_limit,
            false => attachment.stops_after_loss.zip(own_limit).map(|(known, own)| known.max(own)),
        };
        let usage = VolumeUse { writes: usage.writes || attachment.usage.writes, ..usage };
        if (usage, stops_after_loss) != (attachment.usage, attachment.stops_after_loss) {
            self.put_attachment(Attachment { usage, stops_after_loss, ..attachment.clone() });
        }
    }

    /// Creates an attachment, if the allocation's node is ready and has told its external ID.
    fn attach(&mut self, volume: &CsiVolume, alloc: &Allocation, usage: VolumeUse) {
        let node = self.state.node(&alloc.node_id).filter(|node| node.status == NodeStatus::Ready);
        let plugin = node.and_then(|node| node.described.csi_node_plugin(&volume.plugin_id));
        let Some(plugin) = plugin.filter(|plugin| plugin.healthy) else { return };
        let controller = self.state.csi_controller(&volume.plugin_id);
        let has_controller = volume.needs_attaching
            || controller.is_some_and(|(_, report)| report.controller.contains(&ControllerFeature::AttachDetach));
        let attachment = Attachment {
            volume: volume.key.clone(),
            node_id: alloc.node_id,
            epoch: self.index,
            state: if has_controller { AttachmentState::Attaching } else { AttachmentState::Attached },
            external_node_id: plugin.node.id.clone(),
            usage,
            has_controller,
            stops_after_loss: self.state.enforced_stop(alloc),
            ..Attachment::default()
        };
        self.put_attachment(attachment);
    }
}

fn insert(state: &mut State, attachment: Attachment) {
    let key = (attachment.volume.clone(), attachment.node_id);
    if attachment.state == AttachmentState::Attached {
        state.moving_attachments.remove(&key);
    } else {
        state.moving_attachments.insert(key.clone());
    }
    state.attachments_by_node.insert((key.1, key.0.clone()));
    state.attachments.insert(key, Arc::new(attachment));
}

/// Each attachment has a volume, conflicts with no other, and has a user while it is `attached`.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    if state.attachments.len() != state.attachments_by_node.len() {
        breaches.push("the index of attachments by node does not match the table".to_owned());
    }
    let mut uses: BTreeMap<&VolumeKey, BTreeSet<VolumeUse>> = BTreeMap::new();
    for attachment in state.attachments.values() {
        let Attachment { volume, node_id, usage, .. } = &**attachment;
        let others = uses.entry(volume).or_default();
        if state.csi_volume(volume).is_none() || others.iter().any(|other| other.excludes(*usage)) {
            breaches.push(format!("volume {volume} is missing, or its attachment to node {node_id} has a rival"));
        }
        others.insert(*usage);
        if attachment.state == AttachmentState::Attached && state.users_of_attachment(attachment).next().is_none() {
            breaches.push(format!("volume {volume} stays attached to node {node_id} without a user"));
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.attachments.values().try_for_each(|attachment| writer.put(RecordTag::Attachment, &**attachment))
}

pub(crate) fn load(loader: &mut SnapshotLoader, attachment: Attachment) {
    insert(&mut loader.state, attachment);
}
