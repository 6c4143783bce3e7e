//! Status updates: from the runners to the registry, the metrics and the servers.

use std::time::Duration;

use orch_client_rules::reports;
use orch_model::allocation::{AllocUpdate, ClientStatus, TaskRunState, TaskState};
use orch_model::units::Usage;
use orch_model::{AllocId, Allocation};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tracing::debug;

use super::{AllocEntry, EventLoop, LoopChannels, traces};
use crate::alloc::dir::AllocDir;
use crate::metrics::{self, Queues};
use crate::node_metrics::AllocFigures;
use crate::session::ClientMessage;

/// Minimum time between two updates of the gauges. They cover all allocations, so updating them for each change would
/// be quadratic.
const GAUGE_INTERVAL: Duration = Duration::from_secs(1);

/// Schedules updates of the gauges.
#[derive(Debug)]
pub(super) struct GaugeTimer {
    interval: Interval,
    outdated: bool,
}

impl GaugeTimer {
    pub(super) fn new() -> Self {
        let mut interval = interval(GAUGE_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { interval, outdated: true }
    }

    pub(super) fn set_outdated(&mut self) {
        self.outdated = true;
    }

    /// Waits until the gauges are outdated and may be updated. Cancel-safe.
    pub(super) async fn due(&mut self) {
        if !self.outdated {
            return std::future::pending().await;
        }
        self.interval.tick().await;
    }
}

impl EventLoop {
    /// Handles a report of a runner.
    pub(super) fn take_update(&mut self, update: AllocUpdate) {
        let id = update.id;
        let Some(entry) = self.allocs.get_mut(&id) else { return };
        traces::record_starts(entry, &update, &self.context.clock);
        if entry.status() != update.client_status || entry.update.is_none() {
            debug!(alloc_id = %id, status = %update.client_status, "allocation status changed");
            metrics::alloc_became(update.client_status);
            match update.client_status {
                ClientStatus::Running => {
                    entry.received_at.take().into_iter().for_each(|at| metrics::alloc_started(at.elapsed()));
                }
                ClientStatus::Complete | ClientStatus::Failed => {
                    entry.stopping_since.take().into_iter().for_each(|at| metrics::alloc_stopped(at.elapsed()));
                }
                ClientStatus::Pending | ClientStatus::Lost | ClientStatus::Unknown => {}
            }
        }
        // The first update after a restart of the agent repeats what has happened before.
        let had_failed = entry.update.is_none() || entry.has_failed();
        let was_held = entry.is_held();
        entry.health = update.health.or(entry.health);
        entry.update = Some(update.clone());
        let fails = !had_failed && entry.has_failed();
        let begins_hold = !was_held && entry.is_held();
        if !entry.removed {
            self.outbox.put(update);
        }
        self.publish(id);
        if fails {
            // If the link has died silently, the node goes back once the session ends.
            self.context.servers.probe.notify_one();
            self.fall_back(id, !self.desired.is_in_sync());
        }
        if begins_hold {
            // A successor that waits must now tell the servers why.
            self.start_replacements(id);
        }
    }

    /// Reports allocations whose status the servers don't know, because the node was disconnected.
    pub(super) fn report_again(&mut self, unknown: &[AllocId]) {
        for id in unknown {
            if self.allocs.get(id).is_some_and(|entry| !entry.removed) {
                self.repeat_update(*id);
            }
        }
    }

    /// Queues the last update of an allocation again, unless one is queued.
    pub(super) fn repeat_update(&mut self, id: AllocId) {
        let Some(entry) = self.allocs.get(&id).filter(|_| !self.outbox.contains(id)) else { return };
        let Some(update) = &entry.update else {
            // The states of its tasks went with its directory, before the agent restarted.
            if entry.collected {
                self.report_lost(id);
            }
            return;
        };
        let client_status = reports::repeated_status(entry.local());
        self.outbox.put(AllocUpdate { client_status, health: None, ..update.clone() });
    }

    /// Whether an allocation that is new to this node has run here, and was collected before a restore brought it back.
    pub(super) fn has_collected(&self, alloc: &Allocation) -> bool {
        reports::was_collected(alloc) && !AllocDir::new(&self.context.config.alloc_dir, alloc.id).root().exists()
    }

