//! The client's event loop. It owns the node's allocations and their runners, receives their desired state from the servers,
//! and returns status updates.
//!
//! The loop never waits for a runner, so runners may wait for the loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::{AllocId, Allocation};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

mod collection;
mod departure;
mod desired;
mod handover;
mod interruption;
mod offline;
mod outbox;
mod removal;
mod reporting;
mod restore;
mod retries;
mod runners;
mod succession;
mod traces;

use self::collection::Collection;
use self::departure::Departure;
use self::desired::DesiredAllocs;
use self::offline::OfflineLimits;
use self::outbox::Outbox;
use self::reporting::GaugeTimer;
use self::restore::{EarlierTasks, RebootHold};
use self::retries::Retries;
use self::runners::Runners;
use self::succession::KeptDisks;
use crate::alloc::registry::{AllocView, Registry};
use crate::alloc::runner::{KillReason, RunnerHandle};
use crate::config::ShutdownDrain;
use crate::context::Context;
use crate::session::{AgentStatus, AllocDelta, ClientMessage, ServerContact, SessionEvent};
use crate::state::{StandIn, StoredAlloc, StoredMeta, StoredState};

/// A request through the agent's handle.
#[derive(Debug)]
pub(crate) enum LoopRequest {
    /// Stops all tasks, and replies once none is running. No further ones are started.
    StopAll { reply: oneshot::Sender<()> },
    /// The same when the machine shuts down: in order, and so that they start again after the boot.
    InterruptAll { reply: oneshot::Sender<()> },
    /// Drains this node, and replies once a server has begun with it.
    Drain { drain: ShutdownDrain, reply: oneshot::Sender<()> },
    /// Replies once all allocations that this drain moves have ended and the servers know it.
    AwaitEmpty { drain: ShutdownDrain, reply: oneshot::Sender<()> },
    /// A successor on another node has read the ephemeral disk of this allocation to its end.
    DiskSent(AllocId),
    /// Removes the directory of one terminal allocation, or the directories of all.
    Collect { alloc: Option<AllocId>, reply: oneshot::Sender<CollectOutcome> },
    /// Replaces the learned servers, until one of them announces its own list.
    SetServers { addresses: Vec<String>, reply: oneshot::Sender<()> },
}

/// Result of collecting a single allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CollectOutcome {
    Collected,
    StillRunning,
    UnknownAlloc,
}

/// Connects the loop with the session and the agent's handle.
#[derive(Debug)]
pub(crate) struct LoopChannels {
    pub(crate) events: mpsc::Receiver<SessionEvent>,
    pub(crate) messages: mpsc::Sender<ClientMessage>,
    pub(crate) requests: mpsc::Receiver<LoopRequest>,
    pub(crate) status: watch::Sender<AgentStatus>,
    pub(crate) servers: watch::Sender<Vec<String>>,
    pub(crate) contact: Arc<ServerContact>,
    /// Takes the shortest `stop_on_client_after` of the running allocations.
    pub(crate) offline_limit: watch::Sender<Option<std::time::Duration>>,
    /// Whether the node leaves the cluster when the agent stops.
    pub(crate) leaving: Arc<AtomicBool>,
}

/// An allocation of this node.
#[derive(Debug)]
struct AllocEntry {
    alloc: Arc<Allocation>,
    /// Whether garbage collection has removed its directory.
    collected: bool,
    runner: Option<RunnerHandle>,
    /// The runner's latest report.
    update: Option<AllocUpdate>,
    /// The verdict of its health check for its deployment.
    health: Option<bool>,
    /// Whether the servers have removed it. Its entry goes once nothing of it runs and its directory is removed.
    removed: bool,
    /// Time at which it was received, to measure its start. `None` once it runs.
    received_at: Option<Instant>,
    /// Time at which the servers asked to stop it, to measure the stop. `None` once it has ended.
    stopping_since: Option<Instant>,
}

