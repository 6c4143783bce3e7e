//! The allocations of a group, counted in one pass.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, ServiceStatus};
use orch_model::{Allocation, Job};
use orch_state::State;

use crate::alloc_why::cause::running_prestart;

/// Numbers of allocations that should run. Canaries that run beside the others count in `overdue` and `by_version` only.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Includes the paused ones.
    pub(super) pending: usize,
    pub(super) paused: usize,
    pub(super) running: usize,
    /// Running, and passing their checks.
    pub(super) ready: usize,
    /// With a service that was ready and now fails its check.
    pub(super) critical: usize,
    pub(super) complete: usize,
    /// Of the current version, and ended by `max_run_duration`.
    pub(super) overdue: usize,
    pub(super) unknown: usize,
    /// Excludes replaced allocations.
    pub(super) by_version: BTreeMap<(Reverse<u64>, ClientStatus), u64>,
}

impl Tally {
    pub(super) fn count(state: &State, job: &Job, allocs: &[&Arc<Allocation>]) -> Self {
        let mut tally = Self::default();
        let counts_canaries = job.runs_on_every_node();
        for alloc in allocs.iter().filter(|alloc| !alloc.desired.is_stop()) {
            let is_overdue = alloc.client_status == ClientStatus::Complete && alloc.exceeded_max_run();
            tally.overdue += usize::from(is_overdue && alloc.job.version == job.version);
            if state.is_latest(alloc) {
                *tally.by_version.entry((Reverse(alloc.job.version), alloc.client_status)).or_default() += 1;
            }
            if alloc.canary && !counts_canaries {
                continue;
            }
            match alloc.client_status {
                ClientStatus::Pending => tally.pending += 1,
                ClientStatus::Running => tally.running += 1,
                // A service that has only ended, as after a restore, is not done: it gets a replacement.
                ClientStatus::Complete => tally.complete += usize::from(job.is_batch() || state.has_done_work(alloc)),
                ClientStatus::Unknown => tally.unknown += 1,
                ClientStatus::Failed | ClientStatus::Lost => {}
            }
            tally.paused += usize::from(alloc.is_paused());
            tally.ready += usize::from(alloc.is_ready() && running_prestart(alloc).is_none());
            tally.critical +=
                usize::from(alloc.service_instances().any(|instance| instance.status() == ServiceStatus::Critical));
        }
        tally
    }
}
