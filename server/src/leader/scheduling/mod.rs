//! Processes evaluations: the broker leases them, workers run the scheduler, and the plan applier commits the plans.
//!
//! Workers run in parallel on snapshots of the state. Evaluations are written in log entries of about 1 MiB.
//!
//! An evaluation of a system job visits all nodes. After a costly one, the job rests in the broker for up to two
//! seconds, so that nodes that come and go share the next evaluation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::job::JobType;
use orch_model::plan::PlanResult;
use orch_model::seed::Seed;
use orch_model::{EvalId, Evaluation, Nanos, StateIndex};
use orch_scheduler::{Decision, Memo, Overlay, Request, give_up, schedule};
use orch_state::commands::PutEvals;
use orch_state::{Changes, Command};
use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info_span, warn};

pub mod blocked;
pub mod broker;
mod eval_writer;
pub mod plan_applier;
mod processors;
pub mod queues;
#[cfg(test)]
mod tests;
mod traces;

use self::broker::{FailedAttempt, Lease};
use self::eval_writer::EvalWriter;
use self::plan_applier::{PlanApplier, PlanQueue};
pub use self::processors::Processors;
use self::queues::{Ending, EvalQueues, Processed, fail_with_follow_up};
use super::LeaderContext;
use crate::clock::wall_clock;
use crate::consensus::{Consensus, ConsensusError, Store};
use crate::metrics;

/// The most evaluations in flight. Most of them wait for their plan to be committed.
const MAX_IN_FLIGHT: usize = 64;

/// Evaluation concurrency is `MAX_IN_FLIGHT / (1 + pending proposals / CROWD)`, so that client writes are not starved.
const CROWD: usize = 8;

/// The lowest evaluation concurrency, however many proposals are pending.
const MIN_IN_FLIGHT: usize = 2;

/// Once the next evaluation has waited this long, pending proposals no longer reduce the concurrency.
const MAX_DELAY: Nanos = Nanos::from_secs(1);

/// Interval of broker ticks while there is work.
const TICK: Duration = Duration::from_millis(100);

/// The longest interval between ticks. Due times refer to the wall clock, which can be adjusted at any time.
const MAX_TICK: Duration = Duration::from_secs(30);

/// Interval of retries for evaluations whose plans were refused too often.
const RETRY_CONFLICTS: Duration = Duration::from_secs(60);

/// The scheduling loop. It owns the broker and the blocked evaluations, and starts workers.
#[derive(Debug)]
pub(super) struct Scheduling {
    queues: EvalQueues,
    changes: broadcast::Receiver<Arc<Changes>>,
    workers: Arc<WorkerContext>,
    next_token: u64,
    /// Writes failed and superseded evaluations to the log.
    writer: EvalWriter,
    /// Whether anything has happened since the last tick.
    is_active: bool,
}

/// Dependencies and shared data of the workers.
#[derive(Debug)]
struct WorkerContext {
    consensus: Arc<dyn Consensus>,
    store: Arc<Store>,
    plans: PlanQueue,
    /// Placements of all workers that are not committed yet.
    overlay: Mutex<Overlay>,
    /// Scheduler caches that no worker uses at the moment.
    memos: Mutex<Vec<Memo>>,
    processors: Arc<Processors>,
    /// The index up to which the broker knows the changes of the state.
    offered: watch::Sender<StateIndex>,
}

/// Result of processing one evaluation.
struct Finished {
    id: EvalId,
    token: u64,
    result: Result<Processed, ConsensusError>,
}

/// One run of the scheduler.
struct Scheduled {
    /// The evaluation in the state that the scheduler has used.
    stored: Arc<Evaluation>,
    /// `None` if the evaluation gives way to a more important one.
    decision: Option<Decision>,
    took: Duration,
}

/// Creates the scheduling loop from the current state, and the plan applier that must run beside it.
pub(super) fn start(context: &LeaderContext) -> (Scheduling, PlanApplier) {
    let (plans, applier) = PlanQueue::new(Arc::clone(&context.consensus));
    let workers = Arc::new(WorkerContext {
        consensus: Arc::clone(&context.consensus),
        store: Arc::clone(&context.store),
        plans,
        overlay: Mutex::default(),
        memos: Mutex::default(),
        processors: Arc::clone(&context.processors),
        offered: watch::Sender::default(),
    });
    let mut scheduling = Scheduling {
        queues: EvalQueues::default(),
        changes: context.store.subscribe(),
        workers,
        next_token: 0,
        writer: EvalWriter::new(Arc::clone(&context.consensus)),
        is_active: true,
    };
    scheduling.rebuild();
    (scheduling, applier)
}

impl Scheduling {
    fn rebuild(&mut self) {
        let state = self.workers.store.snapshot();
        self.queues.rebuild(&state, wall_clock());
        self.mark_offered(state.last_index());
    }