impl AllocEntry {
    fn new(alloc: Arc<Allocation>, collected: bool) -> Self {
        let received_at = None;
        let stopping_since = None;
        Self { alloc, collected, runner: None, update: None, health: None, removed: false, received_at, stopping_since }
    }

    fn status(&self) -> ClientStatus {
        self.update.as_ref().map_or(self.alloc.client_status, |update| update.client_status)
    }

    fn is_starting(&self) -> bool {
        self.runner.is_some() && self.status() == ClientStatus::Pending
    }
}

/// The agent's loop.
#[derive(Debug)]
pub(crate) struct EventLoop {
    context: Arc<Context>,
    channels: LoopChannels,
    registry: Registry,
    meta: StoredMeta,
    desired: DesiredAllocs,
    outbox: Outbox,
    allocs: BTreeMap<AllocId, AllocEntry>,
    runners: Runners,
    /// Allocations that start once the one they replace has ended.
    waiting: BTreeSet<AllocId>,
    /// Outdated allocations that run on: see [`handover`].
    stand_ins: BTreeMap<AllocId, StandIn>,
    /// Allocations that this node has gone back to. It does so again if the servers' next attempt fails, too.
    fallbacks: BTreeSet<AllocId>,
    kept_disks: KeptDisks,
    retries: Retries,
    earlier_tasks: EarlierTasks,
    /// Whether the machine was rebooted since the agent last ran.
    rebooted: bool,
    hold: RebootHold,
    offline: OfflineLimits,
    /// Whether leftovers of unknown allocations were removed, which needs a complete inventory.
    swept: bool,
    collection: Collection,
    /// Removals in progress; the removal of an allocation's directory returns its ID.
    cleanups: JoinSet<Option<AllocId>>,
    gauges: GaugeTimer,
    /// Whether no more tasks are started.
    stopped: bool,
    /// Whether the machine shuts down.
    is_interrupting: bool,
    stop_reply: Option<oneshot::Sender<()>>,
    departure: Departure,
}

/// After a power cut, the time since the clock was last stored does not count as an age.
const CLOCK_SAVE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(3600);

impl EventLoop {
    pub(crate) fn new(
        context: Arc<Context>,
        channels: LoopChannels,
        registry: Registry,
        stored: StoredState,
        rebooted: bool,
    ) -> Self {
        let StoredState { meta, allocs, tasks, volumes: _, networks: _, consul_tokens: _, node_metadata: _ } = stored;
        let known = allocs.iter().map(|(id, stored)| (*id, stored.alloc.alloc_modify_index)).collect();
        let mut agent = Self {
            desired: DesiredAllocs::new(known, meta.seen_index),
            collection: Collection::new(&context.config.gc),
            offline: OfflineLimits::new(Arc::clone(&channels.contact), channels.offline_limit.clone()),
            retries: Retries::new(context.clock.now()),
            context,
            channels,
            registry,
            meta,
            outbox: Outbox::default(),
            allocs: BTreeMap::new(),
            runners: Runners::new(),
            waiting: BTreeSet::new(),
            stand_ins: BTreeMap::new(),
            fallbacks: BTreeSet::new(),
            kept_disks: KeptDisks::default(),
            earlier_tasks: EarlierTasks::new(tasks),
            rebooted,
            hold: RebootHold::default(),
            swept: false,
            cleanups: JoinSet::new(),
            gauges: GaugeTimer::new(),
            stopped: false,
            is_interrupting: false,
            stop_reply: None,
            departure: Departure::default(),
        };
        for (id, StoredAlloc { alloc, collected, stand_in, removed }) in allocs {
            if removed {
                agent.kept_disks.keep(id);
            }
            let health = agent.context.state.health(id).filter(|health| Some(health.deployment) == alloc.deployment_id);
            let health = health.and_then(|health| health.healthy);
            agent.fallbacks.extend(stand_in.filter(|stand_in| stand_in.is_fallback).map(|_| id));
            agent.stand_ins.extend(stand_in.map(|stand_in| (id, stand_in)));
            let job = agent.desired.shared_job(&alloc.job);
            agent.allocs.insert(
                id,
                AllocEntry { health, removed, ..AllocEntry::new(Arc::new(alloc.with_job(job)), collected) },
            );
            agent.publish(id);
        }
        agent
    }

