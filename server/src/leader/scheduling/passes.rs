//! Runs the passes of the queue, one at a time, and commits their commands.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use orch_model::evaluation::EvalStatus;
use orch_model::plan::{Plan, PlanResult};
use orch_scheduler::Decision;
use orch_scheduler::queue::{Pass, PassResult, Turn};
use orch_state::{Command, Reply, State};
use tokio::task::{JoinError, JoinSet};
use tracing::{debug, error, info_span};

use super::{Scheduling, WorkerContext, traces};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::metrics;

/// The result of a pass, with the reply to its command if it had one.
pub(super) type PassOutcome = Result<(PassResult, Option<Reply>), ConsensusError>;

/// The plans of a pass have the leases from here on in the overlay. Workers count from zero, and never get so far.
const FIRST_LEASE: u64 = 1 << 63;

impl Scheduling {
    pub(super) fn start_pass(&mut self, passes: &mut JoinSet<PassOutcome>) {
        if let Some((pass, state)) = self.begin_pass() {
            let context = Arc::clone(&self.workers);
            passes.spawn(async move { context.run_pass(pass, state).await });
        }
    }

    /// A pass that is due, with the state whose changes the queue has taken.
    pub(super) fn begin_pass(&mut self) -> Option<(Pass, Arc<State>)> {
        let pinned = self.next_pass_state.take().filter(|state| state.last_index() >= self.taken_index);
        self.queues.queue.due_at()?;
        let state = pinned.unwrap_or_else(|| self.workers.store.snapshot());
        if state.last_index() > self.taken_index {
            // Its changes are on their way. Under load, the newest state would always be ahead of the loop.
            self.next_pass_state = Some(state);
            return None;
        }
        let pass = self.queues.begin_pass(&state, wall_clock().max(state.now()))?;
        Some((pass, state))
    }

    pub(super) fn take_pass(&mut self, outcome: Result<PassOutcome, JoinError>) {
        let outcome = match outcome {
            Ok(Ok(outcome)) => Some(outcome),
            Ok(Err(error)) => {
                debug!(%error, "cannot commit a pass of the queue");
                None
            }
            Err(error) => {
                error!(%error, "a pass of the queue panicked");
                None
            }
        };
        self.queues.finish_pass(outcome, &self.workers.store.snapshot(), wall_clock());
    }
}

impl WorkerContext {
    pub(super) async fn run_pass(&self, pass: Pass, state: Arc<State>) -> PassOutcome {
        let permit = self.processors.acquire().await;
        let overlay = self.overlay.lock().clone();
        let mut memo = self.memos.lock().pop().unwrap_or_default();
        let now = wall_clock().max(state.now());
        let task =
            tokio::task::spawn_blocking(move || (pass.run((&state, &overlay), now, &mut memo, &mut take_turn), memo));
        let ((result, command), memo) = task.await.expect("the loop logs the panic of a pass");
        self.memos.lock().push(memo);
        let Some(command) = command else { return Ok((result, None)) };
        let plans: &[Plan] = if let Command::ApplyPlans(apply) = &command { &apply.plans } else { &[] };
        let leases: Vec<_> = (FIRST_LEASE..).take(plans.len()).map(orch_scheduler::Lease).collect();
        let steps: Vec<_> = plans.iter().map(|plan| (plan.eval_id, traces::begin_step(plan.eval_id))).collect();
        for (lease, plan) in leases.iter().zip(plans) {
            self.overlay.lock().add(*lease, plan);
        }
        drop(permit);
        let began = Instant::now();
        let committed = self.consensus.propose(command).await;
        for lease in leases {
            self.overlay.lock().remove(lease);
        }
        let reply = committed?.reply;
        steps.into_iter().for_each(|(eval, start)| traces::end_step(eval, "commit plan", start));
        if let Reply::Plans(results) = &reply {
            metrics::plans_applied(began.elapsed(), results.len());
            for result in results {
                match result {
                    PlanResult::Committed { refused, .. } => metrics::plan_submitted(began.elapsed(), refused.len()),
                    PlanResult::Stale { .. } => metrics::plan_stale(),
                }
            }
        }
        Ok((result, Some(reply)))
    }
}

/// Runs the scheduler. A panic about one job must not halt the other lines.
fn take_turn(turn: Turn<'_>) -> Option<Decision> {
    let eval = turn.request.eval;
    let _entered = info_span!("eval.process", eval_id = %eval.id, job_id = %eval.job_id).entered();
    if eval.status == EvalStatus::Pending {
        metrics::waited_in_broker(eval.kind.as_str(), wall_clock().since(eval.due()).to_std());
        traces::end_step(eval.id, "wait in broker", Some(eval.due()));
    }
    let start = traces::begin_step(eval.id);
    let began = Instant::now();
    let Ok(decision) = catch_unwind(AssertUnwindSafe(|| turn.decide())) else {
        error!(eval_id = %eval.id, job_id = %eval.job_id, "the scheduler panicked: the job's line rests for a minute");
        return None;
    };
    metrics::scheduled(eval.kind, began.elapsed());
    traces::end_step(eval.id, "schedule", start);
    Some(decision)
}
