//! Jobs with `depends_on`: the rules that involve other jobs, or the version of the servers.

use orch_model::Job;
use orch_model::admission::Report;
use orch_scheduler::dependencies::Targets;
use orch_state::RULES_WITH_DEPENDENCIES;

use super::field_error;
use super::server_versions::too_new;
use crate::inputs::Inputs;

pub(super) fn check(&Inputs { state, .. }: &Inputs<'_>, job: &mut Job, report: &mut Report) {
    if let Some(field) = new_field(job).filter(|_| state.rules() < RULES_WITH_DEPENDENCIES) {
        return report.errors.push(too_new(field));
    }
    let mut refuse = |message| report.errors.push(field_error("depends_on", message));
    if let Some(message) = state.dependency_cycle(job) {
        return refuse(message);
    }
    let mut warnings = Vec::new();
    for dependency in job.dependencies().filter(|dependency| !dependency.job.is_empty()) {
        let target = state.job(&dependency.job_key(job));
        let named = dependency.target();
        match target.filter(|target| dependency.group.is_empty() || target.group(&dependency.group).is_some()) {
            None => warnings.push(format!("depends_on: {named} does not exist, and is waited for")),
            Some(target) if let Some(obstacle) = Targets::obstacle(target, dependency) => {
                refuse(format!("{named} {obstacle}"));
            }
            Some(target) if target.stop => warnings.push(format!("depends_on: {named} is stopped, and is waited for")),
            Some(_) => {}
        }
    }
    warnings.sort();
    warnings.dedup();
    report.warnings.append(&mut warnings);
}

/// A field of the job that servers know only from [`RULES_WITH_DEPENDENCIES`] on.
fn new_field(job: &Job) -> Option<&'static str> {
    let tasks = || job.task_groups.iter().flat_map(|group| &group.tasks);
    let group_policies = job.task_groups.iter().flat_map(|group| &group.restart_policy);
    let mut policies = group_policies.chain(tasks().flat_map(|task| &task.restart_policy));
    if job.dependencies().next().is_some() || tasks().any(|task| !task.depends_on.is_empty()) {
        Some("depends_on")
    } else if policies.any(|policy| !policy.on.is_empty()) {
        Some("restart.on")
    } else {
        job.task_groups.iter().any(|group| group.needs_client_with_dependencies()).then_some("check.type")
    }
}
