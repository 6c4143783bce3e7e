//! Finds the allocation that has the sticky disk of an instance.
//!
//! The servers say which allocations may have it. The node knows what its own allocations have done since.

use std::sync::Arc;

use orch_model::allocation::{DataLocation, InstanceData};
use orch_model::{AllocId, Allocation, StateIndex};

use crate::{DiskHolder, LocalAlloc, LocalAllocs, rules_10};

/// The allocation whose disk `alloc` takes over.
pub(crate) fn holder_for(node: &impl LocalAllocs, alloc: &Allocation) -> DiskHolder {
    let Some(inheritance) = &alloc.inherits else { return rules_10::holder_for(node, alloc) };
    let data = &inheritance.data;
    if let Some(local) = newest_local_disk(node, alloc, data) {
        return DiskHolder::Local(Arc::clone(local.alloc));
    }
    match newest_elsewhere(alloc, data).or(data.location.as_ref()) {
        Some(candidate) => DiskHolder::Unknown(candidate.alloc),
        None => DiskHolder::Nobody,
    }
}

/// The allocation of another node that may have a newer disk than `local`. Without `migrate`, that is out of reach, and an
/// older disk is better than an empty one.
pub(crate) fn newer_than(local: &Allocation, alloc: &Allocation) -> Option<AllocId> {
    let data = &alloc.inherits.as_ref()?.data;
    let other = newest_elsewhere(alloc, data)?;
    (alloc.has_migrating_disk() && other.since > generation(local, data)).then_some(other.alloc)
}

fn newest_elsewhere<'a>(alloc: &Allocation, data: &'a InstanceData) -> Option<&'a DataLocation> {
    data.candidates().rev().find(|candidate| candidate.node != alloc.node_id)
}

fn generation(local: &Allocation, data: &InstanceData) -> StateIndex {
    let named = data.candidates().find(|candidate| candidate.alloc == local.id);
    named.map_or(local.create_index, |candidate| candidate.since)
}

/// The newest allocation of this node that has had the disk.
fn newest_local_disk<'a>(
    node: &'a impl LocalAllocs,
    alloc: &Allocation,
    data: &InstanceData,
) -> Option<LocalAlloc<'a>> {
    let mut candidates: Vec<_> = node.all().filter(|other| may_pass_disk_on(node, other.alloc, alloc, data)).collect();
    candidates.sort_by_key(|other| std::cmp::Reverse(generation(other.alloc, data)));
    // A disk is moved, not copied. So it is where the files are, even if that allocation was stopped before its first task.
    if let Some(with_files) = candidates.iter().find(|other| node.has_data(other.alloc)) {
        return Some(*with_files);
    }
    candidates.into_iter().find(LocalAlloc::has_begun)
}

fn may_pass_disk_on(node: &impl LocalAllocs, other: &Allocation, alloc: &Allocation, data: &InstanceData) -> bool {
    if other.id == alloc.id || !other.is_same_instance(alloc) || other.job.create_index != alloc.job.create_index {
        return false;
    }
    if data.candidates().any(|candidate| candidate.alloc == other.id) {
        return true;
    }
    if other.runs_beside_instance() || alloc.runs_beside_instance() {
        return false;
    }
    // A new cluster that has loaded a backup lacks the allocations that were placed since.
    if node.is_kept(other.id) {
        return data.location.is_none() || data.may_be_with(other);
    }
    other.create_index < alloc.create_index && data.may_be_with(other)
}

/// The allocation whose directory a node hands out when another node asks for the disk of `asked`. A successor among `others`
/// may have taken the disk over, and have been stopped before its first task.
pub fn sender_of_disk<'a>(
    asked: &'a Allocation,
    others: impl Iterator<Item = &'a Allocation>,
    has_data: &dyn Fn(&Allocation) -> bool,
) -> &'a Allocation {
    if has_data(asked) {
        return asked;
    }
    let successors = others.filter(|other| {
        other.is_same_instance(asked)
            && other.job.create_index == asked.job.create_index
            && other.create_index > asked.create_index
            && other.runs_beside_instance() == asked.runs_beside_instance()
    });
    successors.filter(|other| has_data(other)).max_by_key(|other| other.create_index).unwrap_or(asked)
}

#[cfg(test)]
mod tests;
