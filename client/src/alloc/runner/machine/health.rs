//! Health of an allocation for its deployment, judged by the states of its tasks. No I/O.
//!
//! An allocation is healthy once all of its tasks have run for `min_healthy_time` without a restart, or are paused by
//! their schedule. It is unhealthy if a task fails, or if it isn't healthy by `healthy_deadline`. The result is determined
//! once per deployment and stored, so that a restarted agent continues the check. Unless the job says `task_states`, the
//! health checks of its services must have passed for as long.

use orch_model::allocation::TaskRunState;
use orch_model::job::{HealthCheck, LifecycleKind};
use orch_model::{Allocation, Nanos, Timestamp};

use super::GroupTask;
use crate::state::StoredHealth;

/// State of a task with respect to the allocation's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskHealth {
    /// The task was not recovered yet after a restart of the agent.
    Unknown,
    /// The task has not started, or waits for a restart.
    Pending,
    /// The task has been running since this time.
    Running(Timestamp),
    /// The task has completed, as it should, or its schedule pauses it.
    Complete,
    /// The task failed, or ended although it should keep running.
    Failed,
}

impl TaskHealth {
    /// `None` for poststop tasks, which don't count.
    pub(crate) fn from_task(member: &GroupTask) -> Option<Self> {
        let state = member.machine.state();
        if member.kind == LifecycleKind::Poststop {
            return None;
        }
        if member.machine.is_recovering() {
            return Some(Self::Unknown);
        }
        Some(match state.state {
            // A new version must not fail because it is deployed outside of its hours.
            TaskRunState::Pending if state.paused.is_paused() => Self::Complete,
            TaskRunState::Pending => Self::Pending,
            TaskRunState::Running => Self::Running(state.started_at),
            TaskRunState::Dead if member.machine.is_complete() => Self::Complete,
            TaskRunState::Dead => Self::Failed,
        })
    }
}

/// State of the health checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChecksState {
    /// All have passed since this time.
    Passing(Timestamp),
    /// Names of the failing checks, and the position of a task that they concern.
    Failing { names: Vec<String>, task: usize },
}

/// The `update` settings of the job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HealthBounds {
    /// How long all tasks must have been running.
    pub(crate) min_healthy: Nanos,
    /// Time limit of the check.
    pub(crate) deadline: Nanos,
    /// Whether the health checks of services count.
    pub(crate) uses_checks: bool,
}

/// The health check of an allocation for one deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HealthWatch {
    bounds: HealthBounds,
    record: StoredHealth,
    next_check: Option<Timestamp>,
    reported: bool,
}

impl HealthWatch {
    /// Starts a check, or continues the stored one if it is for the same deployment.
    ///
    /// `None` if no result is needed: the allocation has no deployment, its health is set manually or known already, or
    /// it is stopping.
    pub(crate) fn new(alloc: &Allocation, stored: Option<StoredHealth>, now: Timestamp) -> Option<Self> {
        let deployment = alloc.deployment_id?;
        let update = alloc.task_group()?.update.as_ref()?;
        let uses_checks = match update.health() {
            Some(HealthCheck::Manual) => return None,
            Some(HealthCheck::Checks) | None => true,
            Some(HealthCheck::TaskStates) => false,
        };
        if alloc.health.is_some() || alloc.is_terminal() {
            return None;
        }
        let bounds = HealthBounds {
            min_healthy: alloc.min_healthy_time(),
            deadline: update.healthy_deadline.unwrap_or_default(),
            uses_checks,
        };
        let fresh = StoredHealth { deployment, since: now, healthy: None };
        let record = stored.filter(|record| record.deployment == deployment).unwrap_or(fresh);
        let next_check = record.healthy.is_none().then_some(now);
        Some(Self { bounds, record, next_check, reported: false })
    }

    /// The record for the local state.
    pub(crate) fn record(&self) -> StoredHealth {
        self.record
    }

    /// The result, until it was reported. A restarted agent reports it again: the report may have been lost.
    pub(crate) fn unreported(&self) -> Option<bool> {
        self.record.healthy.filter(|_| !self.reported)
    }

    pub(crate) fn mark_reported(&mut self) {
        self.reported = self.record.healthy.is_some();
    }

