//! Allocations on this node.
//!
//! A [`runner`] supervises the tasks of one allocation, [`hooks`] prepare it and its tasks, [`checks`] watch its services,
//! and [`dir`] manages the directories. The [`registry`] shows all allocations to readers outside of the agent's loop.

use std::sync::Arc;

use orch_model::Allocation;
use orch_model::job::{JobType, NetworkMode, NetworkResource, TaskGroup};

pub(crate) mod checks;
pub(crate) mod dir;
mod disk_watch;
pub(crate) mod hooks;
mod load;
mod moved_address;
pub(crate) mod note;
mod pacing;
pub(crate) mod ports;
pub(crate) mod registry;
mod restarts;
pub(crate) mod runner;
mod sampler;
mod telemetry;
pub(crate) mod usage;
mod writer_leases;

use self::registry::Registry;
use self::usage::TaskMeter;
use crate::context::Context;
use crate::loops::Loops;
use crate::session::ServerContact;
use crate::watchdog::Watchdog;

/// Spawns the loops that watch all running allocations.
pub(crate) fn spawn_loops(loops: &mut Loops, context: &Arc<Context>, registry: &Registry, contact: Arc<ServerContact>) {
    let config = &context.config;
    loops.spawn(writer_leases::renew(Watchdog::new(&config.state_dir), registry.clone(), contact));
    loops.spawn(load::report_usage(Arc::clone(context), registry.clone()));
    loops.spawn(moved_address::watch(Arc::clone(context), registry.clone()));
    loops.spawn(sampler::run(Arc::clone(context), registry.clone()));
    loops.spawn_graceful(|stop| disk_watch::watch(Arc::clone(context), registry.clone(), stop));
    if config.telemetry.allocations {
        let meter = TaskMeter::new(Arc::clone(context), registry.clone());
        let output = Arc::clone(&context.measurements.metrics);
        loops.spawn(telemetry::publish(meter, registry.clone(), config.telemetry.interval, output));
    }
}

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
