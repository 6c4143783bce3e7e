//! The deployment watcher: drives rollouts, and fails those that make no progress. A state machine without I/O.
//!
//! It gets a summary of each deployment after every change, and returns the actions to propose. The scheduler's
//! reconciler detects that a rollout has succeeded. Every other running deployment has a deadline, so all of them end, unless
//! they wait for a user, for dependencies, for room for an allocation that was evicted, or for a node that downloads, holds
//! off the update or is away.
//!
//! Clients judge the health of allocations. The step of a canary analysis is stored with its deployment, so a new
//! leader continues the analysis.

mod canary_analysis;
mod observe;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use orch_model::deployment::{Deployment, DeploymentStatus, GroupRollout};
use orch_model::{AllocId, DeploymentId, JobKey, Nanos, Timestamp};
use orch_state::commands::DeploymentFailure;

pub use canary_analysis::CanaryAnalyses;
pub(super) use canary_analysis::analyse;
pub use observe::observe;
pub(super) use watcher::watch;

/// The shortest interval between two evaluations of a deployment. They are needed when allocations become healthy.
pub const EVAL_INTERVAL: Duration = Duration::from_millis(250);

/// A proposal without a result after this time is considered lost.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause after a failed proposal.
pub const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Interval of evaluations for a deployment that has enough healthy allocations but has not ended.
pub const COMPLETION_INTERVAL: Duration = Duration::from_secs(30);

/// Progress deadline of groups that set none.
pub const DEFAULT_PROGRESS_DEADLINE: Nanos = Nanos::from_secs(24 * 3600);

/// The current time by both clocks. Deadlines are replicated as wall-clock times, but measured with the monotonic
/// clock.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    pub at: Instant,
    /// Wall-clock time, as in log entries.
    pub time: Timestamp,
}

/// Summary of a deployment for the watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeploymentSummary {
    pub id: DeploymentId,
    pub job: JobKey,
    pub status: DeploymentStatus,
    /// Number of allocations that are healthy, or have failed within `max_failures`.
    pub healthy: u32,
    /// Deadline for the next healthy allocation; `None` if every group currently has enough of them, or has no deadline.
    pub progress_by: Option<Timestamp>,
    /// Time to complete once every group has enough healthy allocations; `None` while canaries wait for promotion, or a group
    /// without a deadline for its allocations.
    pub completion_timeout: Option<Nanos>,
    /// Whether all canaries are healthy, and their groups set `auto_promote`.
    pub is_promotable: bool,
    /// Unhealthy or failed allocations that were not replaced yet.
    pub unhealthy: Vec<UnhealthyAlloc>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnhealthyAlloc {
    pub id: AllocId,
    pub remedy: Remedy,
}

/// What the policies of its group allow for an unhealthy allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// It cannot be replaced, so the deployment fails.
    None,
    /// Replace it at this time.
    Replace(Timestamp),
    /// Do nothing for now: its replacement was already requested, or it is still running and can be replaced when it
    /// fails.
    Wait,
}

impl DeploymentSummary {
    /// `waiting` are the groups without a deadline: a user sets their health, or they wait for room or dependencies.
    pub fn new(deployment: &Deployment, unhealthy: Vec<UnhealthyAlloc>, waiting: &BTreeSet<String>) -> Self {
        let unfinished = || deployment.groups.iter().filter(|(_, group)| !group.has_enough_healthy());
        let waits = unfinished().any(|(name, _)| waiting.contains(name));
        let progress_by = unfinished()
            .filter(|(name, _)| !waiting.contains(*name))
            .map(|(_, group)| {
                let deadline = progress_deadline(group);
                if group.require_progress_by.is_none() {
                    // The group has no allocation yet, so its time starts with the last change of the deployment.
                    deployment.create_time.max(deployment.modify_time).plus(deadline)
                } else if group.progress_deadline.0 <= 0 {
                    group.require_progress_by.plus(deadline)
                } else {
                    group.require_progress_by
                }
            })
            .min();
        let longest = deployment.groups.values().map(progress_deadline).max();
        Self {
            id: deployment.id,
            job: deployment.job_key().clone(),
            status: deployment.status,
            healthy: deployment.groups.values().fold(0, |sum, group| sum.saturating_add(group.healthy)),
            progress_by,
            completion_timeout: longest.filter(|_| !deployment.needs_promotion() && !waits),
            is_promotable: is_promotable(deployment),
            unhealthy,
        }
    }
}

/// Whether all groups with canaries are to be promoted by their health, and have it.
fn is_promotable(deployment: &Deployment) -> bool {
    let mut waiting = deployment.groups.values().filter(|group| group.is_due_for_promotion()).peekable();
    waiting.peek().is_some() && waiting.all(|group| group.auto_promote && group.has_enough_healthy())
}

fn progress_deadline(group: &GroupRollout) -> Nanos {
    if group.progress_deadline.0 > 0 { group.progress_deadline } else { DEFAULT_PROGRESS_DEADLINE }
}

