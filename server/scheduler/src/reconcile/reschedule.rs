//! When failed allocations are rescheduled, and the history that their replacements inherit.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, RescheduleEvent};
use orch_model::job::ReschedulePolicy;
use orch_model::time::{Nanos, Timestamp};
use orch_model::{Allocation, NodeId};

/// Failed allocations that become due within this time of each other share one evaluation.
pub const RESCHEDULE_WINDOW: Nanos = Nanos::from_secs(5);

/// An allocation that is due within this time is rescheduled now.
const DUE_TOLERANCE: Nanos = Nanos::from_secs(1);

/// When a failed allocation is to be replaced; `None` if its policy does not allow another attempt.
///
/// The delay counts from the failure. Policies with `unlimited` always allow another; others allow `attempts` within
/// `interval`, counted back from the failure.
pub fn due(policy: &ReschedulePolicy, failed: &Allocation) -> Option<Timestamp> {
    let at = failed.failed_at();
    policy.delay_after(&failed.reschedules, at).map(|delay| at.plus(delay))
}

/// Whether an allocation that is due at `due` is rescheduled now.
pub(super) fn is_now(due: Timestamp, now: Timestamp) -> bool {
    due <= now.plus(DUE_TOLERANCE)
}

/// The reschedule history for the replacement of `failed`, with this failure added.
pub(super) fn history(policy: &ReschedulePolicy, failed: &Allocation, now: Timestamp) -> Arc<[RescheduleEvent]> {
    policy.history_after(failed, failed.failed_at(), now)
}

/// The nodes on which an allocation and its predecessors failed, latest first; none if it did not fail.
pub(super) fn failed_on(failed: &Allocation) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    if failed.client_status != ClientStatus::Failed {
        return nodes;
    }
    let earlier = failed.reschedules.iter().rev().take(ReschedulePolicy::HISTORY_LENGTH).map(|event| event.node);
    for node in [failed.node_id].into_iter().chain(earlier) {
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    nodes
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
