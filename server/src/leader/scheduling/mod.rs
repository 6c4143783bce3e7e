//! Processes evaluations: the broker leases them, workers run the scheduler, and the plan applier commits the plans.
//! Beside the workers, passes of the queue give batch work and jobs without room their turn.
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
use orch_model::{EvalId, Evaluation, JobKey, Nanos, StateIndex};
use orch_scheduler::queue::{StuckLines, overtaken_job};
use orch_scheduler::{Decision, Memo, Overlay, Request, give_up, schedule};
use orch_state::commands::PutEvals;
use orch_state::{Changes, Command, State};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info_span, warn};

pub mod broker;
mod eval_writer;
mod passes;
pub mod plan_applier;
mod processors;
pub mod queues;
#[cfg(test)]
mod tests;
mod traces;

use self::broker::{FailedAttempt, Lease};
use self::eval_writer::EvalWriter;
use self::passes::PassOutcome;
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

/// The scheduling loop. It owns the broker and the queue, and starts workers and passes.
#[derive(Debug)]
pub(super) struct Scheduling {
    queues: EvalQueues,
    changes: broadcast::Receiver<Arc<Changes>>,
    workers: Arc<WorkerContext>,
    next_token: u64,
    /// The index up to which the loop has taken the changes of the state.
    taken_index: StateIndex,
    /// The state on which the next pass of the queue runs, once the loop has taken its changes.
    next_pass_state: Option<Arc<State>>,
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
}

/// Result of processing one evaluation.
struct Finished {
    id: EvalId,
    token: u64,
    result: Result<Processed, ConsensusError>,
}

