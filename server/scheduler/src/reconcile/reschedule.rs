//! When failed allocations are rescheduled, and the history that their replacements inherit.

use std::sync::{Arc, LazyLock};

use orch_model::allocation::{ClientStatus, RescheduleEvent};
use orch_model::job::{DelayFunction, JobType, ReschedulePolicy, TaskGroup};
use orch_model::time::{Nanos, Timestamp};
use orch_model::{Allocation, Job, NodeId};

/// Failed allocations that become due within this time of each other share one evaluation.
pub const RESCHEDULE_WINDOW: Nanos = Nanos::from_secs(5);

/// An allocation that is due within this time is rescheduled now.
const DUE_TOLERANCE: Nanos = Nanos::from_secs(1);

/// Failures in the history under an unlimited policy: enough for every delay function.
const HISTORY_LENGTH: usize = 5;

/// The reschedule policy of a group; `None` never replaces failed allocations.
///
/// Groups of `system` jobs must not set one: they use the default policy of services.
pub fn policy_of<'a>(job: &Job, group: &'a TaskGroup) -> Option<&'a ReschedulePolicy> {
    static OF_SYSTEM_JOBS: LazyLock<ReschedulePolicy> = LazyLock::new(|| ReschedulePolicy {
        delay: Some(Nanos::from_secs(30)),
        delay_function: DelayFunction::Exponential.as_str().to_owned(),
        max_delay: Some(Nanos::from_secs(3600)),
        unlimited: Some(true),
        ..ReschedulePolicy::default()
    });
    match job.kind() {
        // Each replacement would download a binary that has failed, and restart the agent with it.
        Some(JobType::System) if group.tasks.iter().any(|task| task.driver == "agent_upgrade") => None,
        Some(JobType::System) => Some(&OF_SYSTEM_JOBS),
        Some(JobType::Service | JobType::Batch | JobType::Sysbatch) | None => group.reschedule_policy.as_ref(),
    }
}

/// When a failed allocation is to be replaced; `None` if its policy does not allow another attempt.
///
/// The delay counts from the failure. Policies with `unlimited` always allow another; others allow `attempts` within
/// `interval`, counted back from the failure.
pub fn due(policy: &ReschedulePolicy, failed: &Allocation) -> Option<Timestamp> {
    let at = failed_at(failed);
    let has_attempts = if policy.unlimited() {
        true
    } else {
        let attempts = select_attempts(policy, &failed.reschedules, at).len();
        i64::try_from(attempts).unwrap_or(i64::MAX) < policy.attempts()
    };
    has_attempts.then(|| at.plus(next_delay(policy, &failed.reschedules, at)))
}

/// Whether an allocation that is due at `due` is rescheduled now.
pub(super) fn is_now(due: Timestamp, now: Timestamp) -> bool {
    due <= now.plus(DUE_TOLERANCE)
}

/// The reschedule history for the replacement of `failed`, with this failure added.
pub(super) fn history(policy: &ReschedulePolicy, failed: &Allocation, now: Timestamp) -> Arc<[RescheduleEvent]> {
    let at = failed_at(failed);
    let earlier = select_attempts(policy, &failed.reschedules, at);
    let earlier = if policy.unlimited() { last(earlier, HISTORY_LENGTH - 1) } else { earlier };
    let delay = next_delay(policy, &failed.reschedules, at);
    let event = RescheduleEvent { at: now, alloc: failed.id, node: failed.node_id, delay };
    earlier.iter().copied().chain([event]).collect()
}

/// The nodes on which an allocation and its predecessors failed, latest first; none if it did not fail.
pub(super) fn failed_on(failed: &Allocation) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    if failed.client_status != ClientStatus::Failed {
        return nodes;
    }
    let earlier = last(&failed.reschedules, HISTORY_LENGTH).iter().rev().map(|event| event.node);
    for node in [failed.node_id].into_iter().chain(earlier) {
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    nodes
}