    /// Runs until `shutdown`. Tasks keep running without the agent.
    ///
    /// Returns the receiver of session events: the session ends later, and must not block on a closed or full queue.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> mpsc::Receiver<SessionEvent> {
        self.restore().await;
        let mut awaits_link = false;
        let (_, mut clock_steps) = self.context.clock.steady();
        let mut clock_saves = tokio::time::interval_at(Instant::now() + CLOCK_SAVE_INTERVAL, CLOCK_SAVE_INTERVAL);
        loop {
            if !std::mem::replace(&mut awaits_link, self.settle_stand_ins()) && awaits_link {
                // The next regular heartbeat may be minutes away.
                self.context.servers.probe.notify_one();
            }
            let next_batch = self.send_updates();
            self.reply_if_stopped();
            self.reply_if_empty();
            let next_retry = self.next_retry();
            let next_expiry = self.kept_disks.next_expiry();
            tokio::select! {
                () = shutdown.cancelled() => break,
                Some(event) = self.channels.events.recv() => self.handle_event(event),
                Some(request) = self.channels.requests.recv() => self.handle_request(request),
                Some(update) = self.runners.updates.1.recv() => self.take_update(update),
                Some(ended) = self.runners.tasks.join_next() => self.runner_ended(ended),
                Some(cleaned) = self.cleanups.join_next() => self.cleanup_ended(cleaned),
                step = self.collection.next_step() => self.collect_step(step),
                () = reached(next_batch) => {}
                () = reached(next_retry) => self.retry_failed(),
                () = reached(next_expiry) => self.expire_kept_disks(),
                () = self.gauges.due() => self.set_gauges(),
                () = self.hold.expired() => self.release_services(),
                () = self.offline.due() => self.check_contact(),
                () = clock_steps.stepped() => self.save_meta(),
                _ = clock_saves.tick() => self.save_meta(),
                () = tokio::time::sleep(handover::LINK_CHECK_INTERVAL), if awaits_link => {}
            }
        }
        if self.channels.leaving.load(Ordering::Relaxed) {
            self.stop_online_only().await;
        }
        self.detach().await;
        self.channels.events
    }

    /// Ends all runners, leaving their tasks to the agent's next start.
    async fn detach(&mut self) {
        self.runners.detach.cancel();
        while !self.runners.tasks.is_empty() || !self.cleanups.is_empty() {
            tokio::select! {
                // The local state has what these updates report.
                Some(_update) = self.runners.updates.1.recv() => {}
                Some(_ended) = self.runners.tasks.join_next() => {}
                Some(_cleaned) = self.cleanups.join_next() => {}
            }
        }
        self.save_meta();
    }

    fn handle_event(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Opened { cluster_id } => {
                if self.meta.hardware != self.context.node.instance.hardware {
                    self.meta.hardware.clone_from(&self.context.node.instance.hardware);
                    self.context.state.put_meta(&self.meta);
                }
                self.desired.opened();
                if self.meta.cluster_id != cluster_id {
                    info!(cluster_id, "joined a cluster");
                    self.meta.cluster_id = cluster_id;
                }
                self.save_meta();
                self.request_drain();
            }
            SessionEvent::Security => self.save_meta(),
            SessionEvent::Servers(servers) => self.update_servers(servers),
            SessionEvent::Inventory { index, items, unknown } => {
                self.report_again(&unknown);
                let diff = self.desired.inventory(index, &items);
                for id in diff.removed {
                    self.remove_forgotten(id);
                }
                if !diff.needed.is_empty() {
                    self.send(ClientMessage::Need(diff.needed));
                }
                self.save_meta();
                self.after_sync();
            }
            SessionEvent::Delta(delta) => self.apply_delta(delta),
            SessionEvent::Committed(sequence) => self.updates_committed(sequence),
            SessionEvent::Draining => self.drain_began(),
            SessionEvent::Closed => {
                self.desired.closed();
                self.outbox.disconnected();
                // The link may have been dead for some time.
                let unreported =
                    self.allocs.iter().filter(|(id, entry)| entry.has_failed() && self.outbox.contains(**id));
                for id in unreported.map(|(id, _)| *id).collect::<Vec<_>>() {
                    self.fall_back(id, true);
                }
            }
        }
    }

    fn apply_delta(&mut self, delta: AllocDelta) {
        let changes = self.desired.apply(delta);
        // Known allocations first: a new one may have to wait for a known one that is to stop.
        let (known, mut new): (Vec<_>, Vec<_>) =
            changes.changed.into_iter().partition(|alloc| self.allocs.contains_key(&alloc.id));
        new.sort_by_key(|alloc| alloc.create_index);
        let stopped: Vec<_> = known.iter().filter(|alloc| alloc.is_terminal()).map(|alloc| alloc.id).collect();
        known.into_iter().for_each(|alloc| self.apply_alloc(alloc));
        new.iter().for_each(|alloc| self.assign_stand_in(alloc));
        stopped.into_iter().for_each(|id| self.stop_unless_standing_in(id));
        new.into_iter().for_each(|alloc| self.apply_alloc(alloc));
        for id in changes.removed {
            self.cancel_retry(id);
            self.remove_alloc(id);
        }
        self.save_meta();
        self.after_sync();
    }

    /// Tells the runner of an allocation that the servers have stopped it.
    fn stop_unless_standing_in(&mut self, id: AllocId) {
        let Some(entry) = self.allocs.get_mut(&id) else { return };
        let Some(runner) = &entry.runner else { return };
        let stop = (!self.stand_ins.contains_key(&id)).then(|| handover::stop_reason(&entry.alloc));
        if stop.is_some() {
            entry.stopping_since.get_or_insert_with(Instant::now);
            self.context.storage.volumes.note_stop(id);
        }
        runner.update(Arc::clone(&entry.alloc), stop);
    }

    /// Applies the desired state of one allocation, except the stop of a running one.
    fn apply_alloc(&mut self, alloc: Arc<Allocation>) {
        let id = alloc.id;
        let stop = alloc.is_terminal();
        self.kept_disks.release(id);
        if !stop {
            // After a revert or a restore, the servers want a stand-in again.
            self.stand_ins.remove(&id);
            self.fallbacks.remove(&id);
        }
        let returns = self.allocs.get(&id).is_some_and(|entry| entry.removed);
        if returns {
            // A restore has brought it back. Its updates were dropped while it was removed.
            self.repeat_update(id);
        }
        match self.allocs.get_mut(&id) {
            Some(entry) => {
                if entry.alloc.deployment_id != alloc.deployment_id {
                    self.outbox.drop_health(id);
                    entry.health = None;
                }
                entry.alloc = Arc::clone(&alloc);
                entry.removed = false;
                if let Some(runner) = &entry.runner {
                    if !stop {
                        runner.update(alloc, None);
                    }
                    // They may have waited only for this update.
                    self.start_replacements(id);
                } else if stop && self.waiting.contains(&id) || returns && entry.update.is_none() {
                    self.start(id);
                }
            }
            None => {
                let entry =
                    AllocEntry { received_at: Some(Instant::now()), ..AllocEntry::new(Arc::clone(&alloc), false) };
                self.allocs.insert(id, entry);
                self.collection.hurry();
                if self.has_collected(&alloc) {
                    self.report_lost(id);
                } else if !alloc.is_client_terminal() {
                    // Nothing runs or needs reporting if the servers know that it has ended. The sweep removes leftovers.
                    self.start(id);
                }
            }
        }
        self.save_alloc(id);
        self.publish(id);
    }

    /// Once all desired allocations are known: ends the hold after a reboot, and removes leftovers of unknown ones.
    fn after_sync(&mut self) {
        if !self.desired.is_in_sync() {
            return;
        }
        let held = self.hold.release();
        self.start_restored(held);
        if !self.swept {
            self.swept = true;
            self.sweep();
        }
    }

    /// Sends a message to the server. The queue has room for all that can be in flight, so an error means that the
    /// session ended.
    fn send(&self, message: ClientMessage) -> bool {
        self.channels.messages.try_send(message).is_ok()
    }

    fn handle_request(&mut self, request: LoopRequest) {
        match request {
            LoopRequest::StopAll { reply } => {
                self.stopped = true;
                self.stop_reply = Some(reply);
                for runner in self.allocs.values().filter_map(|entry| entry.runner.as_ref()) {
                    runner.stop(KillReason::Shutdown);
                }
            }
            LoopRequest::InterruptAll { reply } => {
                (self.stopped, self.is_interrupting) = (true, true);
                self.stop_reply = Some(reply);
                self.interrupt_next();
            }
            LoopRequest::Drain { drain, reply } => self.drain(drain, reply),
            LoopRequest::AwaitEmpty { drain, reply } => self.await_empty(drain, reply),
            LoopRequest::DiskSent(id) => self.disk_sent(id),
            LoopRequest::Collect { alloc, reply } => {
                let _requester_gone = reply.send(self.collect(alloc));
            }
            LoopRequest::SetServers { addresses, reply } => {
                self.update_servers(addresses);
                let _requester_gone = reply.send(());
            }
        }
    }

    fn reply_if_stopped(&mut self) {
        if self.runners.tasks.is_empty()
            && let Some(reply) = self.stop_reply.take()
        {
            let _requester_gone = reply.send(());
        }
    }

    /// Updates the list of servers: the configured ones, then those announced by a server.
    fn update_servers(&mut self, announced: Vec<String>) {
        let servers = self.context.config.all_servers(&announced);
        self.meta.servers = announced;
        self.save_meta();
        self.channels.servers.send_if_modified(|known| {
            let changed = *known != servers;
            *known = servers;
            changed
        });
    }

    fn save_meta(&mut self) {
        self.meta.seen_index = self.desired.seen();
        self.meta.clock = self.context.clock.stored();
        self.meta.last_contact = self.offline.contact().last(self.context.clock.now());
        let access_mode = *self.context.servers.access_mode.lock();
        (self.meta.requires_tokens, self.meta.is_private) = access_mode.unwrap_or_default().flags();
        self.context.state.put_meta(&self.meta);
        self.channels.status.send_modify(|status| {
            status.cluster_id.clone_from(&self.meta.cluster_id);
            status.seen_index = self.meta.seen_index.0;
        });
    }

    fn save_alloc(&self, id: AllocId) {
        if let Some(entry) = self.allocs.get(&id) {
            let alloc = Allocation::clone(&entry.alloc);
            self.context.state.put_alloc(&StoredAlloc {
                alloc,
                collected: entry.collected,
                stand_in: self.stand_ins.get(&id).copied(),
                removed: entry.removed,
            });
        }
    }

    /// Updates the registry's view of an allocation.
    fn publish(&mut self, id: AllocId) {
        self.gauges.set_outdated();
        self.offline.track(id, self.allocs.get(&id));
        self.outbox.set_starting(id, self.allocs.get(&id).is_some_and(AllocEntry::is_starting));
        match self.allocs.get(&id).filter(|entry| !entry.removed) {
            Some(entry) => {
                let view = AllocView {
                    alloc: Arc::clone(&entry.alloc),
                    runner: entry.runner.clone(),
                    status: entry.status(),
                    tasks: Arc::clone(entry.tasks()),
                    collected: entry.collected,
                };
                self.registry.set(id, view);
            }
            None => self.registry.remove(id),
        }
    }
}

/// Waits until a deadline; for ever without one.
async fn reached(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
