//! Allocations on this node.
//!
//! A [`runner`] supervises the tasks of one allocation, [`hooks`] prepare it and its tasks, [`checks`] watch its services,
//! and [`dir`] manages the directories. The [`registry`] shows all allocations to readers outside of the agent's loop.

use orch_model::Allocation;
use orch_model::job::{JobType, NetworkMode, NetworkResource, TaskGroup};

pub(crate) mod checks;
pub(crate) mod dir;
pub(crate) mod disk_watch;
pub(crate) mod hooks;
pub(crate) mod load;
mod pacing;
pub(crate) mod ports;
pub(crate) mod registry;
pub(crate) mod runner;
pub(crate) mod sampler;
pub(crate) mod telemetry;
pub(crate) mod usage;
pub(crate) mod writer_leases;

/// The type of an allocation's job. An unknown type counts as a service.
pub(crate) fn job_type(alloc: &Allocation) -> JobType {
    alloc.job.kind().unwrap_or(JobType::Service)
}

/// The network of a group whose tasks do not use the host's network.
fn own_network(group: &TaskGroup) -> Option<&NetworkResource> {
    let is_own = |network: &&NetworkResource| network.mode().is_some_and(|mode| mode != NetworkMode::Host);
    group.networks.first().filter(is_own)
}

pub(crate) fn task_names(alloc: &Allocation) -> Vec<String> {
    alloc.task_group().into_iter().flat_map(|group| &group.tasks).map(|task| task.name.clone()).collect()
}

/// Whether the directory of an allocation has files that a successor would take over. Reads directories.
pub(crate) fn has_data(alloc_dir: &std::path::Path, alloc: &Allocation) -> bool {
    dir::AllocDir::new(alloc_dir, alloc.id).has_data(&task_names(alloc))
}
