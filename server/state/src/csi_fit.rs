//! Whether an allocation can have its CSI volumes. The scheduler and `apply` ask the same functions.
//!
//! This keeps allocations from waiting for ever. That a volume never has two writers rests on its attachments alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::csi::{CsiAsk, CsiCapability, CsiVolume, Protocol, VolumeKey, VolumeUse};
use orch_model::{AllocId, Allocation, Node};

use crate::state::State;

/// Why no node can give a volume to an allocation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum VolumeRefusal<'a> {
    Missing,
    Deleting,
    /// The volume lacks the capability.
    Unsupported,
    /// The allocation has to be the only writer, but other allocations could write under another ID.
    SecondId,
    /// This allocation uses the volume, and is not stopping.
    Taken(&'a Allocation),
}

/// Why a node cannot use a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRefusal {
    NoPlugin,
    Unhealthy,
    Topology,
}

/// Checks that a node has the plugin of a volume and reaches its storage. Returns its limit on volumes; 0 for none.
pub fn reaches(node: &Node, volume: &CsiVolume) -> Result<u64, NodeRefusal> {
    let plugin = node.described.csi_node_plugin(&volume.plugin_id).ok_or(NodeRefusal::NoPlugin)?;
    if !plugin.healthy {
        return Err(NodeRefusal::Unhealthy);
    }
    volume.is_reachable_from(&plugin.node.topology).then_some(plugin.node.max_volumes).ok_or(NodeRefusal::Topology)
}

/// Whether a capability of a volume allows only one writer.
pub fn has_one_writer(volume: &CsiVolume) -> bool {
    let is_exclusive = |&capability: &CsiCapability| VolumeUse { capability, writes: true }.is_exclusive();
    volume.capabilities.iter().filter(|capability| !capability.access.is_read_only()).any(is_exclusive)
}

impl State {
    /// The other IDs of an external volume.
    ///
    /// Two volumes from before rules 10 whose contexts contradict each other stay apart, as they were registered.
    pub(crate) fn csi_aliases<'a>(&'a self, volume: &'a CsiVolume) -> impl Iterator<Item = &'a CsiVolume> {
        self.csi_volumes().map(|other| &**other).filter(|other| {
            let mut shared = other.context.iter().filter_map(|(key, value)| Some((value, volume.context.get(key)?)));
            other.key != volume.key
                && (&other.external_id, &other.plugin_id) == (&volume.external_id, &volume.plugin_id)
                && (volume.is_known_by_external_id
                    || other.is_known_by_external_id
                    || shared.all(|(theirs, own)| theirs == own)
                    || Protocol::of_plugin(&volume.plugin_id).is_some())
        })
    }

    /// The volume, if an allocation that replaces `previous` may use it.
    ///
    /// The replacement is placed at once and waits for the attachment. Otherwise a drain would never stop `previous`.
    pub fn usable_volume(&self, ask: &CsiAsk, previous: Option<AllocId>) -> Result<&Arc<CsiVolume>, VolumeRefusal<'_>> {
        let volume = self.csi_volume(&ask.key).ok_or(VolumeRefusal::Missing)?;
        if volume.deleting {
            return Err(VolumeRefusal::Deleting);
        }
        if !volume.offers(ask.usage.capability) {
            return Err(VolumeRefusal::Unsupported);
        }
        // A volume for one writer has no other ID, so this rarely visits all volumes.
        let needs_fence = ask.usage.writes && ask.usage.is_exclusive() && !has_one_writer(volume);
        if needs_fence && self.csi_aliases(volume).next().is_some() {
            return Err(VolumeRefusal::SecondId);
        }
        let users = self.csi_users(&ask.key).filter(|(alloc, _)| !alloc.is_terminal() && Some(alloc.id) != previous);
        // Users do not exclude each other, so for a shared use the first stands for thousands.
        let mut rivals = users.take(if ask.usage.is_exclusive() { usize::MAX } else { 1 });
        match rivals.find(|(_, usage)| usage.excludes(ask.usage)) {
            Some((rival, _)) => Err(VolumeRefusal::Taken(rival)),
            None => Ok(volume),
        }
    }

    /// Whether a node's plugins allow all of `wanted` beside the volumes of its allocations, except for `previous`.
    pub fn has_volume_slots(
        &self,
        node: &Node,
        wanted: &mut dyn Iterator<Item = &VolumeKey>,
        previous: Option<AllocId>,
    ) -> bool {
        let staying = self.allocs_of_node(&node.id).filter(|alloc| !alloc.is_terminal() && Some(alloc.id) != previous);
        let wanted: Vec<_> = wanted.filter_map(|key| self.csi_volume(key)).collect();
        let used = staying.flat_map(|alloc| alloc.csi_volumes()).filter_map(|ask| self.csi_volume(&ask.key));
        let all: BTreeSet<_> =
            used.chain(wanted.iter().copied()).map(|volume| (&volume.plugin_id, &volume.key)).collect();
        wanted.iter().all(|volume| {
            let limit = reaches(node, volume).unwrap_or(0);
            limit == 0 || all.iter().filter(|(plugin, _)| **plugin == volume.plugin_id).count() as u64 <= limit
        })
    }

    /// Whether an allocation that replaces `previous` can have all these volumes on `node`.
    pub fn fits_csi_volumes(&self, node: &Node, asks: &[CsiAsk], previous: Option<AllocId>) -> bool {
        let limit = |ask: &CsiAsk| reaches(node, self.usable_volume(ask, previous).ok()?).ok();
        match asks.iter().map(limit).try_fold(0, |highest, limit| Some(limit?.max(highest))) {
            None => false,
            Some(0) => true,
            Some(_) => self.has_volume_slots(node, &mut asks.iter().map(|ask| &ask.key), previous),
        }
    }
}
