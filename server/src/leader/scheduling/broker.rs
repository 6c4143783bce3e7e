//! The evaluation broker: leases evaluations to workers by priority, one per job at a time.
//!
//! A state machine without I/O. A new leader rebuilds it from the state. Evaluations that wait for room are not here, but
//! in the scheduler's queue.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::job::JobType;
use orch_model::seed::Seed;
use orch_model::{EvalId, Evaluation, JobKey, StateIndex, Timestamp};

/// A lease expires after this time, and the evaluation is retried.
pub const LEASE: Duration = Duration::from_secs(60);

/// An evaluation fails after this many attempts.
pub const ATTEMPTS: u32 = 3;

/// A system job rests this many times as long as its last evaluation has computed, before nodes can cause another.
/// Each one visits all nodes, and in a large fleet several come and go each second.
const REST_FACTOR: u32 = 30;

/// Small clusters, whose rest would be shorter than this, have none.
const MIN_REST: Duration = Duration::from_millis(100);
const MAX_REST: Duration = Duration::from_secs(2);

/// How long an evaluation gives way to the queue. A long line that fits must not halt other jobs.
const MAX_GIVING_WAY: Duration = Duration::from_secs(1);

/// Order of ready evaluations: by priority, then by age.
type Rank = (Reverse<u16>, StateIndex, EvalId);

#[derive(Debug, Default)]
pub struct Broker {
    ready: BTreeMap<Rank, Arc<Evaluation>>,
    leased: BTreeMap<EvalId, Leased>,
    jobs: BTreeMap<JobKey, JobQueue>,
    /// Evaluations that are not due yet, by due time; and their due times by job.
    waiting: BTreeMap<(Timestamp, EvalId), Arc<Evaluation>>,
    times: BTreeMap<JobKey, BTreeMap<EvalId, Timestamp>>,
    /// Failed evaluations, by the time of their next attempt.
    delayed: BTreeMap<(Instant, EvalId), Arc<Evaluation>>,
    /// System jobs that rest: until when, and after which evaluation.
    resting: BTreeMap<JobKey, (Instant, EvalId)>,
    /// Evaluations that have given way, and run again after the next pass of the queue.
    giving_way: Vec<Arc<Evaluation>>,
    attempts: BTreeMap<EvalId, u32>,
    superseded: Vec<Arc<Evaluation>>,
}

#[derive(Debug)]
struct Leased {
    eval: Arc<Evaluation>,
    token: u64,
    deadline: Instant,
}

/// Evaluations of one job that are due. An older pending one is superseded by a newer one.
#[derive(Debug, Default)]
struct JobQueue {
    /// The one that is ready, leased or delayed, or after which the job rests.
    active: Option<EvalId>,
    /// The one that waits for `active`.
    pending: Option<Arc<Evaluation>>,
    /// When `active` first gave way to a job in the queue.
    gave_way: Option<Instant>,
}

/// An evaluation that is leased to a worker.
#[derive(Debug, Clone)]
pub struct Lease {
    pub eval: Arc<Evaluation>,
    /// Identifies the lease. Every lease of an evaluation has a new token.
    pub token: u64,
    /// Number of failed attempts before.
    pub attempt: u32,
    /// Whether it leaves room to a job that is ahead in the queue, and has yet to be tried on that room.
    pub may_give_way: bool,
}

impl Lease {
    /// Seed for the ids in the `round`-th plan of this attempt, counted from 1.
    ///
    /// Another leader that runs the same attempt gets the same seed, so a late plan of the previous leader is recognised as
    /// a duplicate.
    pub fn seed(&self, round: u32) -> Seed {
        let run = Seed::of(self.eval.id.as_uuid(), self.eval.modify_index.0).next_u64();
        Seed::of(self.eval.id.as_uuid(), run ^ (u64::from(self.attempt) << 32) ^ u64::from(round))
    }
}

/// Consequence of a failed attempt.
#[derive(Debug, Clone, PartialEq)]
pub enum FailedAttempt {
    /// The evaluation will be retried.
    Retried,
    /// The evaluation has failed too often.
    GivenUp(Arc<Evaluation>),
}

impl Broker {
    /// Adds a new or changed evaluation.
    pub fn offer(&mut self, eval: Arc<Evaluation>, now: Timestamp) {
        if eval.status.is_terminal() {
            self.forget(&eval);
            return;
        }
        self.stop_waiting(&eval.job_key(), &eval.id);
        if eval.wait_until > now {
            self.times.entry(eval.job_key()).or_default().insert(eval.id, eval.wait_until);
            self.waiting.insert((eval.wait_until, eval.id), eval);
            return;
        }
        if eval.trigger == Trigger::JobDeregister {
            // Later evaluations of a stopped job have nothing to do.
            self.supersede_waiting(&eval.job_key());
        }
        let job = eval.job_key();
        let may_wait = may_wait(&eval);
        self.enqueue(eval, &job);
        if !may_wait && let Some((_, last)) = self.resting.remove(&job) {
            self.release(&job, last);
        }
    }