    fn mark_offered(&self, index: StateIndex) {
        self.workers.offered.send_modify(|offered| *offered = index.max(*offered));
    }

    /// Runs until `ended`. The remaining workers are cancelled, and the next leader processes their evaluations again.
    pub(super) async fn run(mut self, ended: CancellationToken) {
        let mut running: JoinSet<Finished> = JoinSet::new();
        let mut conflicts = tokio::time::interval(RETRY_CONFLICTS);
        let mut ticked = Instant::now();
        loop {
            self.start_workers(&mut running);
            let next_tick = ticked + self.tick_interval();
            tokio::select! {
                () = ended.cancelled() => return,
                change = self.changes.recv() => match change {
                    Ok(change) => self.take_changes(&change),
                    Err(broadcast::error::RecvError::Lagged(missed)) => {
                        warn!(missed, "scheduling missed changes of the state: rebuilding the broker");
                        self.rebuild();
                    }
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                Some(finished) = running.join_next() => self.take_finished(finished),
                // After a failure, the next tick retries.
                is_stored = self.writer.written() => if is_stored { self.writer.write() },
                _ = conflicts.tick() => self.queues.retry_conflicts(wall_clock()),
                () = tokio::time::sleep_until(next_tick.into()) => {
                    self.tick();
                    ticked = Instant::now();
                    continue;
                }
            }
            self.is_active = true;
        }
    }

    /// Time until the next tick. An idle leader sleeps until the next deadline of the broker.
    fn tick_interval(&self) -> Duration {
        if self.is_active || self.queues.broker.has_ready() || self.writer.is_due() {
            return TICK;
        }
        self.queues.broker.due_in(Instant::now(), wall_clock()).unwrap_or(MAX_TICK).clamp(TICK, MAX_TICK)
    }

    fn start_workers(&mut self, running: &mut JoinSet<Finished>) {
        if self.workers.store.snapshot().meta().scheduler.pause_eval_broker {
            return;
        }
        while running.len() < self.max_in_flight()
            && let Some(lease) = self.queues.broker.lease(self.next_token, Instant::now())
        {
            self.next_token += 1;
            let context = Arc::clone(&self.workers);
            running.spawn(async move { context.process(lease).await });
        }
    }

    fn max_in_flight(&self) -> usize {
        let waited = self.queues.broker.next().map(|eval| wall_clock().since(eval.due()));
        max_in_flight(self.workers.consensus.pending_proposals(), waited.unwrap_or_default())
    }

    fn take_changes(&mut self, change: &Changes) {
        change.evals.iter().for_each(|eval| traces::record_evaluation(eval));
        self.queues.take_changes(change, &self.workers.store.snapshot(), wall_clock());
        self.mark_offered(change.last_index);
    }

    fn take_finished(&mut self, finished: Result<Finished, tokio::task::JoinError>) {
        let finished = match finished {
            Ok(finished) => finished,
            Err(error) => {
                return error!(%error, "scheduling worker panicked: retrying its evaluation after the lease expires");
            }
        };
        match finished.result {
            Ok(processed) => {
                let state = self.workers.store.snapshot();
                self.queues.finish(finished.id, finished.token, processed, &state, Instant::now(), wall_clock());
            }
            Err(error) => {
                debug!(eval_id = %finished.id, %error, "cannot process an evaluation");
                if let FailedAttempt::GivenUp(eval) =
                    self.queues.broker.failed(&finished.id, finished.token, Instant::now())
                {
                    self.fail(vec![eval]);
                }
            }
        }
    }

    fn tick(&mut self) {
        self.is_active = false;
        let given_up = self.queues.broker.tick(Instant::now(), wall_clock());
        self.fail(given_up);
        self.writer.put(self.queues.broker.take_superseded());
        self.writer.write();
        let (ready, leased, pending, waiting) = self.queues.broker.counts();
        metrics::broker(ready, leased, pending, waiting);
        let (blocked, escaped, quotas) = self.queues.blocked.counts();
        metrics::blocked(blocked, escaped, quotas);
    }

    /// Marks evaluations as failed after their last attempt. Each gets a delayed follow-up evaluation.
    fn fail(&mut self, evals: Vec<Arc<Evaluation>>) {
        metrics::evals_given_up(evals.len());
        let now = wall_clock();
        for eval in evals {
            warn!(eval_id = %eval.id, job_id = %eval.job_id, "evaluation failed after the last attempt");
            self.writer.put(fail_with_follow_up(&eval, now));
        }
    }
}

/// Evaluation concurrency, given the number of pending proposals and the time that the next evaluation has waited.
fn max_in_flight(pending_proposals: usize, waited: Nanos) -> usize {
    if waited >= MAX_DELAY {
        return MAX_IN_FLIGHT;
    }
    (MAX_IN_FLIGHT / (1 + pending_proposals / CROWD)).max(MIN_IN_FLIGHT)
}

impl WorkerContext {
    async fn process(&self, lease: Lease) -> Finished {
        let id = lease.eval.id;
        let token = lease.token;
        metrics::waited_in_broker(lease.eval.kind.as_str(), wall_clock().since(lease.eval.due()).to_std());
        traces::end_step(id, "wait in broker", Some(lease.eval.due()));
        let began = Instant::now();
        let result = self.attempt(&lease).await;
        metrics::evaluated(lease.eval.kind.as_str(), began.elapsed());
        self.overlay.lock().remove(orch_scheduler::Lease(token));
        Finished { id, token, result }
    }

