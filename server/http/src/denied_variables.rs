//! Warnings of variables that a job names, and its tasks may not read.

use std::collections::BTreeSet;

use orch_acl::{VariableCapability, Workload};
use orch_model::Job;
use orch_model::admission::read_variables;
use orch_model::job::Task;
use orch_state::State;

use crate::call::Call;

/// A warning for each task that would wait for a policy.
pub(crate) fn warnings(call: &Call, state: &State, job: &Job) -> Vec<String> {
    if !call.agent.requires_tokens() {
        return Vec::new();
    }
    let tasks = job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    let warnings = tasks.filter_map(|(group, task)| {
        let named = Some(named_variables(task)).filter(|named| !named.is_empty())?;
        let workload = Workload {
            namespace: job.namespace.to_string(),
            job_id: job.submitted_id().to_owned(),
            group: group.name.clone(),
            task: task.name.clone(),
        };
        let acl = call.callers.acl_of_task(state, &workload).ok()?;
        let is_denied = |named: &&String| {
            let (path, namespace) = named.split_once('@').unwrap_or((named, ""));
            let namespace = if namespace.is_empty() { &workload.namespace } else { namespace };
            !acl.allows_variable(namespace, path.trim_matches('/'), VariableCapability::Read)
        };
        let denied = named.iter().find(is_denied)?;
        Some(format!(
            "group {:?} > task {:?}: the task may not read the variable {denied:?}: attach a policy to its job with `orch acl \
             policy apply -job`",
            group.name, task.name
        ))
    });
    warnings.collect()
}

/// The variables whose paths are written out in the task's templates and `secret` blocks, as `PATH` or `PATH@NAMESPACE`.
fn named_variables(task: &Task) -> BTreeSet<String> {
    let of_templates = task.templates.iter().filter_map(read_variables).flatten();
    // A region may follow the namespace, and only the template engine tells the two apart.
    let of_templates = of_templates.filter(|named| !named.contains('.')).map(|named| named.trim().to_owned());
    let of_secrets = task.secrets.iter().filter(|secret| secret.provider == "nomad").map(|secret| {
        match secret.config.get("namespace").and_then(serde_json::Value::as_str) {
            Some(namespace) => format!("{}@{namespace}", secret.path),
            None => secret.path.clone(),
        }
    });
    of_templates.chain(of_secrets.filter(|named| !named.contains("${"))).collect()
}
