//! Follows the data of an instance from one allocation to the next.
//!
//! An allocation takes the data over when it begins, and the servers hear of that later. Until then it is an heir: it may have
//! the data or not.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, DataLocation, Inheritance, InstanceData};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, HostVolumeId, NodeId, StateIndex};

use crate::instance::Instance;
use crate::state::State;

impl State {
    /// Whether an allocation has written data to its node that its replacement should find: on a sticky disk, or on a
    /// volume other than a directory that every node may have, such as a socket's directory.
    pub fn has_data_on_node(&self, alloc: &Allocation) -> bool {
        let is_dynamic = |name: &str| self.volumes_of_alloc(alloc).any(|volume| volume.name == name);
        let mut written = alloc.host_volumes().filter(|ask| !ask.read_only);
        alloc.has_sticky_disk() || written.any(|ask| ask.sticky || ask.is_single_writer() || is_dynamic(&ask.source))
    }

    /// The holder of an allocation's instance, with the instance's data.
    fn holder_and_data(&self, alloc: &Allocation) -> Option<(&Arc<Allocation>, Arc<InstanceData>)> {
        // Deriving an instance visits all allocations of its job.
        if !self.stores_instances() && !alloc.leaves_data() {
            return None;
        }
        let instance = self.instance_of(alloc)?;
        Some((self.alloc(&instance.holder)?, instance.data?))
    }

    /// The holder of an allocation's instance, if the allocation may have the instance's newest data.
    pub fn holder_with_data_of(&self, alloc: &Allocation) -> Option<&Arc<Allocation>> {
        let (holder, data) = self.holder_and_data(alloc)?;
        data.may_be_with(alloc).then_some(holder)
    }

    /// The holder that has yet to take over the sticky disk that `alloc` may have. It may have ended without it.
    pub fn heir_of_disk(&self, alloc: &Allocation) -> Option<&Arc<Allocation>> {
        let holder = self.holder_with_data_of(alloc)?;
        (holder.id != alloc.id && holder.has_sticky_disk() && !holder.has_begun()).then_some(holder)
    }

    /// The node on which the successor of `previous` finds the data of its instance.
    pub fn home_after(&self, previous: &Allocation) -> NodeId {
        // Also one that has returned with its node, and whose twin the same plan stops.
        if previous.has_begun() {
            return previous.node_id;
        }
        let Some((_, data)) = self.holder_and_data(previous) else { return previous.node_id };
        let reachable = data.candidates().rev().find(|candidate| !self.is_away(&candidate.node));
        reachable.map_or(previous.node_id, |candidate| candidate.node)
    }

    /// The allocation that has the disk for which a node asks `asked`. `None` while the servers cannot know that yet.
    pub fn source_of_disk<'a>(&'a self, asked: &'a Allocation) -> Option<&'a Allocation> {
        if asked.has_begun() {
            return Some(asked);
        }
        if self.will_report_end(asked) {
            return None;
        }
        let Some((_, data)) = self.holder_and_data(asked) else { return Some(asked) };
        // An earlier heir may have begun, and written to the disk.
        let earlier = data.heirs.iter().filter(|heir| heir.since < asked.create_index);
        if earlier.filter_map(|heir| self.alloc(&heir.alloc)).any(|heir| self.will_report_end(heir)) {
            return None;
        }
        let location = data.location.and_then(|location| self.alloc(&location.alloc));
        Some(location.map_or(asked, Arc::as_ref))
    }

    /// The node that may ask for the disk of `alloc`.
    pub fn receiver_of_disk(&self, alloc: &Allocation) -> Option<NodeId> {
        if let Some(heir) = self.heir_of_disk(alloc) {
            return Some(heir.node_id);
        }
        Some(self.alloc(&alloc.next?)?.node_id)
    }

    fn will_report_end(&self, alloc: &Allocation) -> bool {
        alloc.desired.is_stop() && !alloc.is_client_terminal() && !self.is_away(&alloc.node_id)
    }

    fn is_away(&self, node: &NodeId) -> bool {
        self.node(node).is_none_or(|node| matches!(node.status, NodeStatus::Disconnected | NodeStatus::Down))
    }