    /// Has an evaluation canceled that the broker does not hold.
    pub fn supersede(&mut self, eval: Arc<Evaluation>) {
        self.superseded.push(eval);
    }

    fn enqueue(&mut self, eval: Arc<Evaluation>, job: &JobKey) {
        let has_run = self.leased.contains_key(&eval.id) || self.resting.contains_key(job);
        let queue = self.jobs.entry(job.clone()).or_default();
        match queue.active {
            None => {
                queue.active = Some(eval.id);
                self.ready.insert(rank(&eval), eval);
            }
            // It has changed since its lease, so it must run again, unless another evaluation of the job is pending
            // anyway.
            Some(active) if active == eval.id && has_run => match &queue.pending {
                Some(other) if other.id != eval.id => self.superseded.push(eval),
                Some(_) | None => queue.pending = Some(eval),
            },
            Some(active) if active == eval.id => {}
            Some(_) => match &queue.pending {
                Some(other) if other.create_index > eval.create_index => self.superseded.push(eval),
                Some(other) if other.id == eval.id => queue.pending = Some(eval),
                Some(other) => {
                    self.superseded.push(Arc::clone(other));
                    queue.pending = Some(eval);
                }
                None => queue.pending = Some(eval),
            },
        }
    }

    /// Removes an evaluation that has ended, unless it is leased.
    fn forget(&mut self, eval: &Evaluation) {
        self.stop_waiting(&eval.job_key(), &eval.id);
        if self.ready.remove(&rank(eval)).is_some() {
            self.release(&eval.job_key(), eval.id);
        } else if let Some(queue) = self.jobs.get_mut(&eval.job_key())
            && queue.pending.as_ref().is_some_and(|pending| pending.id == eval.id)
        {
            queue.pending = None;
        }
    }

    fn stop_waiting(&mut self, job: &JobKey, id: &EvalId) -> Option<Arc<Evaluation>> {
        let times = self.times.get_mut(job)?;
        let time = times.remove(id)?;
        if times.is_empty() {
            self.times.remove(job);
        }
        self.waiting.remove(&(time, *id))
    }

    fn supersede_waiting(&mut self, job: &JobKey) {
        let Some(times) = self.times.remove(job) else { return };
        let waiting = times.into_iter().filter_map(|(id, time)| self.waiting.remove(&(time, id)));
        self.superseded.extend(waiting);
    }

    /// The next evaluation to lease.
    pub fn next(&self) -> Option<&Evaluation> {
        self.ready.first_key_value().map(|(_, eval)| &**eval)
    }

    /// Leases the next evaluation under `token`.
    pub fn lease(&mut self, token: u64, now: Instant) -> Option<Lease> {
        let (_, eval) = self.ready.pop_first()?;
        let gave_way = self.jobs.get(&eval.job_key()).and_then(|queue| queue.gave_way);
        let may_give_way = gave_way.is_none_or(|since| now < since + MAX_GIVING_WAY);
        let attempt = self.attempts.get(&eval.id).copied().unwrap_or(0);
        self.leased.insert(eval.id, Leased { eval: Arc::clone(&eval), token, deadline: now + LEASE });
        Some(Lease { eval, token, attempt, may_give_way })
    }

    /// Whether a lease is still valid.
    pub fn holds(&self, id: &EvalId, token: u64) -> bool {
        self.leased.get(id).is_some_and(|leased| leased.token == token)
    }

    /// Ends a lease after success. `cost` is the time that the scheduler has computed.
    pub fn done(&mut self, id: &EvalId, token: u64, cost: Duration, now: Instant) {
        let Some(leased) = self.take(id, token) else { return };
        self.attempts.remove(id);
        let job = leased.eval.job_key();
        let rest = cost.saturating_mul(REST_FACTOR).min(MAX_REST);
        let next = || self.jobs.get(&job)?.pending.as_deref();
        if leased.eval.kind == JobType::System && rest >= MIN_REST && next().is_none_or(may_wait) {
            self.resting.insert(job, (now + rest, *id));
        } else {
            self.release(&job, *id);
        }
    }

    /// Ends a lease whose plan would overtake a job in the queue. Its evaluation waits for [`Self::resume_after_queue`].
    pub fn give_way(&mut self, id: &EvalId, token: u64, now: Instant) {
        let Some(Leased { eval, .. }) = self.take(id, token) else { return };
        if let Some(queue) = self.jobs.get_mut(&eval.job_key()) {
            queue.gave_way.get_or_insert(now);
        }
        self.giving_way.push(eval);
    }

