//! Invariants of the simulation, one per file. Some hold after every log entry, the others only in a settled cluster.

use crate::cluster::Cluster;

mod consistent_state;
mod deployments_end;
mod desired_count;
mod evaluations_end;
pub(crate) mod launches;
mod nodes_run_desired_allocs;
mod reachable_nodes;
mod registrations;
pub(crate) mod rolling_limits;
mod scaling_bounds;
mod steps;
pub(crate) mod sticky_disks;
mod stopped_allocs_end;
mod terminal_allocs;
mod unique_names;

pub(crate) use reachable_nodes::ClientContacts;
pub(crate) use registrations::Registrations;
pub(crate) use steps::SucceededSteps;
pub(crate) use terminal_allocs::TerminalAllocs;

/// Checks the invariants that hold after every log entry.
pub(crate) fn after_entry(cluster: &mut Cluster) {
    consistent_state::check(&cluster.state);
    scaling_bounds::check(&cluster.state);
    cluster.terminal_allocs.check(&cluster.state);
    cluster.registrations.check(&cluster.state);
}

/// Checks the invariants of a settled cluster.
pub(crate) fn settled(cluster: &mut Cluster) {
    evaluations_end::check(&cluster.state, &cluster.leader);
    deployments_end::check(&cluster.state);
    unique_names::check(&cluster.state);
    desired_count::check(&cluster.state, cluster.now().wall);
    stopped_allocs_end::check(&cluster.state);
    nodes_run_desired_allocs::check(&cluster.state, &cluster.clients);
}