/// Input of the watcher.
#[derive(Debug, Clone)]
pub enum DeploymentEvent {
    /// A deployment is new or has changed.
    Changed(DeploymentSummary),
    /// A deployment was deleted.
    Deleted(DeploymentId),
    /// The last action for a deployment was committed, or has failed. Its new summary was passed in before.
    ProposalEnded {
        id: DeploymentId,
        is_committed: bool,
    },
    Tick,
}

/// An action to propose. The watcher returns no other for the same deployment until it gets the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeploymentAction {
    /// Create an evaluation of the job, so that the rollout continues.
    Evaluate {
        id: DeploymentId,
        job: JobKey,
    },
    /// Replace these allocations.
    Reschedule {
        id: DeploymentId,
        allocs: Vec<AllocId>,
    },
    Promote {
        id: DeploymentId,
    },
    Fail {
        id: DeploymentId,
        failure: DeploymentFailure,
    },
}

impl DeploymentAction {
    pub const fn deployment(&self) -> DeploymentId {
        match self {
            Self::Evaluate { id, .. } | Self::Reschedule { id, .. } | Self::Promote { id } | Self::Fail { id, .. } => {
                *id
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct DeploymentWatcher {
    watched: BTreeMap<DeploymentId, WatchedDeployment>,
    /// The deployments that need a tick, by its time. Thousands of others may wait for room.
    ticks: BTreeSet<(Instant, DeploymentId)>,
    /// Number of proposals in flight.
    proposing: usize,
}

#[derive(Debug)]
struct WatchedDeployment {
    summary: DeploymentSummary,
    /// Progress deadline by both clocks.
    deadline: Option<(Timestamp, Instant)>,
    /// When it reached enough healthy allocations in every group.
    healthy_since: Option<Instant>,
    /// Number of healthy allocations at the last evaluation.
    evaluated: u32,
    evaluated_at: Option<Instant>,
    /// Start of the proposal in flight.
    proposed_at: Option<Instant>,
    /// No action is returned before this time.
    not_before: Option<Instant>,
    /// Its time in [`DeploymentWatcher::ticks`].
    tick: Option<Instant>,
}

impl DeploymentWatcher {
    /// Processes an event, and returns the actions to propose.
    pub fn step(&mut self, now: Now, event: DeploymentEvent) -> Vec<DeploymentAction> {
        match event {
            DeploymentEvent::Changed(summary) if summary.status.is_terminal() => {
                self.take(summary.id);
                Vec::new()
            }
            DeploymentEvent::Changed(summary) => {
                let watched = match self.take(summary.id) {
                    Some(mut watched) => {
                        watched.update(summary, now);
                        watched
                    }
                    None => WatchedDeployment::new(summary, now),
                };
                self.decide(watched, now).into_iter().collect()
            }
            DeploymentEvent::Deleted(id) => {
                self.take(id);
                Vec::new()
            }
            DeploymentEvent::ProposalEnded { id, is_committed } => {
                let Some(mut watched) = self.take(id) else { return Vec::new() };
                watched.end_proposal(is_committed, now);
                self.decide(watched, now).into_iter().collect()
            }
            DeploymentEvent::Tick => {
                let due: Vec<_> = self.ticks.iter().take_while(|(at, _)| *at <= now.at).map(|(_, id)| *id).collect();
                due.into_iter().filter_map(|id| self.take(id).and_then(|watched| self.decide(watched, now))).collect()
            }
        }
    }

    /// When the next [`DeploymentEvent::Tick`] is needed.
    pub fn wakes_at(&self) -> Option<Instant> {
        self.ticks.first().map(|(at, _)| *at)
    }

    pub fn ids(&self) -> impl Iterator<Item = DeploymentId> {
        self.watched.keys().copied()
    }

    /// Numbers of watched deployments, and of proposals in flight.
    pub fn counts(&self) -> (usize, usize) {
        (self.watched.len(), self.proposing)
    }

    /// Stops watching a deployment, until it is passed to [`Self::decide`].
    fn take(&mut self, id: DeploymentId) -> Option<WatchedDeployment> {
        let watched = self.watched.remove(&id)?;
        if let Some(at) = watched.tick {
            self.ticks.remove(&(at, id));
        }
        self.proposing -= usize::from(watched.proposed_at.is_some());
        Some(watched)
    }

    /// Watches a deployment, and returns its action if one is due.
    fn decide(&mut self, mut watched: WatchedDeployment, now: Now) -> Option<DeploymentAction> {
        let id = watched.summary.id;
        let action = watched.decide(now);
        watched.tick = watched.wakes_at(now);
        self.ticks.extend(watched.tick.map(|at| (at, id)));
        self.proposing += usize::from(watched.proposed_at.is_some());
        self.watched.insert(id, watched);
        action
    }
}

impl WatchedDeployment {
    fn new(summary: DeploymentSummary, now: Now) -> Self {
        let mut watched = Self {
            summary: summary.clone(),
            deadline: None,
            healthy_since: None,
            // An earlier leader may not have reacted to the healthy allocations, so they all count as new.
            evaluated: 0,
            evaluated_at: None,
            proposed_at: None,
            not_before: None,
            tick: None,
        };
        watched.update(summary, now);
        watched
    }

    fn update(&mut self, summary: DeploymentSummary, now: Now) {
        let running = summary.status == DeploymentStatus::Running;
        let by = summary.progress_by.filter(|_| running);
        // An unchanged deadline keeps its monotonic time: the replicated clock stands still while nothing is written.
        if self.deadline.map(|(known, _)| known) != by {
            self.deadline = by.map(|by| (by, now.at + by.since(now.time).to_std()));
        }
        if running && summary.progress_by.is_none() {
            self.healthy_since.get_or_insert(now.at);
        } else {
            self.healthy_since = None;
        }
        // If fewer are healthy than before, the next one triggers an evaluation again.
        self.evaluated = self.evaluated.min(summary.healthy);
        self.summary = summary;
    }

    /// Records the result of a proposal. A pause follows, because the action may have changed nothing.
    fn end_proposal(&mut self, is_committed: bool, now: Now) {
        self.proposed_at = None;
        self.not_before = Some(now.at + if is_committed { EVAL_INTERVAL } else { RETRY_DELAY });
        if !is_committed {
            self.evaluated = 0;
        }
    }

    /// The most important action that is due.
    fn decide(&mut self, now: Now) -> Option<DeploymentAction> {
        let running = self.summary.status == DeploymentStatus::Running;
        if !running || self.is_proposing(now) || self.not_before.is_some_and(|at| at > now.at) {
            return None;
        }
        let id = self.summary.id;
        let action = if self.summary.unhealthy.iter().any(|alloc| alloc.remedy == Remedy::None) {
            DeploymentAction::Fail { id, failure: DeploymentFailure::UnhealthyAllocs }
        } else if self.fails_at().is_some_and(|at| at <= now.at) {
            DeploymentAction::Fail { id, failure: DeploymentFailure::ProgressDeadline }
        } else if let Some(allocs) = self.replaceable(now) {
            DeploymentAction::Reschedule { id, allocs }
        } else if self.summary.is_promotable {
            DeploymentAction::Promote { id }
        } else if self.evaluates_at(now).is_some_and(|at| at <= now.at) {
            self.evaluated = self.summary.healthy;
            self.evaluated_at = Some(now.at);
            DeploymentAction::Evaluate { id, job: self.summary.job.clone() }
        } else {
            return None;
        };
        self.proposed_at = Some(now.at);
        Some(action)
    }

    /// Whether a proposal is in flight and has not timed out.
    fn is_proposing(&self, now: Now) -> bool {
        self.proposed_at.is_some_and(|since| now.at < since + PROPOSAL_TIMEOUT)
    }

    /// When the deployment fails without further progress.
    fn fails_at(&self) -> Option<Instant> {
        let completion = self.healthy_since.zip(self.summary.completion_timeout);
        self.deadline.map(|(_, at)| at).or(completion.map(|(since, timeout)| since + timeout.to_std()))
    }

    /// Allocations to replace now.
    fn replaceable(&self, now: Now) -> Option<Vec<AllocId>> {
        let due = self.summary.unhealthy.iter().filter(|alloc| match alloc.remedy {
            Remedy::Replace(from) => from <= now.time,
            Remedy::None | Remedy::Wait => false,
        });
        Some(due.map(|alloc| alloc.id).collect::<Vec<_>>()).filter(|due| !due.is_empty())
    }

    /// When the next evaluation is due.
    fn evaluates_at(&self, now: Now) -> Option<Instant> {
        if self.summary.healthy > self.evaluated {
            return Some(self.evaluated_at.map_or(now.at, |at| at + EVAL_INTERVAL));
        }
        // The last evaluation may have run too early to complete the deployment.
        let healthy_since = self.healthy_since.filter(|_| self.summary.completion_timeout.is_some());
        healthy_since.map(|since| self.evaluated_at.unwrap_or(since) + COMPLETION_INTERVAL)
    }

    fn wakes_at(&self, now: Now) -> Option<Instant> {
        if self.summary.status != DeploymentStatus::Running {
            return None;
        }
        if let Some(since) = self.proposed_at.filter(|_| self.is_proposing(now)) {
            return Some(since + PROPOSAL_TIMEOUT);
        }
        let replacements = self.summary.unhealthy.iter().filter_map(|alloc| match alloc.remedy {
            Remedy::Replace(from) => Some(now.at + from.since(now.time).to_std()),
            Remedy::None => Some(now.at),
            Remedy::Wait => None,
        });
        let promotion = self.summary.is_promotable.then_some(now.at);
        let next = replacements.chain(promotion).chain(self.fails_at()).chain(self.evaluates_at(now)).min()?;
        Some(self.not_before.map_or(next, |at| at.max(next)))
    }
}

#[cfg(test)]
mod tests;