    /// Why a task made the allocation unhealthy; `None` if it didn't.
    pub(crate) fn failure_reason(&self, task: TaskHealth) -> Option<String> {
        if self.record.healthy != Some(false) {
            return None;
        }
        let HealthBounds { min_healthy, deadline, uses_checks: _ } = self.bounds;
        match task {
            TaskHealth::Failed => Some("Unhealthy because of failed task".to_owned()),
            TaskHealth::Pending => Some(format!("Task not running by healthy_deadline of {deadline}")),
            TaskHealth::Running(since) if since.plus(min_healthy) > self.record.since.plus(deadline) => Some(format!(
                "Task not running for min_healthy_time of {min_healthy} by healthy_deadline of {deadline}"
            )),
            TaskHealth::Running(_) | TaskHealth::Complete | TaskHealth::Unknown => None,
        }
    }

    /// The task and the reason, if health checks made the allocation unhealthy.
    pub(crate) fn failed_checks(&self, checks: &ChecksState) -> Option<(usize, String)> {
        match checks {
            ChecksState::Failing { names, task } if self.record.healthy == Some(false) => {
                let deadline = self.bounds.deadline;
                Some((
                    *task,
                    format!("Health checks not passing by healthy_deadline of {deadline}: {}", names.join(", ")),
                ))
            }
            ChecksState::Failing { .. } | ChecksState::Passing(_) => None,
        }
    }

    /// When to check again, even if no task changes.
    pub(crate) fn deadline(&self) -> Option<Timestamp> {
        self.next_check
    }

