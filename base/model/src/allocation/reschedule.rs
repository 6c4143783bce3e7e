//! The delays of the `reschedule` block. The scheduler applies them, and so does a node without servers.

use std::sync::{Arc, LazyLock};

use super::{Allocation, ClientStatus, RescheduleEvent, StopReason};
use crate::driver::Trait;
use crate::job::{DelayFunction, Job, JobType, ReschedulePolicy, TaskGroup};
use crate::time::{Nanos, Timestamp};

/// The longest reschedule delay through which a service keeps its room.
const MAX_DELAY_WITH_ROOM: Nanos = Nanos::from_secs(300);

/// The time that the scheduler has to place a replacement that is due, an election included.
const TIME_TO_REPLACE: Nanos = Nanos::from_secs(60);

impl Allocation {
    /// When it failed: the end of its last task.
    pub fn failed_at(&self) -> Timestamp {
        let last = self.tasks.iter().map(|task| task.finished_at).max().unwrap_or_default();
        // The client's clock may be wrong, so its time is limited to the range that the servers saw.
        if last.is_none() { self.modify_time } else { last.max(self.create_time).min(self.modify_time) }
    }

    /// Until when an ended allocation of a service keeps its room for its replacement; `None` if it keeps none.
    pub fn keeps_room_until(&self) -> Option<Timestamp> {
        let has_ended = matches!(self.client_status, ClientStatus::Complete | ClientStatus::Failed);
        if !has_ended || self.next.is_some() || self.job.is_batch() {
            return None;
        }
        if self.desired.is_stop() && self.stop_reason != Some(StopReason::StoppedByUser) {
            return None;
        }
        if self.desired.is_stop() || self.client_status == ClientStatus::Complete {
            return (!self.has_finished()).then(|| self.failed_at().plus(TIME_TO_REPLACE));
        }
        let policy = self.job.reschedule_policy_of(self.task_group()?)?;
        let delay = policy.delay_after(&self.reschedules, self.failed_at())?;
        (delay <= MAX_DELAY_WITH_ROOM).then(|| self.failed_at().plus(delay).plus(TIME_TO_REPLACE))
    }
}

impl Job {
    /// The reschedule policy of a group; `None` never replaces failed allocations.
    ///
    /// Groups of `system` jobs must not set one: they use the default policy of services.
    pub fn reschedule_policy_of<'a>(&self, group: &'a TaskGroup) -> Option<&'a ReschedulePolicy> {
        static OF_SYSTEM_JOBS: LazyLock<ReschedulePolicy> = LazyLock::new(|| ReschedulePolicy {
            delay: Some(Nanos::from_secs(30)),
            delay_function: DelayFunction::Exponential.as_str().to_owned(),
            max_delay: Some(Nanos::from_secs(3600)),
            unlimited: Some(true),
            ..ReschedulePolicy::default()
        });
        match self.kind() {
            // Each replacement would download a binary that has failed, and restart the agent with it.
            Some(JobType::System) if group.tasks.iter().any(|task| task.driver_has(Trait::ReplacesAgent)) => None,
            Some(JobType::System) => Some(&OF_SYSTEM_JOBS),
            Some(JobType::Service | JobType::Batch | JobType::Sysbatch) | None => group.reschedule_policy.as_ref(),
        }
    }
}

impl ReschedulePolicy {
    /// Failures in the history under an unlimited policy: enough for every delay function.
    pub const HISTORY_LENGTH: usize = 5;

    /// The delay after a failure at `at`, given the `earlier` ones; `None` if the attempts are used up.
    pub fn delay_after(&self, earlier: &[RescheduleEvent], at: Timestamp) -> Option<Nanos> {
        let attempts = i64::try_from(select_attempts(self, earlier, at).len()).unwrap_or(i64::MAX);
        (self.unlimited() || attempts < self.attempts()).then(|| next_delay(self, earlier, at))
    }

    /// The history of an attempt that begins `now`, after an allocation has `failed` at `at`.
    pub fn history_after(&self, failed: &Allocation, at: Timestamp, now: Timestamp) -> Arc<[RescheduleEvent]> {
        let earlier = select_attempts(self, &failed.reschedules, at);
        let earlier = if self.unlimited() { last(earlier, Self::HISTORY_LENGTH - 1) } else { earlier };
        let delay = next_delay(self, &failed.reschedules, at);
        let event = RescheduleEvent { at: now, alloc: failed.id, node: failed.node_id, delay };
        earlier.iter().copied().chain([event]).collect()
    }
}

/// The earlier failures that count as attempts for a failure at `at`.
fn select_attempts<'e>(
    policy: &ReschedulePolicy,
    events: &'e [RescheduleEvent],
    at: Timestamp,
) -> &'e [RescheduleEvent] {
    let is_old = |event: &RescheduleEvent| at.since(event.at) >= policy.interval();
    if policy.unlimited() || policy.interval() <= Nanos::ZERO {
        return events;
    }
    events.get(events.partition_point(is_old)..).unwrap_or_default()
}

fn last(events: &[RescheduleEvent], most: usize) -> &[RescheduleEvent] {
    events.get(events.len().saturating_sub(most)..).unwrap_or(events)
}

/// The delay after the failure at `at`, given the earlier failures.
///
/// A delay that has reached its limit starts over once an allocation ran for longer than the limit.
fn next_delay(policy: &ReschedulePolicy, events: &[RescheduleEvent], at: Timestamp) -> Nanos {
    let Some(latest) = events.last() else { return policy.delay() };
    let limit = (policy.max_delay() > Nanos::ZERO).then(|| policy.max_delay());
    let before = events.iter().rev().nth(1).map(|event| event.delay);
    let delay = match (policy.function().unwrap_or(DelayFunction::Constant), before) {
        (DelayFunction::Constant, _) => return policy.delay(),
        (DelayFunction::Fibonacci, None) => policy.delay(),
        // The series has just started over.
        (DelayFunction::Fibonacci, Some(before)) if Some(before) == limit && latest.delay == policy.delay() => {
            policy.delay()
        }
        (DelayFunction::Fibonacci, Some(before)) => Nanos(latest.delay.0.saturating_add(before.0)),
        (DelayFunction::Exponential, _) => Nanos(latest.delay.0.saturating_mul(2)),
    };
    match limit {
        Some(limit) if delay > limit => {
            if at.since(latest.at) > limit {
                policy.delay()
            } else {
                limit
            }
        }
        Some(_) | None => delay,
    }
}
