//! Moves evaluations between the state, the broker and the blocked ones. A state machine without I/O.

use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::seed::Seed;
use orch_model::{EvalId, Evaluation, Nanos, Timestamp};
use orch_state::{Changes, State};

use super::blocked::BlockedEvals;
use super::broker::Broker;

/// The evaluations that the leader has yet to finish.
#[derive(Debug, Default)]
pub struct EvalQueues {
    pub broker: Broker,
    pub blocked: BlockedEvals,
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
    /// It stays blocked for the same reasons. That is not written: in a full cluster, each task that ends would have all
    /// waiting jobs written again.
    StillBlocked(Arc<Evaluation>),
    /// It has found room that a more important job was not tried on yet, and runs again after that one.
    GaveWay,
}

impl EvalQueues {
    /// Offers all active evaluations to the broker. Blocked ones run once, because capacity may have become free
    /// unnoticed.
    pub fn rebuild(&mut self, state: &State, now: Timestamp) {
        for eval in state.evals().filter(|eval| !eval.status.is_terminal()) {
            self.broker.offer(Arc::clone(eval), now);
        }
    }

    pub fn take_changes(&mut self, change: &Changes, state: &State, now: Timestamp) {
        for eval in &change.evals {
            self.blocked.forget(&eval.job_key(), &eval.id);
            match eval.status {
                EvalStatus::Blocked => self.block(Arc::clone(eval), state, now),
                EvalStatus::Pending | EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled => {
                    self.broker.offer(Arc::clone(eval), now);
                }
            }
        }
        // A job that waits for room keeps its precedence, whatever has it evaluated now.
        for eval in change.evals.iter().filter(|eval| eval.status == EvalStatus::Pending && eval.wait_until <= now) {
            if self.blocked.eval_of_job(&eval.job_key()).is_some() {
                self.broker.note_waiting(eval);
            }
        }
        let mut helped = Vec::new();
        // The broker drops a blocked evaluation for a pending one, which may never run.
        for job in change.evals.iter().filter(|eval| eval.status == EvalStatus::Canceled).map(|eval| eval.job_key()) {
            if !self.broker.has_job(&job) && self.blocked.eval_of_job(&job).is_none() {
                helped.extend(state.live_evals_of_job(&job).find(|eval| eval.status == EvalStatus::Blocked).cloned());
            }
        }
        for priority in &change.placed_priorities {
            helped.extend(self.blocked.unblock_preemptors(*priority, change.last_index, state));
        }
        for class in change.freed.values() {
            helped.extend(self.blocked.unblock(*class, change.last_index));
        }
        if !change.csi_volumes.is_empty() {
            helped.extend(self.blocked.unblock_volumes(change.last_index, &|eval| uses_csi_volumes(state, eval)));
        }
        for quota in &change.freed_quotas {
            helped.extend(self.blocked.unblock_quota(quota, change.last_index));
        }
        helped.extend(change.changed_needs.iter().filter_map(|job| self.blocked.unblock_job(job)));
        helped.into_iter().for_each(|eval| self.broker.offer(eval, now));
    }

    /// Offers the evaluations again whose plans were refused too often.
    pub fn retry_conflicts(&mut self, now: Timestamp) {
        self.blocked.retry_conflicts().into_iter().for_each(|eval| self.broker.offer(eval, now));
    }

    /// Ends the lease of an evaluation that a worker has processed.
    pub fn finish(&mut self, id: EvalId, token: u64, processed: Processed, state: &State, at: Instant, now: Timestamp) {
        match processed.ending {
            Ending::GaveWay => self.broker.give_way(&id, token, at),
            Ending::Logged => self.broker.done(&id, token, processed.cost, at),
            Ending::StillBlocked(eval) => {
                // The broker retries an evaluation whose lease has expired.
                let is_held = self.broker.holds(&id, token);
                self.broker.done(&id, token, processed.cost, at);
                let is_unchanged = state.eval(&id).is_some_and(|stored| stored.modify_index == eval.modify_index);
                if is_held && is_unchanged {
                    self.block(eval, state, now);
                }
            }
        }
    }

    /// Lets an evaluation wait, or offers it again if what it waits for has changed since it was scheduled.
    fn block(&mut self, eval: Arc<Evaluation>, state: &State, now: Timestamp) {
        // A late plan of the last leader can give a job a second one.
        let is_blocked = |id: &EvalId| state.eval(id).is_some_and(|stored| stored.status == EvalStatus::Blocked);
        let is_rival = |other: &Arc<Evaluation>| other.id != eval.id && is_blocked(&other.id) && is_blocked(&eval.id);
        if let Some(rival) = self.blocked.unblock_job(&eval.job_key()).filter(is_rival) {
            self.broker.supersede(rival);
        }
        let has_missed_volumes = self.blocked.has_missed_volumes(&eval) && uses_csi_volumes(state, &eval);
        if has_missed_volumes || self.blocked.has_missed_victim(&eval, state) {
            self.broker.offer(eval, now);
        } else if let Some(helped) = self.blocked.block(eval) {
            self.broker.offer(helped, now);
        }
    }
}

fn uses_csi_volumes(state: &State, eval: &Evaluation) -> bool {
    state.job(&eval.job_key()).is_some_and(|job| job.task_groups.iter().any(|group| group.has_csi_volumes()))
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
