//! Garbage collection: removes the directories of terminal allocations when there are too many, or the disk is full.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use orch_client_rules::succession::has_heir;
use orch_model::allocation::{AllocUpdate, ClientStatus, StopReason};
use orch_model::job::JobType;
use orch_model::units::float;
use orch_model::{AllocId, Timestamp};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{AllocEntry, CollectOutcome, EventLoop};
use crate::alloc::job_type;
use crate::config::GcConfig;
use crate::metrics;
use crate::node::gc::{self, DiskFill, EndedAlloc, GcReason};

/// Minimum time between two runs that new allocations trigger.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Schedule and progress of garbage collection.
#[derive(Debug)]
pub(super) struct Collection {
    next_run: Instant,
    last_run: Instant,
    /// Measures the disk; at most one task.
    measuring: JoinSet<nix::Result<DiskFill>>,
    /// Number of collected directories that are still being removed. The disk is measured again only after that.
    removing: usize,
    /// Whether the last run collected allocations because a threshold was exceeded.
    above_threshold: bool,
    /// Whether it was logged that nothing is left to collect, to log it only once.
    warned: bool,
    pub(super) parallel_removals: Arc<Semaphore>,
}

impl Collection {
    pub(super) fn new(config: &GcConfig) -> Self {
        let now = Instant::now();
        Self {
            next_run: now + config.interval,
            last_run: now,
            measuring: JoinSet::new(),
            removing: 0,
            above_threshold: false,
            warned: false,
            parallel_removals: Arc::new(Semaphore::new(config.parallel_destroys.max(1))),
        }
    }

    /// Schedules an early run, because new allocations need space.
    pub(super) fn hurry(&mut self) {
        self.next_run = self.next_run.min(Instant::now().max(self.last_run + MIN_INTERVAL));
    }

    /// Waits for the next step. Cancel-safe.
    pub(super) async fn next_step(&mut self) -> CollectionStep {
        if self.removing > 0 {
            return std::future::pending().await;
        }
        match self.measuring.join_next().await {
            Some(measured) => CollectionStep::Measured(measured),
            None => {
                tokio::time::sleep_until(self.next_run).await;
                CollectionStep::Run
            }
        }
    }

    /// Notes that a collected directory is removed. After the last one, the disk is measured again if a threshold was
    /// exceeded.
    pub(super) fn dir_removed(&mut self) {
        self.removing = self.removing.saturating_sub(1);
        if self.removing == 0 && self.above_threshold {
            self.next_run = Instant::now();
        }
    }
}

/// The steps of a run.
#[derive(Debug)]
pub(super) enum CollectionStep {
    /// A run is due: measure the disk.
    Run,
    /// The disk was measured: collect allocations.
    Measured(Result<nix::Result<DiskFill>, JoinError>),
}

impl EventLoop {
    pub(super) fn collect_step(&mut self, step: CollectionStep) {
        match step {
            CollectionStep::Run => {
                let now = Instant::now();
                self.collection.last_run = now;
                self.collection.next_run = now + self.context.config.gc.interval;
                let dir = self.context.config.alloc_dir.clone();
                let fetcher = self.context.fetcher.clone();
                // A file system may be slow to answer.
                self.collection.measuring.spawn_blocking(move || {
                    fetcher.relieve_disk();
                    measure(&dir)
                });
            }
            CollectionStep::Measured(Ok(Ok(fill))) => self.collect_by_policy(fill),
            CollectionStep::Measured(Ok(Err(error))) => {
                warn!(%error, path = %self.context.config.alloc_dir.display(), "cannot measure the disk usage");
                self.collect_by_policy(DiskFill::default());
            }
            CollectionStep::Measured(Err(error)) => error!(%error, "measuring the disk usage panicked"),
        }
    }

    fn collect_by_policy(&mut self, fill: DiskFill) {
        let config = &self.context.config.gc;
        let ended = self.collectable();
        let directories = self.allocs.values().filter(|entry| !entry.collected).count();
        metrics::gc_inputs(ended.len(), fill.space, fill.inodes);
        let selected = gc::select(ended, directories, fill, config, self.context.clock.now());
        let exceeded = gc::exceeded_threshold(fill, config);
        self.collection.above_threshold = exceeded.is_some() && !selected.is_empty();
        let unresolved = exceeded.filter(|_| selected.is_empty());
        if let Some(threshold) = unresolved
            && !self.collection.warned
        {
            warn!(
                disk_percent = fill.space,
                inodes_percent = fill.inodes,
                short_of = threshold.as_str(),
                "disk is full, and there are no terminal allocations to collect"
            );
        }
        self.collection.warned = unresolved.is_some();
        for (id, reason) in selected {
            self.collect_alloc(id, reason);
        }
    }

