//! The order in which the groups of a stopped job end: a group runs until its dependents have ended.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::Allocation;
use orch_model::allocation::ClientStatus;
use orch_model::node::NodeStatus;

use super::ReconcileInput;

/// The groups that live allocations depend on, directly or through other groups.
pub(super) fn needed_groups<'a>(input: &ReconcileInput<'_, 'a>) -> BTreeSet<&'a str> {
    let has_dependencies = |alloc: &Allocation| {
        alloc
            .task_group()
            .is_some_and(|group| alloc.job.dependencies_of(group).any(|dependency| dependency.job.is_empty()))
    };
    let allocs = input.allocs.iter().copied();
    let dependents: Vec<_> = allocs.filter(|alloc| has_dependencies(alloc) && is_alive(input, alloc)).collect();
    // Two versions together may form a cycle, in which no group would ever stop.
    let Some(job) = dependents.iter().copied().map(|alloc| &*alloc.job).max_by_key(|job| job.job_modify_index) else {
        return BTreeSet::new();
    };
    let groups: BTreeMap<_, _> = job.task_groups.iter().map(|group| (group.name.as_str(), group)).collect();
    let newest = dependents.iter().copied().filter(|alloc| alloc.job.job_modify_index == job.job_modify_index);
    let mut unvisited: BTreeSet<&str> = newest.map(|alloc| alloc.group_name()).collect();
    let mut needed = BTreeSet::new();
    while let Some(name) = unvisited.pop_first() {
        let dependencies = groups.get(name).into_iter().flat_map(|group| job.dependencies_of(group));
        let targets =
            dependencies.filter(|dependency| dependency.job.is_empty()).map(|dependency| dependency.group.as_str());
        unvisited.extend(targets.filter(|target| needed.insert(*target)));
    }
    needed
}

/// Whether an allocation has not ended, and its client can report its end.
pub(super) fn is_alive(input: &ReconcileInput<'_, '_>, alloc: &Allocation) -> bool {
    matches!(alloc.client_status, ClientStatus::Pending | ClientStatus::Running)
        && (input.node_status)(&alloc.node_id) == Some(NodeStatus::Ready)
}
