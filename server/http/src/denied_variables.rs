//! Warnings of variables that a job names, and its tasks may not read.

use orch_acl::VariableCapability;
use orch_model::Job;
use orch_state::State;

use crate::call::Call;
use crate::task_variables::{locate, named_variables, workloads};

/// A warning for each task that would wait for a policy.
pub(crate) fn warnings(call: &Call, state: &State, job: &Job) -> Vec<String> {
    if !call.agent.requires_tokens() {
        return Vec::new();
    }
    let warnings = workloads(job).filter_map(|(workload, task)| {
        let named = Some(named_variables(task)).filter(|named| !named.is_empty())?;
        let acl = call.callers.acl_of_task(state, &workload).ok()?;
        let is_denied = |named: &&String| {
            let (namespace, path) = locate(named, &workload);
            !acl.allows_variable(namespace, path, VariableCapability::Read)
        };
        let denied = named.iter().find(is_denied)?;
        Some(format!(
            "group {:?} > task {:?}: the task may not read the variable {denied:?}: attach a policy to its job with `orch acl \
             policy apply -job`",
            workload.group, workload.task
        ))
    });
    warnings.collect()
}
