//! A task must not escape the quota of its namespace.

use orch_model::Job;
use orch_model::admission::Report;

use super::field_error;
use crate::inputs::Inputs;

/// A quota counts what tasks reserve, which bounds nothing for a container without a limit.
pub(super) fn check_memory_limits(&Inputs { state, .. }: &Inputs<'_>, job: &Job, report: &mut Report) {
    let Some(quota) = state.quota_of(&job.namespace) else { return };
    let mut limits = quota.own_limits().into_iter().flat_map(|limits| [limits.memory_mb, limits.memory_max_mb]);
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    if limits.any(|limit| limit.maximum().is_some())
        && let Some(task) = tasks.find(|task| task.has_unlimited_memory())
    {
        let message = format!(
            "task {:?} has memory_hard_limit = -1, but quota {:?} limits memory: set a limit",
            task.name, quota.name
        );
        report.errors.push(field_error("namespace", message));
    }
}
