//! The settings of a runner's machines, as the job and the node give them.

use std::sync::Arc;

use orch_model::job::{JobType, RestartPolicy, Task, TaskWindows};
use orch_model::{Allocation, Nanos};
use tracing::error;

use super::machine::StopTiming;
use crate::alloc::job_type;
use crate::context::Context;

/// Time for others to stop using the services of an allocation. They learn of its end much faster.
const LEAVE_TIME: Nanos = Nanos::from_secs(1);

/// Whether a task is batch work that allows neither a restart nor rescheduling.
pub(super) fn runs_once(alloc: &Allocation, index: usize) -> bool {
    let Some((group, task)) = alloc.task_group().and_then(|group| Some((group, group.tasks.get(index)?))) else {
        return false;
    };
    let restart = task.restart_policy.as_ref().or(group.restart_policy.as_ref());
    matches!(job_type(alloc), JobType::Batch | JobType::Sysbatch)
        && restart.is_some_and(|policy| policy.attempts() == 0)
        && !alloc.job.reschedule_policy_of(group).is_some_and(|policy| policy.unlimited() || policy.attempts() > 0)
}

/// The job's settings for stopping and restarting a task.
pub(super) fn task_settings(context: &Context, alloc: &Allocation, index: usize) -> (StopTiming, RestartPolicy) {
    let group = alloc.task_group();
    let Some((group, task)) = group.and_then(|group| Some((group, group.tasks.get(index)?))) else {
        return (StopTiming::default(), RestartPolicy::default());
    };
    let max_kill_timeout = Nanos::from(context.config.max_kill_timeout);
    let timing = StopTiming {
        kill_timeout: task.kill_timeout.clamp(Nanos::ZERO, max_kill_timeout),
        shutdown_delay: task.shutdown_delay,
        no_delay: alloc.transition.no_shutdown_delay,
    };
    (timing, task.restart_policy.clone().or_else(|| group.restart_policy.clone()).unwrap_or_default())
}

/// How long open requests can keep an instance that the autoscaler has stopped. A WebSocket may never end.
const MAX_FINISHING_TIME: Nanos = Nanos::from_secs(300);

/// Time between the decision to stop the allocation and the end of its first task.
pub(super) fn shutdown_delay(alloc: &Allocation) -> Nanos {
    if alloc.transition.no_shutdown_delay {
        return Nanos::ZERO;
    }
    let Some(group) = alloc.task_group() else { return Nanos::ZERO };
    // The leader clears the mark when the requests have ended, which shortens the delay in progress.
    let least = if alloc.transition.finishes_requests {
        MAX_FINISHING_TIME
    } else if group.has_services() {
        LEAVE_TIME
    } else {
        Nanos::ZERO
    };
    group.shutdown_delay.unwrap_or_default().max(least)
}

/// How long the group may run.
pub(super) fn max_run(alloc: &Allocation) -> Option<Nanos> {
    alloc.task_group()?.max_run_duration
}

/// The time windows of a task with a `schedule`.
pub(super) fn windows(task: &Task) -> Option<Arc<TaskWindows>> {
    let cron = task.schedule.as_ref()?.cron.as_ref()?;
    // The servers have validated it.
    let parsed = TaskWindows::parse(cron).inspect_err(|error| error!(task = task.name, %error, "invalid schedule"));
    parsed.ok().map(Arc::new)
}
