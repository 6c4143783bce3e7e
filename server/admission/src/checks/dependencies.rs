//! Jobs with `depends_on`: the rules that involve other jobs, or the version of the servers.

use orch_model::Job;
use orch_model::admission::Report;
use orch_scheduler::dependencies::Targets;

use super::field_error;
use crate::inputs::Inputs;

pub(super) fn check(&Inputs { state, .. }: &Inputs<'_>, job: &mut Job, report: &mut Report) {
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
