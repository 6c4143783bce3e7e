//! The identities of a job's tasks, and the variables that they name.

use std::sync::Arc;

use orch_acl::{Acl, Workload};
use orch_model::Job;
use orch_model::acl::AclPolicy;
use orch_model::admission::{TaskRead, reads_of_task};
use orch_model::job::Task;
use orch_state::State;

/// Each task of a job, with its identity.
pub fn workloads(job: &Job) -> impl Iterator<Item = (Workload, &Task)> {
    job.task_groups.iter().flat_map(move |group| {
        group.tasks.iter().map(move |task| {
            let namespace = job.namespace.to_string();
            let job_id = job.submitted_id().to_owned();
            (Workload { namespace, job_id, group: group.name.clone(), task: task.name.clone() }, task)
        })
    })
}

/// Namespace and path of each variable that is written out in the task's templates and `secret` blocks.
pub fn named_variables(task: &Task, workload: &Workload) -> impl Iterator<Item = (String, String)> {
    reads_of_task(task, &workload.namespace.as_str().into()).into_iter().filter_map(|read| match read {
        TaskRead::Variable { namespace, path } => Some((namespace, path)),
        TaskRead::VariableList { .. } | TaskRead::Keys(_) | TaskRead::Nodes | TaskRead::Unknown => None,
    })
}

/// The policies that are attached to a task, by name.
pub fn policies_of<'a>(state: &'a State, workload: &'a Workload) -> impl Iterator<Item = &'a Arc<AclPolicy>> {
    state.acl_policies().filter(|policy| {
        policy.workloads.as_ref().is_some_and(|scope| {
            workload.is_covered_by(scope.namespace.as_str(), scope.job_id.as_str(), &scope.group, &scope.task)
        })
    })
}

/// All permissions of a task: `of_policies`, its own variables, and the variables that name its job as a reader.
pub fn acl_of_task(state: &State, workload: &Workload, of_policies: Acl) -> Acl {
    let namespace = workload.namespace.as_str().into();
    of_policies
        .of_workload(workload.clone())
        .with_shared_variables(state.variables_for_reader(&namespace, &workload.job_id))
}
