//! The restart policy of a task.

use orch_model::job::{JobType, LifecycleKind, RestartMode, RestartOn, RestartPolicy};
use orch_model::seed::Seed;
use orch_model::{Nanos, Timestamp};

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunOutcome {
    /// The task exited.
    Exit {
        /// Whether it succeeded.
        success: bool,
    },
    /// The task could not be prepared or started.
    StartError {
        /// Whether a retry may succeed.
        recoverable: bool,
    },
}

/// The policy's decision after a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RestartDecision {
    Restart {
        delay: Nanos,
        reason: &'static str,
    },
    /// The task has completed.
    Terminated,
    /// The task has failed.
    NotRestarting {
        reason: String,
    },
}

/// Applies the restart policy of one task and counts its attempts.
#[derive(Debug, Clone)]
pub(crate) struct RestartTracker {
    policy: RestartPolicy,
    job: JobType,
    kind: LifecycleKind,
    /// Restarts since `window_start`.
    count: i64,
    window_start: Timestamp,
    seed: Seed,
}

impl RestartTracker {
    pub(crate) fn new(policy: RestartPolicy, job: JobType, kind: LifecycleKind, now: Timestamp, seed: Seed) -> Self {
        Self { policy, job, kind, count: 0, window_start: now, seed }
    }

    /// Whether the task is restarted even if it succeeds: a sidecar, or by default a main task of a service or system job.
    pub(crate) fn restarts_on_success(&self) -> bool {
        match self.kind {
            LifecycleKind::Main => match self.job {
                JobType::Service | JobType::System => self.policy.on() != Some(RestartOn::Failure),
                JobType::Batch | JobType::Sysbatch => false,
            },
            LifecycleKind::Prestart { sidecar } | LifecycleKind::Poststart { sidecar } => sidecar,
            LifecycleKind::Poststop => false,
        }
    }

    /// Applies the policy of an updated job. The count of attempts stays.
    pub(crate) fn set_policy(&mut self, policy: RestartPolicy) {
        self.policy = policy;
    }

    /// Decides what follows a run that ended with `outcome`.
    pub(crate) fn decide(&mut self, now: Timestamp, outcome: RunOutcome) -> RestartDecision {
        let not = |reason: &str| RestartDecision::NotRestarting { reason: reason.to_owned() };
        let is_complete = outcome == RunOutcome::Exit { success: true } && !self.restarts_on_success();
        let attempts = self.policy.attempts();
        if attempts == 0 {
            return if is_complete { RestartDecision::Terminated } else { not("Policy allows no restarts") };
        }
        let interval = self.policy.interval();
        if now.since(self.window_start) > interval {
            self.count = 0;
            self.window_start = now;
        }
        if outcome == (RunOutcome::StartError { recoverable: false }) {
            return not("Error was unrecoverable");
        }
        if is_complete {
            return RestartDecision::Terminated;
        }
        self.count += 1;
        if self.count <= attempts {
            return RestartDecision::Restart {
                delay: self.jittered(self.policy.delay()),
                reason: "Restart within policy",
            };
        }
        match self.policy.mode().unwrap_or(RestartMode::Fail) {
            RestartMode::Fail => {
                not(&format!("Exceeded allowed attempts {attempts} in interval {interval} and mode is \"fail\""))
            }
            RestartMode::Delay => RestartDecision::Restart {
                delay: Nanos(self.window_start.plus(interval).since(now).0.max(0)),
                reason: "Exceeded allowed attempts, applying a delay",
            },
        }
    }