    /// Checks all tasks, and their health checks. Returns whether that determined the result.
    pub(crate) fn check(
        &mut self,
        now: Timestamp,
        tasks: impl IntoIterator<Item = TaskHealth>,
        checks: &ChecksState,
    ) -> bool {
        if self.record.healthy.is_some() {
            return false;
        }
        self.next_check = None;
        let end = self.record.since.plus(self.bounds.deadline);
        let mut started = self.record.since;
        let mut pending = false;
        let mut unknown = false;
        for task in tasks {
            match task {
                TaskHealth::Failed => {
                    self.record.healthy = Some(false);
                    return true;
                }
                TaskHealth::Running(since) => started = started.max(since),
                TaskHealth::Pending => pending = true,
                TaskHealth::Unknown => unknown = true,
                TaskHealth::Complete => {}
            }
        }
        match checks {
            ChecksState::Passing(since) if self.bounds.uses_checks => started = started.max(*since),
            ChecksState::Failing { .. } if self.bounds.uses_checks => pending = true,
            ChecksState::Passing(_) | ChecksState::Failing { .. } => {}
        }
        if unknown {
            return false;
        }
        let healthy_at = if pending { None } else { Some(started.plus(self.bounds.min_healthy)) };
        self.record.healthy = match healthy_at.filter(|at| *at <= end) {
            // It became healthy in time, even if this check is late.
            Some(at) if at <= now => Some(true),
            Some(at) => {
                self.next_check = Some(at);
                None
            }
            None if end <= now => Some(false),
            None => {
                self.next_check = Some(end);
                None
            }
        };
        self.record.healthy.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::allocation::{AllocHealth, DesiredStatus};
    use orch_model::job::UpdateStrategy;
    use orch_model::{DeploymentId, Job, StateIndex};
    use uuid::Uuid;

    use super::*;

    fn deployment(number: u128) -> DeploymentId {
        DeploymentId::from_uuid(Uuid::from_u128(number))
    }

    fn at(secs: i64) -> Timestamp {
        Timestamp(1).plus(Nanos::from_secs(secs))
    }

    /// `min_healthy_time` is 10 s, `healthy_deadline` 60 s.
    fn job(health_check: &str) -> Arc<Job> {
        let mut job = orch_model::testing::job("web", 1);
        job.task_groups[0].update = Some(UpdateStrategy {
            health_check: health_check.into(),
            min_healthy_time: Some(Nanos::from_secs(10)),
            healthy_deadline: Some(Nanos::from_secs(60)),
            ..UpdateStrategy::default()
        });
        Arc::new(job)
    }

    fn alloc() -> Allocation {
        let mut alloc = crate::testing::alloc(1, &job("task_states"));
        alloc.deployment_id = Some(deployment(1));
        alloc
    }

    const NO_CHECKS: ChecksState = ChecksState::Passing(Timestamp::NONE);

    fn watch() -> HealthWatch {
        HealthWatch::new(&alloc(), None, at(0)).unwrap()
    }

    #[test]
    fn allocations_are_checked_only_if_a_deployment_needs_the_result() {
        let undeployed = Allocation { deployment_id: None, ..alloc() };
        let manual = Allocation { job: job("manual"), ..alloc() };
        let health = AllocHealth { healthy: true, at: at(0), index: StateIndex(1) };
        let known = Allocation { health: Some(health), ..alloc() };
        let stopping = Allocation { desired: DesiredStatus::Stop, ..alloc() };
        for alloc in [undeployed, manual, known, stopping] {
            assert_eq!(HealthWatch::new(&alloc, None, at(0)), None);
        }
        assert!(HealthWatch::new(&Allocation { job: job("checks"), ..alloc() }, None, at(0)).is_some());
    }

    #[test]
    fn the_result_depends_on_task_states_and_time() {
        use TaskHealth::{Complete, Failed, Pending, Running, Unknown};
        for (now, tasks, result, next_check) in [
            (0, vec![Pending], None, Some(60)),
            (5, vec![Running(at(3))], None, Some(13)),
            (13, vec![Running(at(3))], Some(true), None),
            (13, vec![Running(at(3)), Running(at(4))], None, Some(14)),
            (20, vec![Running(at(3)), Pending], None, Some(60)),
            (20, vec![Complete, Running(at(3))], Some(true), None),
            (1, vec![Running(at(0)), Failed], Some(false), None),
            (60, vec![Pending], Some(false), None),
            (55, vec![Running(at(51))], None, Some(60)),
            (60, vec![Running(at(51))], Some(false), None),
            (60, vec![Running(at(50))], Some(true), None),
            // A late check, after the agent was stopped for a while.
            (500, vec![Running(at(3))], Some(true), None),
            (500, vec![Unknown], None, None),
            // Running since before the deployment started.
            (3, vec![Running(at(-1000))], None, Some(10)),
        ] {
            let mut watch = watch();
            assert_eq!(watch.check(at(now), tasks.clone(), &NO_CHECKS), result.is_some(), "{now} {tasks:?}");
            assert_eq!((watch.unreported(), watch.deadline()), (result, next_check.map(at)), "{now} {tasks:?}");
        }
    }

    #[test]
    fn health_checks_must_have_passed_as_long_as_the_tasks_have_run() {
        let failing = ChecksState::Failing { names: vec!["alive".into()], task: 0 };
        let tasks = [TaskHealth::Running(at(0))];
        let mut watch = HealthWatch::new(&Allocation { job: job("checks"), ..alloc() }, None, at(0)).unwrap();
        assert!(!watch.check(at(20), tasks, &failing));
        assert!(!watch.check(at(25), tasks, &ChecksState::Passing(at(21))));
        assert_eq!(watch.deadline(), Some(at(31)));
        let mut late = watch.clone();
        assert!(watch.check(at(31), tasks, &ChecksState::Passing(at(21))));
        assert_eq!((watch.unreported(), watch.failed_checks(&failing)), (Some(true), None));
        assert!(late.check(at(60), tasks, &failing));
        let (_, reason) = late.failed_checks(&failing).unwrap();
        assert_eq!(reason, "Health checks not passing by healthy_deadline of 1m0s: alive");
        let mut by_tasks = super::tests::watch();
        assert!(by_tasks.check(at(20), tasks, &failing), "`task_states` ignores them");
    }

    #[test]
    fn the_result_is_final_and_reported_once() {
        let mut watch = watch();
        assert!(watch.check(at(10), [TaskHealth::Running(at(0))], &NO_CHECKS));
        assert!(!watch.check(at(11), [TaskHealth::Failed], &NO_CHECKS));
        assert_eq!(watch.unreported(), Some(true));
        watch.mark_reported();
        assert_eq!((watch.unreported(), watch.record().healthy), (None, Some(true)));
    }

    #[test]
    fn a_restarted_agent_continues_the_check_of_the_same_deployment_only() {
        let mut first = watch();
        first.check(at(1), [TaskHealth::Pending], &NO_CHECKS);
        let resumed = HealthWatch::new(&alloc(), Some(first.record()), at(40)).unwrap();
        assert_eq!(resumed.record(), first.record());
        first.check(at(2), [TaskHealth::Failed], &NO_CHECKS);
        let decided = HealthWatch::new(&alloc(), Some(first.record()), at(40)).unwrap();
        assert_eq!((decided.unreported(), decided.deadline()), (Some(false), None));

        let moved = Allocation { deployment_id: Some(deployment(2)), ..alloc() };
        let anew = HealthWatch::new(&moved, Some(first.record()), at(40)).unwrap();
        assert_eq!(anew.record(), StoredHealth { deployment: deployment(2), since: at(40), healthy: None });
    }
}
