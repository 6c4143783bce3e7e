//! Jobs that rely on a service's name to mean another namespace than their own or `default`.

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_model::Job;
use orch_model::job::Service;
use orch_state::State;

use super::severity::Severity;
use crate::command::{command, page};

pub(super) fn problem(state: &State, job: &Job) -> Option<(Severity, ClusterProblem)> {
    if job.stop {
        return None;
    }
    let (text, command) = guessing_task(state, job).or_else(|| stranded_upstream(state, job))?;
    let problem = ClusterProblem {
        kind: ProblemSubject::Job,
        namespace: job.namespace.to_string(),
        id: job.id.to_string(),
        name: job.name.clone(),
        state: "degraded".to_owned(),
        title: "A service's namespace is not named".to_owned(),
        page: page("jobs", &job.namespace, job.id.as_str()),
        text,
        command,
        ..ClusterProblem::default()
    };
    Some((Severity::UnnamedNamespace, problem))
}

/// Text and command for a task whose templates keep what they found before an upgrade.
fn guessing_task(state: &State, job: &Job) -> Option<(String, String)> {
    let (alloc, position) = state
        .allocs_of_job(&job.key())
        .filter(|alloc| !alloc.is_terminal())
        .find_map(|alloc| Some((alloc, alloc.tasks.iter().position(|task| task.guesses_namespaces)?)))?;
    let task = &alloc.task_group()?.tasks.get(position)?.name;
    let text = format!(
        "A template of task {task:?} gets a service of another namespace, which its next allocation will not. \
         If that is meant, write `service \"NAME?ns=NAMESPACE\"` or `services \"?ns=*\"`"
    );
    Some((text, command("alloc status", &job.namespace, &[&alloc.id.to_string()])))
}

/// Text and command for an upstream whose service exists only in a third namespace.
fn stranded_upstream(state: &State, job: &Job) -> Option<(String, String)> {
    let services = job.task_groups.iter().flat_map(|group| group.all_services()).map(|(_, service)| service);
    let upstreams = services.flat_map(Service::upstreams).filter(|upstream| upstream.destination_namespace.is_empty());
    let name = upstreams.map(|upstream| &upstream.destination_name).find(|name| {
        let meant = state.namespace_of_service(&job.namespace, name);
        let runs_in = |namespace| state.service_index(namespace, name).is_some();
        !state.declared_services().contains(&meant, name)
            && !runs_in(&meant)
            && state.namespaces().any(|namespace| runs_in(&namespace.name))
    })?;
    let text = format!(
        "The upstream {name:?} is a service of neither this namespace nor `default`. \
         To call another namespace, set `destination_namespace`"
    );
    Some((text, command("job inspect", &job.namespace, &[job.id.as_str()])))
}