/// When an allocation failed: the end of its last task.
fn failed_at(alloc: &Allocation) -> Timestamp {
    let last = alloc.tasks.iter().map(|task| task.finished_at).max().unwrap_or_default();
    // The client's clock may be wrong, so its time is limited to the range that the servers saw.
    if last.is_none() { alloc.modify_time } else { last.max(alloc.create_time).min(alloc.modify_time) }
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

/// The delay after the failure at `at`, given those before it.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(function: &str, delay: i64, max: i64) -> ReschedulePolicy {
        ReschedulePolicy {
            delay: Some(Nanos::from_secs(delay)),
            max_delay: Some(Nanos::from_secs(max)),
            delay_function: function.into(),
            unlimited: Some(true),
            ..ReschedulePolicy::default()
        }
    }

    fn limited(attempts: i64, interval: i64) -> ReschedulePolicy {
        ReschedulePolicy {
            attempts: Some(attempts),
            interval: Some(Nanos::from_secs(interval)),
            unlimited: Some(false),
            ..policy("constant", 5, 0)
        }
    }

    /// An allocation that failed at `secs`, with its history.
    fn failed(secs: i64, events: &[RescheduleEvent]) -> Allocation {
        let job = Arc::new(orch_model::testing::job("web", 1));
        let mut alloc = orch_model::testing::alloc(1, &job);
        alloc.modify_time = Timestamp::NONE.plus(Nanos::from_secs(secs));
        alloc.reschedules = events.into();
        alloc
    }

    /// The delay after each of `count` failures, when each replacement fails at once.
    fn delays(policy: &ReschedulePolicy, count: usize) -> (Vec<i64>, Allocation) {
        let mut alloc = failed(1000, &[]);
        let mut delays = Vec::new();
        for _ in 0..count {
            let due = due(policy, &alloc).unwrap();
            delays.push(due.since(alloc.modify_time).0 / 1_000_000_000);
            alloc.reschedules = history(policy, &alloc, due);
            alloc.modify_time = due;
        }
        (delays, alloc)
    }

    #[test]
    fn delays_grow_as_the_policy_says() {
        for (function, delay, max, expected) in [
            ("exponential", 30, 3600, [30, 60, 120, 240, 480, 960, 1920, 3600]),
            ("fibonacci", 30, 3600, [30, 30, 60, 90, 150, 240, 390, 630]),
            ("constant", 5, 0, [5; 8]),
            ("fibonacci", 5, 60, [5, 5, 10, 15, 25, 40, 60, 60]),
        ] {
            assert_eq!(delays(&policy(function, delay, max), 8).0, expected, "{function}");
        }
    }

    #[test]
    fn a_delay_at_its_limit_starts_over_after_a_long_run() {
        for (function, delay, max, then) in [("exponential", 30, 3600, [30, 60, 120]), ("fibonacci", 5, 60, [5, 5, 10])]
        {
            let policy = policy(function, delay, max);
            let (_, mut alloc) = delays(&policy, 9);
            let long_after = alloc.modify_time.plus(Nanos::from_secs(max + 1));
            for expected in then {
                let at = alloc.modify_time.max(long_after);
                alloc.modify_time = at;
                let due = due(&policy, &alloc).unwrap();
                assert_eq!(due.since(at), Nanos::from_secs(expected), "{function}");
                alloc.reschedules = history(&policy, &alloc, due);
                alloc.modify_time = due;
            }
        }
    }

    #[test]
    fn attempts_are_counted_within_the_interval() {
        let policy = limited(2, 100);
        let (_, twice) = delays(&policy, 2);
        assert_eq!(twice.reschedules.len(), 2);
        assert_eq!(due(&policy, &twice), None, "both attempts are used up");
        let mut later = twice.clone();
        later.modify_time = twice.reschedules[0].at.plus(Nanos::from_secs(100));
        assert!(due(&policy, &later).is_some(), "the first has gone out of the interval");
        assert_eq!(history(&policy, &later, later.modify_time).len(), 2, "and is forgotten");
        assert_eq!(due(&limited(0, 100), &failed(1, &[])), None, "no attempts, no replacement");
    }

    #[test]
    fn an_unlimited_policy_keeps_the_last_five_failures() {
        let (_, alloc) = delays(&policy("exponential", 1, 0), 9);
        let delays: Vec<_> = alloc.reschedules.iter().map(|event| event.delay.0 / 1_000_000_000).collect();
        assert_eq!(delays, [16, 32, 64, 128, 256]);
    }

    #[test]
    fn a_wrong_client_clock_does_not_shift_the_delay() {
        let policy = policy("constant", 30, 0);
        for (finished, from) in [(500, 100), (50, 50), (1, 20)] {
            let mut alloc = failed(100, &[]);
            alloc.create_time = Timestamp::NONE.plus(Nanos::from_secs(20));
            let finished_at = Timestamp::NONE.plus(Nanos::from_secs(finished));
            alloc.tasks = Arc::from([orch_model::allocation::TaskState { finished_at, ..Default::default() }]);
            let expected = Timestamp::NONE.plus(Nanos::from_secs(from + 30));
            assert_eq!(due(&policy, &alloc), Some(expected), "finished at {finished}");
        }
    }
}
