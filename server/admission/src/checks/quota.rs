//! A task must not escape the quota of its namespace.

use orch_model::Job;
use orch_model::admission::Report;
use orch_model::job::Task;

use super::field_error;
use crate::inputs::Inputs;

/// A quota counts what tasks reserve, which bounds nothing for a container with a limit of its own.
pub(super) fn check_memory_limits(&Inputs { state, .. }: &Inputs<'_>, job: &Job, report: &mut Report) {
    let Some(quota) = state.quota_of(&job.namespace) else { return };
    let mut limits = quota.own_limits().into_iter().flat_map(|limits| [limits.memory_mb, limits.memory_max_mb]);
    if !limits.any(|limit| limit.maximum().is_some()) {
        return;
    }
    let tasks = || job.task_groups.iter().flat_map(|group| &group.tasks);
    if let Some(task) = tasks().find(|task| task.has_unlimited_memory()) {
        let message = format!(
            "task {:?} has memory_hard_limit = -1, but quota {:?} limits memory: set a limit",
            task.name, quota.name
        );
        report.errors.push(field_error("namespace", message));
    } else if let Some(task) = tasks().find(|task| may_exceed_reservation(task)) {
        // Released versions accept such a job.
        report.warnings.push(format!(
            "task {:?} may use memory up to its memory_hard_limit, but quota {:?} counts only its resources",
            task.name, quota.name
        ));
    }
}

fn may_exceed_reservation(task: &Task) -> bool {
    let counted = task.resources.as_ref().map_or(0, |resources| resources.memory_mb.max(resources.memory_max_mb));
    let limit = task.config.get("memory_hard_limit").filter(|_| task.is_container());
    // A text may be a variable, which only the node knows.
    limit.is_some_and(|limit| limit.as_i64().is_none_or(|limit| limit > counted))
}
