//! A task with a sticky disk finds what its predecessor wrote: on the same node, and with `migrate` on any.
//!
//! The exceptions are those of the manual: the instance was placed elsewhere without `migrate` or while the old node was away,
//! or the stopped job is collected.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::{Allocation, JobKey, StateIndex};
use orch_state::State;

use super::Change;
use crate::cluster::is_away;
use crate::node::{AllocRun, Client, Content};

/// A job, the index of its creation, and the index of an instance.
type Instance = (JobKey, StateIndex, u32);

#[derive(Debug, Default)]
pub(super) struct StickyDisks(BTreeMap<Instance, OwedDisk>);

/// The data that the next allocation of an instance has to find.
#[derive(Debug)]
struct OwedDisk {
    holder: Arc<Allocation>,
    content: Content,
    /// Whether the holder's node has been away since, so that no other node could copy the disk.
    was_away: bool,
}

fn instance(alloc: &Allocation) -> Instance {
    (alloc.job_key(), alloc.job.create_index, alloc.index)
}

impl StickyDisks {
    pub(super) fn check(&mut self, run: &AllocRun, clients: &[Client], state: &State) {
        let alloc = &run.alloc;
        if !alloc.has_sticky_disk() {
            return;
        }
        let owed = self.0.remove(&instance(alloc));
        // Its node has yet to hear that it is not wanted.
        if is_away(state, alloc.node_id) || state.alloc(&alloc.id).is_none_or(|alloc| alloc.is_client_terminal()) {
            return;
        }
        if let Some(OwedDisk { holder, content, .. }) = owed {
            let is_owed = holder.node_id == alloc.node_id || alloc.has_migrating_disk();
            assert!(
                !is_owed || content == 0 || run.disk == content,
                "allocation {} of {} lacks what {} wrote",
                alloc.id.short(),
                alloc.name(),
                holder.id.short()
            );
            let is_writing =
                clients.iter().any(|client| client.runs.get(&holder.id).is_some_and(AllocRun::has_process));
            assert!(!is_owed || !is_writing, "{} begins while {} writes", alloc.id.short(), holder.id.short());
        }
        // Beside one on a disconnected node, it is open which of them stays.
        let is_twin =
            |other: &Arc<Allocation>| other.id != alloc.id && other.index == alloc.index && !other.is_terminal();
        if !state.allocs_of_job(&alloc.job_key()).any(is_twin) {
            self.0.insert(instance(alloc), OwedDisk { holder: Arc::clone(alloc), content: run.disk, was_away: false });
        }
    }

    pub(super) fn record(&mut self, run: &AllocRun, content: Content) {
        for owed in self.0.values_mut().filter(|owed| owed.holder.id == run.alloc.id) {
            owed.content = content;
        }
    }

    pub(super) fn follow(&mut self, change: &Change<'_>) {
        let state = change.after;
        self.0.retain(|(key, created, _), OwedDisk { holder, was_away, .. }| {
            let is_over = state.job(key).is_none_or(|job| job.stop || job.create_index != *created);
            let is_gone = |alloc: &Arc<Allocation>| {
                alloc.index == holder.index
                    && alloc.create_index >= holder.create_index
                    && state.alloc(&alloc.id).is_none()
            };
            let is_collected = is_over && (is_gone(holder) || change.before.allocs_of_job(key).any(is_gone));
            let is_elsewhere = |other: &Arc<Allocation>| {
                other.index == holder.index
                    && other.create_index > holder.create_index
                    && other.node_id != holder.node_id
            };
            *was_away |= is_away(state, holder.node_id);
            let stays = *was_away || !holder.has_migrating_disk();
            let is_left_behind = stays && state.allocs_of_job(key).any(is_elsewhere);
            // A node that is purged has lost its allocations for good.
            !is_left_behind && !is_collected && state.node(&holder.node_id).is_some()
        });
    }
}
