//! Walks along the links between allocations, with which entries of rules 10 must still be applied. Since rules 11, the
//! record of an instance has the answers. Nothing new calls this module.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::job::JobType;
use orch_model::node::NodeStatus;
use orch_model::{AllocId, Allocation};

use crate::rules::RULES_WITH_SUCCESSION;
use crate::state::State;
use crate::tx::Tx;

/// Maximum number of links that are followed.
const MAX_SUCCESSORS: usize = 100;

/// Whether the node of an allocation needs its record to hand a sticky disk on, or the scheduler to find its volume.
pub(crate) fn leads_to_data(state: &State, alloc: &Allocation) -> bool {
    if state.rules() != RULES_WITH_SUCCESSION {
        return false;
    }
    let successors = successors_without_disk(state, alloc);
    if successors.iter().any(|next| !next.is_terminal()) {
        return true;
    }
    let last = successors.last().copied().unwrap_or(alloc);
    if alloc.canary || !state.has_data_on_node(alloc) || last.next.is_some() {
        return false;
    }
    let key = alloc.job_key();
    let Some(job) = state.job(&key) else { return false };
    let Some(node) = state.node(&source_of_disk(state, alloc).node_id) else { return false };
    let is_newer = |other: &Arc<Allocation>| {
        let is_here = other.node_id == alloc.node_id || alloc.job.kind() != Some(JobType::System);
        is_here && !other.canary && other.is_same_instance(alloc) && other.create_index > last.create_index
    };
    !job.stop
        && !job.is_batch()
        && job.create_index == alloc.job.create_index
        && job.group(alloc.group_name()).is_some()
        && matches!(node.status, NodeStatus::Ready | NodeStatus::Initializing)
        && !state.allocs_of_job(&key).any(is_newer)
}

fn successors_without_disk<'s>(state: &'s State, alloc: &Allocation) -> Vec<&'s Allocation> {
    let next = |alloc: &Allocation| state.alloc(&alloc.next?).filter(|next| next.has_sticky_disk());
    let successors = std::iter::successors(next(alloc), |alloc| next(alloc)).take(MAX_SUCCESSORS);
    successors.take_while(|next| !next.has_begun()).map(Arc::as_ref).collect()
}

/// The allocation whose node can hand out the disk that `alloc` has, or should have got.
fn source_of_disk<'a>(state: &'a State, alloc: &'a Allocation) -> &'a Allocation {
    let previous = |alloc: &&Allocation| {
        if !is_lost_in_handover(state, alloc) {
            return None;
        }
        state.alloc(&alloc.previous?).map(Arc::as_ref)
    };
    std::iter::successors(Some(alloc), previous).take(MAX_SUCCESSORS).last().unwrap_or(alloc)
}

/// Whether the node of an allocation went away while the allocation waited for its disk.
fn is_lost_in_handover(state: &State, alloc: &Allocation) -> bool {
    let is_away = state
        .node(&alloc.node_id)
        .is_none_or(|node| matches!(node.status, NodeStatus::Disconnected | NodeStatus::Down));
    is_away && alloc.has_migrating_disk() && !alloc.has_begun()
}

impl Tx<'_> {
    /// Makes an allocation the last of its instance again, if it has returned with its node and its replacement is `stopped`.
    /// While `next` is set, dependencies ignore it, and no new allocation takes over its data.
    pub(crate) fn unlink_survivor(&mut self, stopped: &AllocId) {
        let state = &*self.state;
        if self.rules < RULES_WITH_SUCCESSION || state.stores_instances() {
            return;
        }
        let may_be_twin = |alloc: &&Arc<Allocation>| {
            let has_disconnect = || alloc.task_group().is_some_and(|group| group.disconnect.is_some());
            alloc.next.is_none() && (alloc.stop_reason == Some(StopReason::Reconnected) || has_disconnect())
        };
        let last = state.alloc(stopped).filter(may_be_twin);
        let mut line = std::iter::successors(last, |alloc| state.alloc(&alloc.previous?)).take(MAX_SUCCESSORS);
        let holds_instance = |alloc: &&Arc<Allocation>| {
            let is_back = !alloc.is_terminal() && alloc.client_status != ClientStatus::Unknown;
            is_back || alloc.has_finished() || alloc.job.is_batch() && alloc.has_succeeded()
        };
        if let Some(survivor) = line.find(holds_instance).cloned() {
            self.put_alloc(Allocation { next: None, ..Allocation::clone(&survivor) });
        }
    }

    /// Like [`Self::unlink_survivor`], for an allocation that returns only after its last replacement was stopped.
    pub(crate) fn unlink_returned(&mut self, returned: &Allocation) {
        if self.state.stores_instances() {
            return;
        }
        let line = std::iter::successors(returned.next, |id| self.state.alloc(id)?.next).take(MAX_SUCCESSORS);
        if let Some(last) = line.last().filter(|id| self.state.alloc(id).is_some_and(|alloc| alloc.desired.is_stop())) {
            self.unlink_survivor(&last);
        }
    }
}