    /// Collects one terminal allocation, or all.
    pub(super) fn collect(&mut self, which: Option<AllocId>) -> CollectOutcome {
        if let Some(id) = which {
            let Some(entry) = self.allocs.get(&id) else { return CollectOutcome::UnknownAlloc };
            if entry.runner.is_some() || !entry.status().is_terminal() {
                return CollectOutcome::StillRunning;
            }
            if !entry.collected {
                self.collect_alloc(id, GcReason::Asked);
            }
            return CollectOutcome::Collected;
        }
        for ended in self.collectable() {
            self.collect_alloc(ended.id, GcReason::Asked);
        }
        CollectOutcome::Collected
    }

    /// Terminal allocations with a directory, if the servers know that they have ended.
    fn collectable(&self) -> Vec<EndedAlloc> {
        // A replacement that has not started may still be copying the data.
        let has_started = |update: &AllocUpdate| {
            update.client_status != ClientStatus::Pending || update.tasks.iter().any(|task| !task.started_at.is_none())
        };
        let started = self.allocs.values().filter(|entry| entry.update.as_ref().is_some_and(has_started));
        let replaced: BTreeSet<AllocId> = started.filter_map(|entry| entry.alloc.previous).collect();
        let on_trial = self.allocs.values().filter(|entry| entry.runner.is_some() && entry.is_on_trial());
        let fallbacks: BTreeSet<AllocId> =
            on_trial.filter_map(|entry| Some(self.last_healthy(&entry.alloc)?.id)).collect();
        let ended = self.allocs.iter().filter(|(id, entry)| {
            let is_needed = fallbacks.contains(id) || self.stand_ins.contains_key(id) || has_heir(self, &entry.alloc);
            let has_ended = entry.runner.is_none() && entry.status().is_terminal() && !is_needed;
            has_ended && !entry.collected && !entry.removed && !self.outbox.contains(**id)
        });
        ended
            .map(|(id, entry)| EndedAlloc {
                id: *id,
                ended_at: ended_at(entry),
                keeps_data: !replaced.contains(id) && keeps_data(entry),
            })
            .collect()
    }

    fn collect_alloc(&mut self, id: AllocId, reason: GcReason) {
        info!(alloc_id = %id, reason = reason.as_str(), "garbage collecting an allocation directory");
        metrics::gc_collected(reason.as_str());
        if let Some(entry) = self.allocs.get_mut(&id) {
            entry.collected = true;
        }
        self.collection.removing += 1;
        self.save_alloc(id);
        self.publish(id);
        self.clean_up(id);
    }
}

/// Whether the allocation's data is kept for a replacement that may still come.
fn keeps_data(entry: &AllocEntry) -> bool {
    let may_be_replaced = match entry.alloc.stop_reason {
        Some(StopReason::Reconnected) => false,
        Some(
            StopReason::Updated
            | StopReason::NotNeeded
            | StopReason::Migrating
            | StopReason::Preempted
            | StopReason::Lost
            | StopReason::Rescheduled
            | StopReason::StoppedByUser
            | StopReason::NodeTainted,
        ) => true,
        None => entry.status() != ClientStatus::Complete || job_type(&entry.alloc) == JobType::Service,
    };
    may_be_replaced && entry.alloc.has_sticky_disk()
}

pub(super) fn ended_at(entry: &AllocEntry) -> Timestamp {
    entry.tasks().iter().map(|task| task.finished_at).max().unwrap_or_default()
}

fn measure(dir: &Path) -> nix::Result<DiskFill> {
    let stats = statvfs(dir)?;
    // Like df: space reserved for root counts neither as used nor as available.
    let used = stats.blocks().saturating_sub(stats.blocks_free());
    let inodes_used = stats.files().saturating_sub(stats.files_free());
    Ok(DiskFill {
        space: percent(used, used.saturating_add(stats.blocks_available())),
        inodes: percent(inodes_used, stats.files()),
    })
}

fn percent(part: u64, whole: u64) -> f64 {
    if whole > 0 { 100.0 * float(part) / float(whole) } else { 0.0 }
}
