//! Failed services that run again while the node has no server to replace them.
//!
//! The node follows the group's `reschedule` policy. The servers may know of the failure, and then ignore all further
//! reports. So the node asks for the allocation again in its next session, and stops it if it has ended for them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_client_rules::offline::may_retry;
use orch_model::allocation::{ClientStatus, EventKind, TaskEvent, TaskState};
use orch_model::job::{ReschedulePolicy, UpdateStrategy};
use orch_model::{AllocId, Allocation, Nanos, StateIndex, Timestamp};
use tokio::time::Instant;
use tracing::warn;

use super::collection::ended_at;
use super::{AllocEntry, EventLoop};
use crate::state::StoredTask;

/// How often a retry that is due checks whether it may begin.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The failed allocations that may run again.
#[derive(Debug)]
pub(super) struct Retries {
    due: BTreeMap<AllocId, Instant>,
    agent_started: Timestamp,
}

impl Retries {
    pub(super) const fn new(agent_started: Timestamp) -> Self {
        Self { due: BTreeMap::new(), agent_started }
    }
}

impl EventLoop {
    /// Sets the time at which an allocation whose runner has ended runs again, if it has failed.
    pub(super) fn plan_retry(&mut self, id: AllocId) {
        let Some((entry, policy)) = self.retryable(id) else { return };
        let failed_at = ended_at(entry);
        let Some(delay) = policy.delay_after(&entry.alloc.reschedules, failed_at) else { return };
        let wait = if self.has_failed_before_reboot(entry) {
            // Switching a box off and on is the one repair that its users know.
            self.offline_delay(id)
        } else {
            Some(
                failed_at
                    .plus(delay)
                    .since(self.context.clock.now())
                    .clamp(Nanos::ZERO, delay.max(Nanos::ZERO))
                    .to_std(),
            )
        };
        self.retries.due.extend(wait.and_then(|wait| Instant::now().checked_add(wait)).map(|at| (id, at)));
    }

    /// When [`Self::retry_failed`] has something to do.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.retries.due.values().min().copied().filter(|_| !self.desired.is_in_sync())
    }

    pub(super) fn retry_failed(&mut self) {
        let now = Instant::now();
        let due: Vec<_> = self.retries.due.extract_if(.., |_, at| *at <= now).map(|(id, _)| id).collect();
        for id in due {
            let Some((entry, _)) = self.retryable(id) else { continue };
            let contact = self.offline.contact();
            // A change of servers is no lost link.
            let is_long = self.has_failed_before_reboot(entry) || contact.silence() >= contact.timeout();
            let is_cut_off = is_long && !self.context.servers.is_connected();
            let has_stand_in = self.stand_ins.values().any(|stand_in| stand_in.successor == id);
            if is_cut_off && !has_stand_in {
                self.run_again(id);
            } else {
                self.retries.due.insert(id, now + CHECK_INTERVAL);
            }
        }
    }

    pub(super) fn cancel_retry(&mut self, id: AllocId) {
        self.retries.due.remove(&id);
    }

    fn has_failed_before_reboot(&self, entry: &AllocEntry) -> bool {
        self.rebooted && ended_at(entry) <= self.retries.agent_started
    }

    /// A failed allocation that is still wanted and may start without a server, with its policy.
    fn retryable(&self, id: AllocId) -> Option<(&AllocEntry, &ReschedulePolicy)> {
        let entry = self.allocs.get(&id).filter(|entry| may_retry(self, entry.local()))?;
        let alloc = &entry.alloc;
        let group = alloc.task_group()?;
        // Such a version is not tried again on a node where it has failed.
        let is_given_up =
            entry.is_on_trial() && alloc.update_strategy().is_some_and(UpdateStrategy::tolerates_failures);
        let may_run = self.offline_delay(id).is_some() && !is_given_up;
        Some((entry, alloc.job.reschedule_policy_of(group).filter(|_| may_run)?))
    }

    fn run_again(&mut self, id: AllocId) {
        let Some((entry, policy)) = self.retryable(id) else { return };
        warn!(alloc_id = %id, "no server can replace a failed allocation: restarting it on this node");
        let now = self.context.clock.now();
        let alloc = Arc::new(Allocation {
            client_status: ClientStatus::Pending,
            reschedules: policy.history_after(&entry.alloc, ended_at(entry), now),
            // Older than any version of the servers, so that the next inventory brings theirs.
            alloc_modify_index: StateIndex::default(),
            ..(*entry.alloc).clone()
        });
        let states = Arc::clone(entry.tasks());
        for (task, ended) in alloc.task_group().into_iter().flat_map(|group| &group.tasks).zip(&*states) {
            let stored = next_run(ended, now);
            self.context.state.put_task(id, &task.name, &stored);
            self.earlier_tasks.put(id, &task.name, stored);
        }
        self.desired.outdate(id);
        if let Some(entry) = self.allocs.get_mut(&id) {
            entry.alloc = alloc;
        }
        self.save_alloc(id);
        self.start(id);
    }
}

/// The record with which a task that has ended starts again, with its files and its history.
fn next_run(ended: &TaskState, now: Timestamp) -> StoredTask {
    let restarts = ended.restarts.saturating_add(1);
    let mut state = TaskState { restarts, last_restart: now, events: ended.events.clone(), ..TaskState::default() };
    let reason = "No server can replace the failed allocation".into();
    state.note(TaskEvent::new(now, EventKind::Restarting { reason, delay: Nanos::ZERO }));
    StoredTask { run: restarts, state, ..StoredTask::default() }
}
