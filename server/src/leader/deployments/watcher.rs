//! Runs the deployment watcher: passes changes of the state to it, and proposes its actions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::evaluation::Trigger;
use orch_model::job::JobType;
use orch_model::{AllocId, DeploymentId, EvalId, Evaluation, JobKey};
use orch_state::commands::{ChangeDeployment, DeploymentChange, DeploymentFailure, PutEvals, RescheduleAllocs};
use orch_state::{Changes, Command, State};
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

use super::{DeploymentAction, DeploymentEvent, DeploymentWatcher, Now, observe};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;
use crate::metrics;

/// The shortest interval between two updates of the watcher. Changes of a large job arrive in many log entries.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);

/// An update walks all allocations of the changed deployments. The pause after it is so many times as long, up to
/// [`LONGEST_PAUSE`], so that a million allocations that start leave the leader time for its nodes.
const PAUSE_FACTOR: u32 = 9;
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// Interval at which all active deployments are updated, changed or not.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The most proposals in flight.
const MAX_IN_FLIGHT: usize = 16;

/// The most allocations in one log entry.
const MAX_ALLOCS: usize = 1_000;

/// Runs until `ended`.
pub(in crate::leader) async fn watch(context: LeaderContext, ended: CancellationToken) {
    let changes = context.store.subscribe();
    let service = WatcherService {
        context,
        changes,
        watcher: DeploymentWatcher::default(),
        dirty: BTreeSet::new(),
        paused_until: Instant::now(),
        actions: Vec::new(),
        proposals: JoinSet::new(),
    };
    service.run(ended).await;
}

struct WatcherService {
    context: LeaderContext,
    changes: broadcast::Receiver<Arc<Changes>>,
    watcher: DeploymentWatcher,
    /// Deployments that have changed since the last update of the watcher.
    dirty: BTreeSet<DeploymentId>,
    paused_until: Instant,
    /// Actions that are not proposed yet.
    actions: Vec<DeploymentAction>,
    proposals: JoinSet<ProposalResult>,
}

/// Result of a proposal for these deployments.
struct ProposalResult {
    ids: Vec<DeploymentId>,
    result: Result<(), ConsensusError>,
}

impl WatcherService {
    async fn run(mut self, ended: CancellationToken) {
        let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            self.propose();
            let wakes_at = self.next_update();
            tokio::select! {
                () = ended.cancelled() => return,
                change = self.changes.recv() => match change {
                    Ok(change) => self.mark_dirty(&change),
                    Err(broadcast::error::RecvError::Lagged(_)) => self.sweep(),
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                Some(result) = self.proposals.join_next() => match result {
                    Ok(result) => self.end_proposal(result),
                    Err(error) => warn!(%error, "task that updates deployments panicked"),
                },
                _ = sweeps.tick() => self.sweep(),
                () = sleep_until(wakes_at) => self.update(),
            }
        }
    }

    /// A tick waits for the changed deployments, so that no deadline is judged by an outdated summary.
    fn next_update(&self) -> Option<Instant> {
        if self.dirty.is_empty() { self.watcher.wakes_at() } else { Some(self.paused_until) }
    }

    fn record_metrics(&self) {
        let (watched, in_flight) = self.watcher.counts();
        metrics::deployments(watched, in_flight);
    }

    fn mark_dirty(&mut self, change: &Changes) {
        self.dirty.extend(change.deployments.iter().map(|deployment| deployment.id));
        self.dirty.extend(&change.deployment_allocs);
    }

    /// Marks all active deployments as changed, at the start and after missed changes.
    fn sweep(&mut self) {
        let state = self.context.store.snapshot();
        let active = state.deployments().filter(|deployment| deployment.is_active());
        self.dirty.extend(active.map(|deployment| deployment.id));
        self.dirty.extend(self.watcher.ids());
    }

    /// Passes changed deployments and a tick to the watcher.
    fn update(&mut self) {
        let state = self.context.store.snapshot();
        if !self.dirty.is_empty() {
            let began = Instant::now();
            for id in std::mem::take(&mut self.dirty) {
                self.observe(&state, id);
            }
            self.paused_until = Instant::now() + (began.elapsed() * PAUSE_FACTOR).clamp(UPDATE_INTERVAL, LONGEST_PAUSE);
        }
        let actions = self.watcher.step(now(&state), DeploymentEvent::Tick);
        self.actions.extend(actions);
        self.record_metrics();
    }

    /// Passes the current summary of a deployment to the watcher.
    fn observe(&mut self, state: &State, id: DeploymentId) {
        let event = match state.deployment(&id) {
            Some(deployment) => DeploymentEvent::Changed(observe(state, deployment)),
            None => DeploymentEvent::Deleted(id),
        };
        let actions = self.watcher.step(now(state), event);
        self.actions.extend(actions);
    }

