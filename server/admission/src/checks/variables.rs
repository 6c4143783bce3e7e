//! Variables that a job names but its tasks may not read.

use orch_acl::{Acl, VariableCapability, Workload};
use orch_model::Job;
use orch_model::variable::reader_command;

use crate::inputs::Inputs;
use crate::task_variables::{named_variables, workloads};

/// A warning for each task that would wait for a policy.
pub(super) fn warnings(inputs: &Inputs<'_>, job: &Job) -> Vec<String> {
    let Some(task_acl) = inputs.permissions.task_acl else { return Vec::new() };
    let warnings = workloads(job).filter_map(|(workload, task)| {
        let mut named = named_variables(task, &workload).peekable();
        named.peek()?;
        let acl = task_acl(&workload)?;
        let (namespace, path) = named.find(|(namespace, path)| !may_read(&acl, namespace, path))?;
        let (denied, advice) = if namespace == workload.namespace && acl.denies_variable(&namespace, &path) {
            (path, "a policy of its job says `deny`".to_owned())
        } else if namespace == workload.namespace {
            let advice = format!("name its job as a reader: `{}`", reader_command(&namespace, &path, &workload.job_id));
            (path, advice)
        } else {
            let advice = "attach a policy to its job with `orch acl policy apply -job`, and run the job again";
            (format!("{path}@{namespace}"), advice.to_owned())
        };
        let Workload { group, task, .. } = &workload;
        Some(format!("group {group:?} > task {task:?}: the task may not read the variable {denied:?}: {advice}"))
    });
    warnings.collect()
}

/// Keeps the job from pinning variables of other namespaces that its tasks may not read.
///
/// A pin would leak: its index shows whether the variable exists, and each change of the variable makes a version of the job.
pub(super) fn unpin_denied(inputs: &Inputs<'_>, job: &mut Job) {
    let Some(task_acl) = inputs.permissions.task_acl else { return };
    if job.pinned_variables().all(|pinned| pinned.namespace == job.namespace) {
        return;
    }
    let identities: Vec<_> = workloads(job).map(|(workload, _)| workload).collect();
    let tasks = job.task_groups.iter_mut().flat_map(|group| &mut group.tasks);
    for (workload, task) in identities.iter().zip(tasks) {
        let acl = task_acl(workload);
        let is_permitted = |(path, namespace): (&str, &str)| {
            namespace == workload.namespace || acl.as_ref().is_some_and(|acl| may_read(acl, namespace, path))
        };
        for template in &mut task.templates {
            template.variable_indexes.retain(|name, _| name.split_once('@').is_some_and(is_permitted));
        }
    }
}

fn may_read(acl: &Acl, namespace: &str, path: &str) -> bool {
    acl.allows_variable(namespace, path, VariableCapability::Read)
}