    /// Makes the evaluations ready that have given way.
    pub fn resume_after_queue(&mut self) {
        for eval in self.giving_way.drain(..) {
            self.ready.insert(rank(&eval), eval);
        }
    }

    /// Ends a lease after a failure.
    pub fn failed(&mut self, id: &EvalId, token: u64, now: Instant) -> FailedAttempt {
        let Some(leased) = self.take(id, token) else { return FailedAttempt::Retried };
        self.try_again(leased.eval, now)
    }

    fn try_again(&mut self, eval: Arc<Evaluation>, now: Instant) -> FailedAttempt {
        let attempts = self.attempts.entry(eval.id).or_default();
        *attempts += 1;
        if *attempts >= ATTEMPTS {
            self.attempts.remove(&eval.id);
            self.release(&eval.job_key(), eval.id);
            return FailedAttempt::GivenUp(eval);
        }
        let pause = if *attempts == 1 { Duration::from_secs(1) } else { Duration::from_secs(20) };
        self.delayed.insert((now + pause, eval.id), eval);
        FailedAttempt::Retried
    }

    fn take(&mut self, id: &EvalId, token: u64) -> Option<Leased> {
        if self.holds(id, token) { self.leased.remove(id) } else { None }
    }

    /// Ends the active evaluation `id` of a job, and makes the pending one ready.
    fn release(&mut self, job: &JobKey, id: EvalId) {
        let Some(queue) = self.jobs.get_mut(job) else { return };
        if queue.active != Some(id) {
            return;
        }
        match queue.pending.take() {
            Some(next) => {
                queue.active = Some(next.id);
                queue.gave_way = None;
                self.ready.insert(rank(&next), next);
            }
            None => {
                self.jobs.remove(job);
            }
        }
    }

    /// Makes due evaluations ready. Returns those that failed because their last lease has expired.
    pub fn tick(&mut self, now: Instant, time: Timestamp) -> Vec<Arc<Evaluation>> {
        while let Some((_, eval)) = self.waiting.first_key_value().filter(|((due, _), _)| *due <= time) {
            // `offer` moves it from `waiting` to the queue of its job.
            let eval = Arc::clone(eval);
            self.offer(eval, time);
        }
        while let Some(entry) = self.delayed.first_entry()
            && entry.key().0 <= now
        {
            let eval = entry.remove();
            self.ready.insert(rank(&eval), eval);
        }
        let rested: Vec<_> = self.resting.extract_if(.., |_, (until, _)| *until <= now).collect();
        for (job, (_, last)) in rested {
            self.release(&job, last);
        }
        let expired: Vec<EvalId> =
            self.leased.iter().filter(|(_, leased)| leased.deadline <= now).map(|(id, _)| *id).collect();
        let mut given_up = Vec::new();
        for id in expired {
            if let Some(leased) = self.leased.remove(&id)
                && let FailedAttempt::GivenUp(eval) = self.try_again(leased.eval, now)
            {
                given_up.push(eval);
            }
        }
        given_up
    }

    /// Time until [`Broker::tick`] has something to do; `None` without a deadline.
    pub fn due_in(&self, now: Instant, time: Timestamp) -> Option<Duration> {
        let waits = self.waiting.first_key_value().map(|((due, _), _)| due.since(time).to_std());
        let delayed = self.delayed.first_key_value().map(|((at, _), _)| at.saturating_duration_since(now));
        let expires = self.leased.values().map(|leased| leased.deadline.saturating_duration_since(now)).min();
        let rests = self.resting.values().map(|(until, _)| until.saturating_duration_since(now));
        waits.into_iter().chain(delayed).chain(expires).chain(rests).min()
    }

    /// Evaluations that were superseded since the last call, marked as canceled.
    pub fn take_superseded(&mut self) -> Vec<Evaluation> {
        std::mem::take(&mut self.superseded)
            .into_iter()
            .map(|eval| Evaluation {
                status: EvalStatus::Canceled,
                status_description: Arc::from("canceled after more recent eval was processed"),
                ..(*eval).clone()
            })
            .collect()
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Numbers of evaluations that are ready, leased, pending behind another one of their job, and not due yet.
    pub fn counts(&self) -> (usize, usize, usize, usize) {
        let pending = self.jobs.values().filter(|queue| queue.pending.is_some()).count();
        (self.ready.len() + self.giving_way.len(), self.leased.len(), pending, self.waiting.len() + self.delayed.len())
    }
}

/// Whether an evaluation follows from changes on nodes, and so waits while its job rests.
fn may_wait(eval: &Evaluation) -> bool {
    [Trigger::NodeUpdate, Trigger::Reconnect].contains(&eval.trigger)
}

fn rank(eval: &Evaluation) -> Rank {
    (Reverse(eval.priority), eval.create_index, eval.id)
}

#[cfg(test)]
mod tests;