    fn end_proposal(&mut self, proposal: ProposalResult) {
        let is_committed = match proposal.result {
            Ok(()) => true,
            Err(error) => {
                warn!(%error, "cannot update deployments: retrying");
                false
            }
        };
        // A successful proposal is already visible in the state, so the watcher decides on its effects.
        let state = self.context.store.snapshot();
        for id in proposal.ids {
            self.dirty.remove(&id);
            self.observe(&state, id);
            let actions = self.watcher.step(now(&state), DeploymentEvent::ProposalEnded { id, is_committed });
            self.actions.extend(actions);
        }
        self.record_metrics();
    }

    /// Proposes the collected actions. Evaluations share one log entry, and so do replacements.
    fn propose(&mut self) {
        if self.actions.is_empty() || self.proposals.len() >= MAX_IN_FLIGHT {
            return;
        }
        let mut jobs = BTreeMap::new();
        let mut allocs = BTreeMap::new();
        for action in std::mem::take(&mut self.actions) {
            match action {
                DeploymentAction::Evaluate { id, job } => drop(jobs.insert(id, job)),
                DeploymentAction::Reschedule { id, allocs: failed } => drop(allocs.insert(id, failed)),
                DeploymentAction::Promote { id } => {
                    let context = self.context.clone();
                    self.proposals
                        .spawn(async move { ProposalResult { ids: vec![id], result: promote(&context, id).await } });
                }
                DeploymentAction::Fail { id, failure } => {
                    let context = self.context.clone();
                    self.proposals.spawn(async move {
                        ProposalResult { ids: vec![id], result: fail(&context, id, failure).await }
                    });
                }
            }
        }
        if !jobs.is_empty() {
            let context = self.context.clone();
            self.proposals.spawn(evaluate(context, jobs));
        }
        if !allocs.is_empty() {
            let context = self.context.clone();
            self.proposals.spawn(reschedule(context, allocs));
        }
    }
}

async fn evaluate(context: LeaderContext, jobs: BTreeMap<DeploymentId, JobKey>) -> ProposalResult {
    let state = context.store.snapshot();
    let evals: Vec<_> = jobs.iter().filter_map(|(id, key)| evaluation(&state, *id, key)).collect();
    drop(state);
    let result = context.consensus.propose(Command::PutEvals(PutEvals { evals })).await.map(|_| ());
    ProposalResult { ids: jobs.into_keys().collect(), result }
}

fn evaluation(state: &State, id: DeploymentId, key: &JobKey) -> Option<Evaluation> {
    let job = state.job(key)?;
    let priority = u16::try_from(job.priority).unwrap_or_default();
    let kind = job.kind().unwrap_or(JobType::Service);
    let mut eval = Evaluation::new(EvalId::from_uuid(Uuid::new_v4()), key, priority, kind, Trigger::DeploymentWatcher);
    eval.job_modify_index = job.job_modify_index;
    eval.deployment_id = Some(id);
    Some(eval)
}

async fn reschedule(context: LeaderContext, of: BTreeMap<DeploymentId, Vec<AllocId>>) -> ProposalResult {
    let (ids, allocs): (Vec<_>, Vec<_>) = of.into_iter().unzip();
    let allocs = allocs.concat();
    for chunk in allocs.chunks(MAX_ALLOCS) {
        let command = Command::RescheduleAllocs(RescheduleAllocs {
            allocs: chunk.to_vec(),
            evals_seed: Uuid::new_v4().as_u64_pair().0,
            trigger: Trigger::DeploymentWatcher,
        });
        if let Err(error) = context.consensus.propose(command).await {
            return ProposalResult { ids, result: Err(error) };
        }
    }
    ProposalResult { ids, result: Ok(()) }
}

/// Promotes the canaries of all groups.
async fn promote(context: &LeaderContext, id: DeploymentId) -> Result<(), ConsensusError> {
    let eval_id = EvalId::from_uuid(Uuid::new_v4());
    let command = ChangeDeployment { id, change: DeploymentChange::Promote { groups: Vec::new() }, eval_id };
    context.consensus.propose(Command::ChangeDeployment(command)).await?;
    info!(deployment_id = %id, "canaries promoted");
    Ok(())
}

async fn fail(context: &LeaderContext, id: DeploymentId, failure: DeploymentFailure) -> Result<(), ConsensusError> {
    let eval_id = EvalId::from_uuid(Uuid::new_v4());
    let command = ChangeDeployment { id, change: DeploymentChange::Fail(failure), eval_id };
    context.consensus.propose(Command::ChangeDeployment(command)).await?;
    if let Some(deployment) = context.store.snapshot().deployment(&id) {
        info!(deployment_id = %id, job_id = %deployment.job_key().job_id, reason = %deployment.reason, "deployment failed");
    }
    metrics::deployment_failed();
    Ok(())
}

fn now(state: &State) -> Now {
    Now { at: Instant::now(), time: wall_clock().max(state.now()) }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
