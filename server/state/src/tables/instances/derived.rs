//! Derives instances from allocations that were placed under rules 10 or earlier. No allocation changes for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::Allocation;
use orch_model::allocation::{InstanceData, StopReason};

use super::data::location_of;
use super::holders::may_hold_again;
use crate::instance::{Instance, InstanceKey, InstanceTable};
use crate::state::State;
use crate::tx::Tx;

impl Tx<'_> {
    /// Fills the table of an upgraded cluster, or of an older backup.
    pub(crate) fn derive_instances(&mut self) {
        self.state.instances = InstanceTable::default();
        let jobs: Vec<_> = self.state.jobs().map(|row| row.job.key()).collect();
        for job in jobs {
            let mut members: BTreeMap<(String, InstanceKey), Vec<Arc<Allocation>>> = BTreeMap::new();
            for alloc in self.state.allocs_of_job(&job) {
                if !alloc.runs_beside_instance() && self.state.is_of_present_job(&job, alloc) {
                    let key = (alloc.group_name().to_owned(), InstanceKey::of(alloc));
                    members.entry(key).or_default().push(Arc::clone(alloc));
                }
            }
            for allocs in members.into_values() {
                let Some(any) = allocs.first().cloned() else { continue };
                if let Some(instance) = self.state.derive_instance(allocs) {
                    self.put_instance(&job, &any, instance);
                }
            }
        }
    }
}

impl State {
    pub(super) fn derive_instance_of(&self, alloc: &Allocation) -> Option<Instance> {
        let is_member = |other: &&Arc<Allocation>| {
            InstanceKey::of(other) == InstanceKey::of(alloc)
                && other.group_name() == alloc.group_name()
                && other.job.create_index == alloc.job.create_index
                && !other.runs_beside_instance()
        };
        self.derive_instance(self.allocs_of_job(&alloc.job_key()).filter(is_member).cloned().collect())
    }

    fn derive_instance(&self, mut members: Vec<Arc<Allocation>>) -> Option<Instance> {
        members.sort_by_key(|alloc| (alloc.create_index, alloc.id));
        // Among equals this takes the last, which is the newest.
        let holder = members.iter().max_by_key(|alloc| (!alloc.is_terminal(), is_end_of_line(alloc)))?;
        let mut instance = Instance::held_by(holder.id);
        for alloc in &members {
            if alloc.id != holder.id && !alloc.is_client_terminal() && may_hold_again(alloc) {
                instance.displaced.push(alloc.id);
            }
            if alloc.has_done_its_part() {
                instance.done_by = Some(alloc.id);
            }
        }
        if holder.leaves_data() {
            instance.data = Some(Arc::new(self.derive_data(&members, holder)));
        }
        Some(instance)
    }

    /// Passes the data along the `members` of an instance, oldest first, until it reaches the holder.
    fn derive_data(&self, members: &[Arc<Allocation>], holder: &Allocation) -> InstanceData {
        let mut data = InstanceData::default();
        for alloc in members {
            if alloc.create_index < holder.create_index && alloc.stop_reason != Some(StopReason::Reconnected) {
                data.heirs.push(location_of(alloc));
                self.settle_heir(&mut data, alloc);
            }
        }
        // Allocations after the holder have lost against it, so their data is older.
        let mut last = location_of(holder);
        last.since = members.last().map_or(last.since, |newest| newest.create_index);
        data.heirs.push(last);
        self.settle_heir(&mut data, holder);
        data
    }
}

/// Whether nothing has replaced an allocation, and it has not lost against one that returned with its node.
fn is_end_of_line(alloc: &Allocation) -> bool {
    alloc.next.is_none() && alloc.stop_reason != Some(StopReason::Reconnected)
}