    /// What the node of a new allocation needs to find its data; `None` if it has none.
    pub(crate) fn inheritance_of(&self, new: &Allocation) -> Option<Arc<Inheritance>> {
        if !self.stores_instances() || !new.leaves_data() {
            return None;
        }
        let data = match self.instance_of(new) {
            Some(instance) => self.data_for(&instance, new),
            // A canary continues only the canary that it replaces.
            None => self.data_of_predecessor(new),
        };
        let mut other_volumes = Vec::new();
        for (name, id) in self.written_volumes(new) {
            let is_other = match (data.volumes.get(&name), data.location) {
                (Some(Some(former)), _) => id != Some(*former),
                // A configured volume is a directory of its node.
                (Some(None), Some(location)) => id.is_none() && location.node != new.node_id,
                (Some(None), None) | (None, _) => false,
            };
            if is_other {
                other_volumes.push(name);
            }
        }
        Some(Arc::new(Inheritance { data, other_volumes }))
    }

    /// The data that `new` follows in its instance.
    fn data_for(&self, instance: &Instance, new: &Allocation) -> InstanceData {
        match &instance.data {
            Some(data) => InstanceData::clone(data),
            // An update that makes a disk sticky keeps what is on it.
            None => self.data_of_predecessor(new),
        }
    }

    fn data_of_predecessor(&self, new: &Allocation) -> InstanceData {
        let mut data = InstanceData::default();
        if let Some(previous) = new.previous.and_then(|id| self.alloc(&id))
            && previous.is_same_instance(new)
            && previous.runs_beside_instance() == new.runs_beside_instance()
        {
            data.heirs.push(location_of(previous));
            self.settle_heir(&mut data, previous);
        }
        data
    }

    /// Adds the next holder to those that may have the data.
    pub(super) fn add_heir(&self, instance: &mut Instance, new: &Allocation) {
        if !new.leaves_data() && instance.data.is_none() {
            return;
        }
        let mut data = self.data_for(instance, new);
        data.heirs.push(location_of(new));
        instance.data = Some(Arc::new(data));
    }

    /// Follows a change of an allocation that may be an heir.
    pub(super) fn follow_data(&self, instance: &mut Instance, alloc: &Allocation) {
        if instance.holder == alloc.id && alloc.has_begun() && !alloc.leaves_data() {
            instance.data = None;
        }
        if let Some(data) = &mut instance.data {
            self.settle_heir(Arc::make_mut(data), alloc);
        }
    }

    /// Moves the data to an heir that has begun, and forgets an heir that has ended without that.
    pub(super) fn settle_heir(&self, data: &mut InstanceData, alloc: &Allocation) {
        let Some(position) = data.heirs.iter().position(|heir| heir.alloc == alloc.id) else { return };
        if alloc.has_begun() {
            // Earlier heirs have passed the data on, or never had it.
            data.location = data.heirs.drain(..=position).next_back();
            data.volumes = self.written_volumes(alloc);
            return;
        }
        // One that is lost stays: its node may return, and report that it has run.
        if matches!(alloc.client_status, ClientStatus::Complete | ClientStatus::Failed) {
            data.heirs.remove(position);
        }
    }

    /// Makes the data of an allocation that has returned the newest, as of the index `now`.
    pub(super) fn return_data(&self, instance: &mut Instance, returned: &Allocation, now: StateIndex) {
        if !returned.leaves_data() {
            instance.data = None;
            return;
        }
        let data = Arc::make_mut(instance.data.get_or_insert_default());
        data.heirs.retain(|heir| heir.alloc != returned.id);
        data.heirs.push(DataLocation { since: now, ..location_of(returned) });
        self.settle_heir(data, returned);
    }

    fn written_volumes(&self, alloc: &Allocation) -> BTreeMap<String, Option<HostVolumeId>> {
        let mut written = BTreeMap::new();
        for ask in alloc.host_volumes().filter(|ask| !ask.read_only) {
            let id = self.volumes_of_alloc(alloc).find(|volume| volume.name == ask.source).map(|volume| volume.id);
            written.insert(ask.source, id);
        }
        written
    }
}

pub(super) const fn location_of(alloc: &Allocation) -> DataLocation {
    DataLocation { alloc: alloc.id, node: alloc.node_id, since: alloc.create_index }
}
