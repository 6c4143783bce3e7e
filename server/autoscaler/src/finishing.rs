//! Decides when the instances that a decrease has stopped may end.
//!
//! Such an allocation has a mark that delays its end. The leader clears the mark when no proxy reports open requests to
//! the instance.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::load::ServiceTraffic;
use orch_model::{AllocId, Allocation, JobKey, Nanos, Timestamp};
use orch_state::{JobRow, State};

use crate::readings::MAX_SILENCE;
use crate::traffic::ProxyId;

/// Time without a report of open requests after which an allocation counts as idle. Proxies report open requests each
/// second.
const QUIET: Nanos = Nanos::from_secs(3);

/// How long the last report of a silent proxy holds. A proxy serves on while its agent restarts, but cannot report.
const PROXY_ABSENCE: Nanos = Nanos::from_secs(60);

/// The allocations that finish their requests.
#[derive(Debug, Default)]
pub(crate) struct FinishingAllocs(BTreeMap<AllocId, OpenRequests>);

#[derive(Debug)]
struct OpenRequests {
    /// The last time at which there may have been an open request.
    last_busy: Timestamp,
    /// The proxies whose last report had an open request.
    proxies: BTreeSet<ProxyId>,
}

impl OpenRequests {
    const fn until(last_busy: Timestamp) -> Self {
        Self { last_busy, proxies: BTreeSet::new() }
    }

    fn have_ended(&self, now: Timestamp) -> bool {
        now.since(self.last_busy) >= if self.proxies.is_empty() { QUIET } else { PROXY_ABSENCE }
    }
}

impl FinishingAllocs {
    /// Adds the finishing allocations of a job.
    pub(crate) fn find(&mut self, state: &State, job: &JobKey, now: Timestamp) {
        for alloc in state.allocs_of_job(job).filter(|alloc| is_finishing(alloc)) {
            self.0.entry(alloc.id).or_insert(OpenRequests::until(now));
        }
    }

    pub(crate) fn record(&mut self, now: Timestamp, proxy: ProxyId, report: &[ServiceTraffic]) {
        // A report that only announces held requests leaves the open ones out.
        if report.iter().any(|traffic| traffic.period == Nanos::ZERO) {
            return;
        }
        for open in self.0.values_mut() {
            open.proxies.remove(&proxy);
        }
        for id in report.iter().flat_map(|traffic| traffic.busy_allocs.keys()) {
            let Some(open) = self.0.get_mut(id) else { continue };
            open.last_busy = now.max(open.last_busy);
            open.proxies.insert(proxy);
        }
    }

    /// The number of the open requests of finishing allocations in `traffic`.
    pub(crate) fn requests_in(&self, traffic: &ServiceTraffic) -> u32 {
        let own = traffic.busy_allocs.iter().filter(|(id, _)| self.0.contains_key(id));
        own.fold(0, |sum, (_, open)| sum.saturating_add(*open))
    }

    /// Finds all finishing allocations, also in jobs that have lost their policy under an earlier leader. Proxies get
    /// time to reconnect.
    pub(crate) fn restart(&mut self, state: &State, now: Timestamp) {
        let finishing = state.allocs().filter(|alloc| is_finishing(alloc));
        self.0 = finishing.map(|alloc| (alloc.id, OpenRequests::until(now.plus(MAX_SILENCE)))).collect();
    }

    /// The allocations to release. They are named again until the state shows their release.
    pub(crate) fn due(&mut self, state: &State, now: Timestamp) -> Vec<AllocId> {
        let mut due = Vec::new();
        self.0.retain(|id, open| {
            let Some(alloc) = state.alloc(id).filter(|alloc| is_finishing(alloc)) else { return false };
            if open.have_ended(now) || !state.job_row(&alloc.job_key()).is_some_and(|row| may_stay(row, alloc)) {
                due.push(*id);
            }
            true
        });
        due
    }
}

/// A user's change ends the wait. An increase by the autoscaler does so only if it may need the allocation's room or data.
fn may_stay(row: &JobRow, alloc: &Allocation) -> bool {
    let group = alloc.group_name();
    let lacks_room = row.summary.get(group).is_some_and(|summary| summary.queued > 0);
    row.was_scaled_in(group) || row.last_autoscaling(group).is_some() && !lacks_room && alloc.can_run_beside_successor()
}

fn is_finishing(alloc: &Allocation) -> bool {
    alloc.transition.finishes_requests && !alloc.is_client_terminal()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::load::ProxyKind;
    use orch_model::scaling::ScalingEvent;
    use orch_model::{EvalId, NodeId, testing};
    use orch_state::commands::{Autoscale, FormCluster, RegisterJob};
    use orch_state::{Command, Entry, RULES, apply};

    use super::*;

    #[test]
    fn requests_stay_open_while_their_proxy_is_silent_for_a_restart() {
        let at = |second| Timestamp(Nanos::from_secs(second).0);
        let id = AllocId::default();
        let proxy = (NodeId::default(), ProxyKind::Ingress);
        let mut finishing = FinishingAllocs([(id, OpenRequests::until(at(1)))].into());
        let busy = ServiceTraffic { period: Nanos::from_secs(1), busy_allocs: [(id, 2)].into(), ..Default::default() };
        assert_eq!(finishing.requests_in(&busy), 2);
        finishing.record(at(2), proxy, &[busy]);
        finishing.record(at(9), (NodeId::default(), ProxyKind::Relay), &[]);
        finishing.record(at(9), proxy, &[ServiceTraffic { held: 1, ..Default::default() }]);
        assert_eq!([30, 62].map(|second| finishing.0[&id].have_ended(at(second))), [false, true]);
        finishing.record(at(30), proxy, &[]);
        assert!(finishing.0[&id].have_ended(at(30)));
    }

    #[test]
    fn an_increase_ends_the_wait_only_if_it_needs_the_room_or_the_data() {
        let mut state = State::default();
        let commit = |state: &mut State, index, command| apply(state, index, &Entry::new(RULES, Timestamp(1), command));
        let mut job = testing::job("web", 1);
        let scaling = serde_json::json!({ "Min": 1, "Max": 2, "Policy": { "check": { "a": {} } } });
        job.task_groups[0].scaling = serde_json::from_value(scaling).unwrap();
        commit(&mut state, 1, Command::FormCluster(FormCluster { cluster_id: Default::default(), version: RULES }));
        commit(&mut state, 2, Command::RegisterJob(Box::new(RegisterJob::new(job.clone(), EvalId::default()))));
        let alloc = testing::alloc(1, state.job(&job.key()).unwrap());
        assert!(!may_stay(state.job_row(&job.key()).unwrap(), &alloc), "the last change is a user's");
        let increase = Autoscale {
            job: alloc.job.version_key(),
            group: "web".into(),
            from: 1,
            to: 2,
            message: String::new(),
            meta: [(ScalingEvent::CAUSE.to_owned(), "check".into())].into(),
            eval_id: EvalId::from_uuid(uuid::Uuid::max()),
        };
        commit(&mut state, 3, Command::Autoscale(Box::new(increase)));
        let mut row = JobRow::clone(state.job_row(&job.key()).unwrap());
        assert!(may_stay(&row, &alloc));
        job.task_groups[0].ephemeral_disk.get_or_insert_default().sticky = true;
        assert!(!may_stay(&row, &testing::alloc(1, &Arc::new(job))));
        Arc::make_mut(&mut row.summary).get_mut("web").unwrap().queued = 1;
        assert!(!may_stay(&row, &alloc));
    }
}
