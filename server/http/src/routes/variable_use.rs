//! Which tasks use a variable, and which policies permit that.

use orch_acl::{Acl, Policy, VariableCapability};
use orch_admission::task_variables::{named_variables, workloads};
use orch_api::variable::{VariablePolicy, VariableTask, VariableUse};
use orch_state::State;

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table};
use crate::error::Error;
use crate::route::{Access, Capability, Route, text};

const MAX_TASKS: usize = 100;

const CAPABILITIES: [(VariableCapability, &str); 4] = [
    (VariableCapability::List, "list"),
    (VariableCapability::Read, "read"),
    (VariableCapability::Write, "write"),
    (VariableCapability::Destroy, "destroy"),
];

pub(crate) fn routes() -> Vec<Route> {
    const LIST: Access = Access::Variable(VariableCapability::List);
    vec![
        Route::get("/v1/orch/variable-use", LIST, "List the tasks that use a variable, and who may read it", users)
            .params(&[text("path", "Path of the variable, which need not exist")])
            .reads::<VariableUse>(),
    ]
}

async fn users(call: Call) -> Result<Response, Error> {
    let namespace = call.params.namespace();
    let path = call.params.get("path").trim_matches('/');
    let namespace = namespace.as_str();
    if path.is_empty() || namespace == "*" {
        return Err(Error::invalid("must provide the path and the namespace of a variable"));
    }
    query::object(&call, &[Scope::Table(Table::Jobs)], |view| {
        let acl = call.acl();
        if !acl.allows_variable(namespace, path, VariableCapability::List) {
            return Err(call.lacks(Access::Variable(VariableCapability::List)));
        }
        let mut tasks = tasks(&call, view, namespace, path);
        tasks.sort_by_key(|task| !task.reads);
        let more_tasks = tasks.len().saturating_sub(MAX_TASKS) as u64;
        tasks.truncate(MAX_TASKS);
        let shows_policies = call.agent.is_secured() && acl.is_management();
        Ok(VariableUse { tasks, more_tasks, policies: shows_policies.then(|| policies(view, namespace, path)) })
    })
    .await
}

fn tasks(call: &Call, state: &State, namespace: &str, path: &str) -> Vec<VariableTask> {
    let acl = call.acl();
    // Children have the tasks and the identity of their parent.
    let jobs = state.jobs().map(|row| &row.job).filter(|job| !job.stop && job.parent_id.is_empty());
    let jobs = jobs.filter(|job| acl.allows(job.namespace.as_str(), &[Capability::ReadJob]));
    let mut found = Vec::new();
    for (workload, task) in jobs.flat_map(|job| workloads(job)) {
        let reads = named_variables(task, &workload).any(|named| named.0 == namespace && named.1 == path);
        if !reads && !workload.owns(namespace, path) {
            continue;
        }
        let may_read = |acl: Acl| acl.allows_variable(namespace, path, VariableCapability::Read);
        let allowed = !call.agent.is_secured() || call.callers.acl_of_task(state, &workload).is_ok_and(may_read);
        let orch_acl::Workload { namespace, job_id, group, task } = workload;
        found.push(VariableTask { namespace, job_id, group, task, reads, allowed });
    }
    found
}

fn policies(state: &State, namespace: &str, path: &str) -> Vec<VariablePolicy> {
    let granting = state.acl_policies().filter_map(|stored| {
        let acl = Acl::new([&Policy::parse(&stored.name, &stored.rules).ok()?]);
        let granted = CAPABILITIES.iter().filter(|(capability, _)| acl.allows_variable(namespace, path, *capability));
        let capabilities: Vec<_> = granted.map(|(_, name)| (*name).to_owned()).collect();
        (!capabilities.is_empty()).then(|| VariablePolicy { name: stored.name.clone(), capabilities })
    });
    granting.collect()
}
