//! Decides when the instances that a decrease has stopped may end.

use std::collections::BTreeMap;

use orch_model::load::ServiceTraffic;
use orch_model::{AllocId, Allocation, JobKey, Nanos, Timestamp};
use orch_state::State;

use crate::readings::MAX_SILENCE;

/// Time without a report of open requests after which there are none. Proxies report them each second.
const QUIET: Nanos = Nanos::from_secs(3);

/// The allocations that finish their requests, each with the last time at which it may have had one.
#[derive(Debug, Default)]
pub(crate) struct FinishingAllocs(BTreeMap<AllocId, Timestamp>);

impl FinishingAllocs {
    /// Adds those of a job.
    pub(crate) fn find(&mut self, state: &State, job: &JobKey, now: Timestamp) {
        for alloc in state.allocs_of_job(job).filter(|alloc| is_finishing(alloc)) {
            self.0.entry(alloc.id).or_insert(now);
        }
    }

    pub(crate) fn record(&mut self, now: Timestamp, traffic: &ServiceTraffic) {
        for id in &traffic.busy_allocs {
            self.0.entry(*id).and_modify(|busy| *busy = now.max(*busy));
        }
    }

    /// Finds all of them, also those of jobs that have lost their policy under an earlier leader. Proxies get time to reconnect.
    pub(crate) fn restart(&mut self, state: &State, now: Timestamp) {
        self.0 =
            state.allocs().filter(|alloc| is_finishing(alloc)).map(|alloc| (alloc.id, now.plus(MAX_SILENCE))).collect();
    }

    /// The allocations to release. They are named again until the state shows their release.
    pub(crate) fn due(&mut self, state: &State, now: Timestamp) -> Vec<AllocId> {
        let mut due = Vec::new();
        self.0.retain(|id, busy| {
            let Some(alloc) = state.alloc(id).filter(|alloc| is_finishing(alloc)) else { return false };
            // After a stop, a new version or an increase, a successor may be waiting for its place.
            let may_stay = state.job_row(&alloc.job_key()).is_some_and(|row| row.was_scaled_in(alloc.group_name()));
            if !may_stay || now.since(*busy) >= QUIET {
                due.push(*id);
            }
            true
        });
        due
    }
}

fn is_finishing(alloc: &Allocation) -> bool {
    alloc.transition.finishes_requests && !alloc.is_client_terminal()
}