    /// Adds up to 25 % jitter, so that tasks that failed together do not restart together.
    fn jittered(&mut self, delay: Nanos) -> Nanos {
        let quarter = u64::try_from(delay.0 / 4).unwrap_or(0);
        Nanos(delay.0.saturating_add(i64::try_from(self.seed.below(quarter.saturating_add(1))).unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED: RunOutcome = RunOutcome::Exit { success: false };
    const DONE: RunOutcome = RunOutcome::Exit { success: true };

    fn tracker(kind: JobType, attempts: i64, mode: &str) -> RestartTracker {
        let policy = RestartPolicy {
            attempts: Some(attempts),
            interval: Some(Nanos::from_secs(60)),
            delay: Some(Nanos::from_secs(4)),
            mode: mode.into(),
            ..RestartPolicy::default()
        };
        RestartTracker::new(policy, kind, LifecycleKind::Main, Timestamp(1), Seed::new(3))
    }

    fn restarts(decision: &RestartDecision) -> bool {
        matches!(decision, RestartDecision::Restart { .. })
    }

    #[test]
    fn the_policy_decides_by_job_type_attempts_and_outcome() {
        let now = Timestamp(2);
        let unrecoverable = RunOutcome::StartError { recoverable: false };
        let not = |reason: &str| RestartDecision::NotRestarting { reason: reason.into() };
        let none = not("Policy allows no restarts");
        for (kind, attempts, outcome, expected) in [
            (JobType::Batch, 0, DONE, RestartDecision::Terminated),
            (JobType::Service, 0, DONE, none.clone()),
            (JobType::Batch, 0, FAILED, none),
            (JobType::Service, 2, unrecoverable, not("Error was unrecoverable")),
            (JobType::Batch, 2, DONE, RestartDecision::Terminated),
        ] {
            let decision = tracker(kind, attempts, "fail").decide(now, outcome);
            assert_eq!(decision, expected, "{kind} {attempts} {outcome:?}");
        }
        for outcome in [DONE, FAILED, RunOutcome::StartError { recoverable: true }] {
            assert!(restarts(&tracker(JobType::Service, 1, "fail").decide(now, outcome)), "{outcome:?}");
        }
    }

    #[test]
    fn successful_tasks_are_restarted_only_if_they_should_keep_running() {
        let pre = |sidecar| LifecycleKind::Prestart { sidecar };
        let post = |sidecar| LifecycleKind::Poststart { sidecar };
        for (job, kind, expected) in [
            (JobType::Service, LifecycleKind::Main, true),
            (JobType::System, LifecycleKind::Main, true),
            (JobType::Batch, LifecycleKind::Main, false),
            (JobType::Sysbatch, LifecycleKind::Main, false),
            (JobType::Service, pre(false), false),
            (JobType::Batch, pre(true), true),
            (JobType::Service, post(false), false),
            (JobType::Batch, post(true), true),
            (JobType::Service, LifecycleKind::Poststop, false),
        ] {
            let mut tracker =
                RestartTracker::new(tracker(job, 1, "fail").policy, job, kind, Timestamp(1), Seed::new(3));
            assert_eq!(restarts(&tracker.decide(Timestamp(2), DONE)), expected, "{job} {kind:?}");
        }
    }

    #[test]
    fn exhausted_attempts_fail_the_task_or_wait_for_the_next_interval() {
        let mut fail = tracker(JobType::Service, 2, "fail");
        assert!(restarts(&fail.decide(Timestamp(2), FAILED)));
        assert!(restarts(&fail.decide(Timestamp(3), FAILED)));
        let expected = "Exceeded allowed attempts 2 in interval 1m0s and mode is \"fail\"";
        assert_eq!(fail.decide(Timestamp(4), FAILED), RestartDecision::NotRestarting { reason: expected.into() });

        let mut delay = tracker(JobType::Service, 1, "delay");
        assert!(restarts(&delay.decide(Timestamp(2), FAILED)));
        let at = Timestamp(1).plus(Nanos::from_secs(20));
        let RestartDecision::Restart { delay: wait, .. } = delay.decide(at, FAILED) else { panic!("must wait") };
        assert_eq!(wait, Nanos::from_secs(40));
        let later = Timestamp(1).plus(Nanos::from_secs(61));
        let RestartDecision::Restart { delay: wait, .. } = delay.decide(later, FAILED) else { panic!("a new window") };
        assert!(wait >= Nanos::from_secs(4) && wait <= Nanos::from_secs(5), "{wait}");
    }
}