    /// Schedules and commits until a plan is committed completely. After too many refusals, the evaluation is blocked.
    async fn attempt(&self, lease: &Lease) -> Result<Processed, ConsensusError> {
        let limit = if lease.eval.kind == JobType::Batch { 2 } else { 5 };
        let mut fruitless = 0;
        let mut round = 0;
        let mut cost = Duration::ZERO;
        let done = |cost| Processed { cost, ending: Ending::Logged };
        while fruitless < limit {
            round += 1;
            let id = lease.eval.id;
            let start = traces::begin_step(lease.eval.id);
            let Some(Scheduled { stored, decision, took }) = self.decide(lease, lease.seed(round)).await? else {
                return Ok(done(cost));
            };
            traces::end_step(id, "schedule", start);
            cost += took;
            let Some(decision) = decision else { return Ok(Processed { cost, ending: Ending::GaveWay }) };
            if decision.only_confirms(&stored) {
                // Its wait in the broker counts from this run.
                let eval = Evaluation { modify_time: wall_clock(), ..decision.eval };
                return Ok(Processed { cost, ending: Ending::StillBlocked(Arc::new(eval)) });
            }
            let placements = decision.plan.placements.len();
            let start = traces::begin_step(id);
            let (result, _) = self.plans.submit(decision.plan).await?;
            traces::end_step(id, "commit plan", start);
            self.overlay.lock().remove(orch_scheduler::Lease(lease.token));
            match result {
                PlanResult::Committed { refused, .. } if refused.is_empty() => return Ok(done(cost)),
                PlanResult::Committed { refused, .. } if refused.len() < placements => fruitless = 0,
                PlanResult::Committed { .. } | PlanResult::Stale { .. } => fruitless += 1,
            }
        }
        let snapshot = self.store.snapshot();
        let evals = give_up(&lease.eval, snapshot.last_index(), lease.seed(round + 1));
        let command = Command::PutEvals(PutEvals { evals: evals.to_vec() });
        self.consensus.propose(command).await.map(|_| done(cost))
    }

    /// Runs the scheduler on the current state, and times it. Returns `None` if the evaluation has ended meanwhile.
    async fn decide(&self, lease: &Lease, seed: Seed) -> Result<Option<Scheduled>, ConsensusError> {
        let began = Instant::now();
        let permit = self.processors.acquire().await;
        metrics::waited_for_processor(began.elapsed());
        let state = self.store.snapshot();
        let Some(stored) = state.eval(&lease.eval.id).filter(|eval| !eval.status.is_terminal()).cloned() else {
            return Ok(None);
        };
        let eval = Arc::clone(&stored);
        let index = state.last_index();
        let overlay = self.overlay.lock().clone();
        let mut memo = self.memos.lock().pop().unwrap_or_default();
        let now = wall_clock().max(state.now());
        let task = tokio::task::spawn_blocking(move || {
            let span = info_span!("eval.process", eval_id = %eval.id, job_id = %eval.job_id);
            let _entered = span.enter();
            let began = Instant::now();
            let request = Request { state: &state, overlay: &overlay, eval: &eval, now, seed, memo: &mut memo };
            let decision = schedule(request);
            (decision, memo, began.elapsed())
        });
        let (decision, memo, took) = task.await.map_err(|error| ConsensusError::Stopped(error.to_string()))?;
        metrics::scheduled(lease.eval.kind, took);
        self.memos.lock().push(memo);
        if !decision.plan.placements.is_empty() {
            // The snapshot may show room of which the broker has not heard yet. The sender is ours, so this cannot fail.
            drop(self.offered.subscribe().wait_for(|offered| *offered >= index).await);
        }
        let decision = Some(decision).filter(|decision| decision.plan.placements.is_empty() || !lease.is_outranked());
        if let Some(decision) = &decision {
            self.overlay.lock().add(orch_scheduler::Lease(lease.token), &decision.plan);
        }
        drop(permit);
        Ok(Some(Scheduled { stored, decision, took }))
    }
}