/// One run of the scheduler.
struct Scheduled {
    decision: Decision,
    /// A job in the queue to which the evaluation gives way.
    overtaken: Option<JobKey>,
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
    });
    let mut scheduling = Scheduling {
        queues: EvalQueues::default(),
        changes: context.store.subscribe(),
        workers,
        next_token: 0,
        taken_index: StateIndex::default(),
        next_pass_state: None,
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
        self.taken_index = state.last_index();
    }

    /// Runs until `ended`. The remaining workers are cancelled, and the next leader processes their evaluations again.
    pub(super) async fn run(mut self, ended: CancellationToken) {
        let mut running: JoinSet<Finished> = JoinSet::new();
        let mut passes: JoinSet<PassOutcome> = JoinSet::new();
        let mut ticked = Instant::now();
        loop {
            self.start_workers(&mut running);
            self.start_pass(&mut passes);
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
                Some(outcome) = passes.join_next() => self.take_pass(outcome),
                () = tokio::time::sleep_until(next_tick.into()) => {
                    self.tick();
                    ticked = Instant::now();
                    continue;
                }
            }
            self.is_active = true;
        }
    }

    /// Time until the next tick. An idle leader sleeps until the next deadline of the broker or the queue.
    fn tick_interval(&self) -> Duration {
        if self.is_active || self.queues.broker.has_ready() || self.writer.is_due() {
            return TICK;
        }
        let of_broker = self.queues.broker.due_in(Instant::now(), wall_clock());
        let of_queue = self.queues.queue.due_at().map(|due| due.since(wall_clock()).to_std());
        of_broker.into_iter().chain(of_queue).min().unwrap_or(MAX_TICK).clamp(TICK, MAX_TICK)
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
            let stuck = self.queues.queue.stuck().clone();
            running.spawn(async move { context.process(lease, stuck).await });
        }
    }

    fn max_in_flight(&self) -> usize {
        let waited = self.queues.broker.next().map(|eval| wall_clock().since(eval.due()));
        max_in_flight(self.workers.consensus.pending_proposals(), waited.unwrap_or_default())
    }

    fn take_changes(&mut self, change: &Changes) {
        change.evals.iter().for_each(|eval| traces::record_evaluation(eval));
        self.queues.take_changes(change, &self.workers.store.snapshot(), wall_clock());
        self.taken_index = self.taken_index.max(change.last_index);
    }

    fn take_finished(&mut self, finished: Result<Finished, tokio::task::JoinError>) {
        let finished = match finished {
            Ok(finished) => finished,
            Err(error) => {
                return error!(%error, "scheduling worker panicked: retrying its evaluation after the lease expires");
            }
        };
        match finished.result {
            Ok(processed) => self.queues.finish(finished.id, finished.token, processed, Instant::now()),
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
        let (blocked, escaped, quotas) = self.queues.queue.stuck().counts(&self.workers.store.snapshot());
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
    async fn process(&self, lease: Lease, stuck: StuckLines) -> Finished {
        let id = lease.eval.id;
        let token = lease.token;
        metrics::waited_in_broker(lease.eval.kind.as_str(), wall_clock().since(lease.eval.due()).to_std());
        traces::end_step(id, "wait in broker", Some(lease.eval.due()));
        let began = Instant::now();
        let result = self.attempt(&lease, &stuck).await;
        metrics::evaluated(lease.eval.kind.as_str(), began.elapsed());
        self.overlay.lock().remove(orch_scheduler::Lease(token));
        Finished { id, token, result }
    }

    /// Schedules and commits until a plan is committed completely. After too many refusals, the evaluation is blocked.
    async fn attempt(&self, lease: &Lease, stuck: &StuckLines) -> Result<Processed, ConsensusError> {
        let limit = if lease.eval.kind == JobType::Batch { 2 } else { 5 };
        let mut fruitless = 0;
        let mut round = 0;
        let mut cost = Duration::ZERO;
        let done = |cost| Processed { cost, ending: Ending::Logged };
        while fruitless < limit {
            round += 1;
            let id = lease.eval.id;
            let start = traces::begin_step(lease.eval.id);
            let Some(Scheduled { decision, overtaken, took }) = self.decide(lease, lease.seed(round), stuck).await?
            else {
                return Ok(done(cost));
            };
            traces::end_step(id, "schedule", start);
            cost += took;
            if let Some(job) = overtaken {
                return Ok(Processed { cost, ending: Ending::GaveWay(job) });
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
    async fn decide(&self, lease: &Lease, seed: Seed, stuck: &StuckLines) -> Result<Option<Scheduled>, ConsensusError> {
        let began = Instant::now();
        let permit = self.processors.acquire().await;
        metrics::waited_for_processor(began.elapsed());
        let state = self.store.snapshot();
        let Some(eval) = state.eval(&lease.eval.id).filter(|eval| !eval.status.is_terminal()).cloned() else {
            return Ok(None);
        };
        let stuck = lease.may_give_way.then(|| stuck.clone());
        let overlay = self.overlay.lock().clone();
        let mut memo = self.memos.lock().pop().unwrap_or_default();
        let now = wall_clock().max(state.now());
        let task = tokio::task::spawn_blocking(move || {
            let span = info_span!("eval.process", eval_id = %eval.id, job_id = %eval.job_id);
            let _entered = span.enter();
            let began = Instant::now();
            let request = Request { state: &state, overlay: &overlay, eval: &eval, now, seed, memo: &mut memo };
            let decision = schedule(request);
            let took = began.elapsed();
            let overtaken =
                stuck.and_then(|stuck| overtaken_job(&stuck, (&state, &overlay), &decision.plan, now, &mut memo));
            (Scheduled { decision, overtaken, took }, memo)
        });
        let (scheduled, memo) = task.await.map_err(|error| ConsensusError::Stopped(error.to_string()))?;
        metrics::scheduled(lease.eval.kind, scheduled.took);
        self.memos.lock().push(memo);
        if scheduled.overtaken.is_none() {
            self.overlay.lock().add(orch_scheduler::Lease(lease.token), &scheduled.decision.plan);
        }
        drop(permit);
        Ok(Some(scheduled))
    }
}
