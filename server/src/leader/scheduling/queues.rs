//! Hands each evaluation of the state to the broker or to the queue. A state machine without I/O.

use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::seed::Seed;
use orch_model::{EvalId, Evaluation, JobKey, Nanos, Timestamp};
use orch_scheduler::queue::{Pass, PassResult, Queue};
use orch_state::{Changes, Reply, State};

use super::broker::Broker;

/// The evaluations that the leader has yet to finish.
#[derive(Debug, Default)]
pub struct EvalQueues {
    /// Those that run at once, side by side.
    pub broker: Broker,
    /// Those that wait for their turn.
    pub queue: Queue,
}

/// A successful attempt at an evaluation.
#[derive(Debug)]
pub struct Processed {
    /// The time that the scheduler has computed.
    pub cost: Duration,
    pub ending: Ending,
}

/// What has become of an evaluation.
#[derive(Debug)]
pub enum Ending {
    /// The log says it.
    Logged,
    /// It has found room that this job in the queue was not tried on yet, and runs again after that one.
    GaveWay(JobKey),
}

impl EvalQueues {
    /// Takes up all active evaluations. Each line of the queue is tried once, because room may have become free unnoticed.
    pub fn rebuild(&mut self, state: &State, now: Timestamp) {
        for eval in state.live_evals() {
            self.take_eval(eval, state, now);
        }
        self.queue.wake_all();
    }

    pub fn take_changes(&mut self, change: &Changes, state: &State, now: Timestamp) {
        for eval in &change.evals {
            self.take_eval(eval, state, now);
        }
        self.queue.take_changes(change, state);
        if state.lines().next().is_none() {
            self.broker.resume_after_queue();
        }
    }

    fn take_eval(&mut self, eval: &Arc<Evaluation>, state: &State, now: Timestamp) {
        if !eval.is_queued() {
            return self.broker.offer(Arc::clone(eval), now);
        }
        if eval.status != EvalStatus::Blocked {
            return;
        }
        // A late plan of the last leader can give a job a second blocked evaluation.
        let mut blocked: Vec<_> = state.live_evals_of_job(&eval.job_key()).collect();
        blocked.retain(|other| other.status == EvalStatus::Blocked);
        blocked.sort_by_key(|other| (other.create_index, other.id));
        blocked.pop();
        for older in blocked {
            self.broker.supersede(Arc::clone(older));
        }
    }

    /// Ends the lease of an evaluation that a worker has processed.
    pub fn finish(&mut self, id: EvalId, token: u64, processed: Processed, at: Instant) {
        match processed.ending {
            Ending::Logged => self.broker.done(&id, token, processed.cost, at),
            Ending::GaveWay(job) => {
                self.broker.give_way(&id, token, at);
                self.queue.wake_job(job);
            }
        }
    }

    /// Begins a pass of the queue, if one is due.
    pub fn begin_pass(&mut self, state: &State, now: Timestamp) -> Option<Pass> {
        if state.meta().scheduler.pause_eval_broker { None } else { self.queue.begin_pass(now) }
    }

    /// Ends a pass, with the reply to its command if it had one. `None` if the pass or its proposal has failed.
    pub fn finish_pass(&mut self, outcome: Option<(PassResult, Option<Reply>)>, state: &State, now: Timestamp) {
        match outcome {
            Some((result, reply)) => self.queue.finish_pass(result, reply.as_ref(), state, now),
            None => self.queue.fail_pass(now),
        }
        self.broker.resume_after_queue();
    }
}

/// An evaluation as failed after its last attempt, and a delayed one that follows it.
pub fn fail_with_follow_up(eval: &Evaluation, now: Timestamp) -> [Evaluation; 2] {
    let mut seed = Seed::of(eval.id.as_uuid(), u64::MAX);
    let delay_secs = 60 + seed.below(300);
    let id = EvalId::from_uuid(seed.uuid());
    let mut next = Evaluation::new(id, &eval.job_key(), eval.priority, eval.kind, Trigger::FailedFollowUp);
    next.previous = Some(eval.id);
    next.wait_until = now.plus(Nanos::from_secs(i64::try_from(delay_secs).unwrap_or(60)));
    let mut failed = eval.clone();
    failed.status = EvalStatus::Failed;
    failed.status_description = "evaluation reached delivery limit (3)".into();
    failed.next = Some(next.id);
    [failed, next]
}