    /// Has the servers replace an allocation of which nothing is left. Run again, it would be taken for older than its own
    /// successors, and would not follow a volume that has moved.
    pub(super) fn report_lost(&mut self, id: AllocId) {
        let Some(entry) = self.allocs.get_mut(&id) else { return };
        let tasks =
            entry.alloc.tasks.iter().map(|task| TaskState { state: TaskRunState::Dead, ..task.clone() }).collect();
        let update = AllocUpdate { id, client_status: ClientStatus::Lost, tasks, health: None, services: None };
        entry.collected = true;
        entry.update = Some(update.clone());
        self.outbox.put(update);
    }

    /// Sends the next batch of updates, unless one is in flight. Returns when to call again, if it still collects them.
    pub(super) fn send_updates(&mut self) -> Option<Instant> {
        if !self.desired.is_in_sync() {
            return None;
        }
        let now = Instant::now();
        if let Some(end) = self.outbox.collects_until(now) {
            return Some(end);
        }
        let allocs = &self.allocs;
        let stand_ins = &self.stand_ins;
        let may_send = |update: &AllocUpdate| {
            let is_given_up = allocs.get(&update.id).is_some_and(|entry| reports::is_given_up(&entry.alloc));
            !is_given_up || update.client_status.is_terminal() || stand_ins.contains_key(&update.id)
        };
        if let Some(batch) = self.outbox.next_batch(now, may_send)
            && !self.send(ClientMessage::Updates(batch))
        {
            self.outbox.disconnected();
        }
        None
    }

    /// The servers have committed all updates up to `sequence`.
    pub(super) fn updates_committed(&mut self, sequence: u64) {
        if let Some(sent_at) = self.outbox.committed(sequence) {
            metrics::updates_committed(sent_at.elapsed());
            metrics::updates_waiting(self.outbox.len());
        }
    }

    pub(super) fn set_gauges(&mut self) {
        self.gauges.outdated = false;
        let mut counts = AllocFigures::default();
        for (id, entry) in &self.allocs {
            count(&mut counts, entry, self.waiting.contains(id));
        }
        metrics::updates_waiting(self.outbox.len());
        let LoopChannels { events, messages, requests, .. } = &self.channels;
        let queues = Queues {
            reports: self.runners.updates.1.len(),
            session: events.len(),
            outgoing: messages.max_capacity() - messages.capacity(),
            requests: requests.len(),
        };
        queues.publish();
        let node = self.context.node.description.borrow();
        let resources = &node.resources;
        let reserved = &node.reserved;
        let total = Usage { cpu: resources.cpu, memory: resources.memory, disk: resources.disk };
        let reserved = Usage { cpu: reserved.cpu, memory: reserved.memory, disk: reserved.disk };
        counts.unallocated = total.saturating_sub(reserved).saturating_sub(counts.allocated);
        *self.context.measurements.metrics.allocs.lock() = counts;
        self.channels.status.send_if_modified(|status| {
            status.running = counts.running;
            // The session reads it with the next heartbeat.
            false
        });
    }
}

/// Adds an allocation to the figures. `is_waiting` says whether it waits for its predecessor.
fn count(counts: &mut AllocFigures, entry: &AllocEntry, is_waiting: bool) {
    let alloc = &entry.alloc;
    let group = entry.alloc.task_group();
    if !entry.status().is_terminal() {
        counts.allocated = counts.allocated.saturating_add(alloc.usage);
        let limit = group.filter(|_| alloc.oversubscribed).and_then(|group| group.ask().ok()?.memory_max);
        counts.max_memory = counts.max_memory.saturating_add(limit.unwrap_or(alloc.usage.memory).0);
    }
    match entry.status() {
        ClientStatus::Pending | ClientStatus::Unknown => {
            let migrates = group.and_then(|group| group.ephemeral_disk.as_ref()).is_some_and(|disk| disk.migrate);
            counts.pending += 1;
            counts.blocked += u32::from(is_waiting);
            counts.migrating += u32::from(!is_waiting && migrates && alloc.previous.is_some());
        }
        ClientStatus::Running => counts.running += 1,
        ClientStatus::Complete | ClientStatus::Failed | ClientStatus::Lost => counts.terminal += 1,
    }
    for task in entry.update.as_ref().map_or(&alloc.tasks, |update| &update.tasks).iter() {
        match task.state {
            TaskRunState::Pending => counts.tasks_pending += 1,
            TaskRunState::Running => counts.tasks_running += 1,
            TaskRunState::Dead => counts.tasks_dead += 1,
        }
    }
}
