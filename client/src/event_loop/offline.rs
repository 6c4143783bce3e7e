//! Stops allocations that must not run without contact to the servers: `disconnect.stop_on_client_after`.
//!
//! The servers replace them only after that time, so that no instance runs twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_model::job::TaskGroup;
use orch_model::{AllocId, Allocation, Nanos};
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tracing::warn;

use super::{AllocEntry, EventLoop};
use crate::alloc::runner::KillReason;
use crate::session::ServerContact;

/// Interval of checking the contact while an allocation depends on it.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of checks after which the time of the last contact is stored, for the agent's next start.
const CHECKS_PER_SAVE: u32 = 10;

/// The running allocations that depend on the contact with the servers.
#[derive(Debug)]
pub(super) struct OfflineLimits {
    contact: Arc<ServerContact>,
    /// Their `stop_on_client_after`, and since when they are tracked.
    limits: BTreeMap<AllocId, (Nanos, Instant)>,
    /// The shortest limit, by which the session paces its heartbeats.
    shortest: watch::Sender<Option<Duration>>,
    checks: Interval,
    checked: u32,
}

impl OfflineLimits {
    pub(super) fn new(contact: Arc<ServerContact>, shortest: watch::Sender<Option<Duration>>) -> Self {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { contact, limits: BTreeMap::new(), shortest, checks, checked: 0 }
    }

    pub(super) fn contact(&self) -> &ServerContact {
        &self.contact
    }

    /// Records the limit of an allocation, if it has one and runs.
    pub(super) fn track(&mut self, id: AllocId, entry: Option<&AllocEntry>) {
        let new = entry.filter(|entry| entry.runner.is_some()).and_then(|entry| limit(&entry.alloc));
        if new == self.limits.get(&id).map(|(limit, _)| *limit) {
            return;
        }
        match new {
            Some(limit) => drop(self.limits.insert(id, (limit, Instant::now()))),
            None => drop(self.limits.remove(&id)),
        }
        self.shortest.send_replace(self.limits.values().map(|(limit, _)| limit.to_std()).min());
    }

    /// The running allocations with a limit.
    pub(super) fn limited(&self) -> Vec<AllocId> {
        self.limits.keys().copied().collect()
    }

    /// Waits for the next check; for ever if no allocation has a limit. Cancel-safe.
    pub(super) async fn due(&mut self) {
        if self.limits.is_empty() {
            return std::future::pending().await;
        }
        self.checks.tick().await;
    }

    /// The allocations that must stop now.
    fn overdue(&self) -> Vec<AllocId> {
        // After a long heartbeat interval, the last contact is older than the limit of an allocation that has just come.
        let is_over = |(limit, since): &(Nanos, Instant)| {
            since.elapsed() >= self.contact.timeout() && self.contact.is_lost_for(limit.to_std())
        };
        self.limits.iter().filter(|(_, limit)| is_over(limit)).map(|(id, _)| *id).collect()
    }
}

fn limit(alloc: &Allocation) -> Option<Nanos> {
    alloc.task_group().and_then(TaskGroup::offline_limit)
}

impl EventLoop {
    /// Stops allocations that have run without contact for too long.
    pub(super) fn check_contact(&mut self) {
        for id in self.offline.overdue() {
            let runner = self.allocs.get(&id).and_then(|entry| entry.runner.as_ref());
            if runner.is_some_and(|runner| runner.stop(KillReason::Disconnected)) {
                warn!(alloc_id = %id, "no contact with a server for too long: stopping an allocation");
            }
        }
        self.offline.checked = self.offline.checked.wrapping_add(1);
        let has_had_contact = self.offline.contact.silence() < CHECK_INTERVAL * CHECKS_PER_SAVE;
        if self.offline.checked.is_multiple_of(CHECKS_PER_SAVE) && has_had_contact {
            self.save_meta();
        }
    }
}
