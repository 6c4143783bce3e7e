//! The problems of applications: the newest revision is expected to be in force, and all of it written.
//!
//! The health of a written job is that job's own problem. A change by hand, a stop and a pause are what a user has asked for.

use orch_api::gitops::GitSource;
use orch_api::overview::ClusterProblem;
use orch_model::Namespace;
use orch_model::apps::{App, ManagedJob};
use orch_state::State;

use super::cluster::failing;
use super::severity::Severity;
use crate::command::{command, page};

const HIDDEN: &str = "the cause concerns another namespace, so only the status shows it";

/// `sources` have the errors that the caller may read.
pub(super) fn problems(
    state: &State,
    sources: &[GitSource],
    is_wanted: &dyn Fn(&Namespace) -> bool,
    of_jobs: &[(Severity, ClusterProblem)],
) -> Vec<(Severity, ClusterProblem)> {
    let mut problems = Vec::new();
    for app in state.apps().filter(|app| is_wanted(&app.key.namespace)) {
        let key = &app.key;
        let source = sources.iter().find(|source| {
            !app.is_submitted() && source.name == key.name && source.namespace == key.namespace.as_str()
        });
        let text = if app.is_paused {
            let text = "A restore has paused it, so it takes no commit. To leave it so, pause it yourself";
            app.is_paused_by_restore.then(|| text.to_owned())
        } else {
            source.and_then(reported_cause).or_else(|| unwritten_part(state, app, of_jobs))
        };
        problems.extend(text.map(|text| problem(app, &text)));
    }
    problems
}

fn reported_cause(source: &GitSource) -> Option<String> {
    if !source.error.is_empty() {
        return Some(source.error.clone());
    }
    let service =
        source.services.iter().find(|service| service.status == orch_api::gitops::SourceJobStatus::Conflict)?;
    Some(format!("Service {:?}: {}", service.name, service.reason))
}

fn unwritten_part(state: &State, app: &App, of_jobs: &[(Severity, ClusterProblem)]) -> Option<String> {
    for managed in state.managed_jobs(&app.key) {
        let Some(reason) = lag(managed, of_jobs) else { continue };
        let job = &managed.rendering.job;
        let is_own = job.namespace == app.key.namespace;
        return Some(if is_own { format!("Job {:?}: {reason}", job.id.as_str()) } else { HIDDEN.to_owned() });
    }
    let refused = app.services.iter().find(|managed| !managed.refusal.is_empty())?;
    let service = &refused.rendering.service;
    let is_own = service.namespace == app.key.namespace.as_str();
    Some(if is_own { format!("Service {:?}: {}", service.name, refused.refusal) } else { HIDDEN.to_owned() })
}

/// Why the cluster does not have the job as its revision does.
fn lag<'a>(managed: &'a ManagedJob, of_jobs: &[(Severity, ClusterProblem)]) -> Option<&'a str> {
    if let Some(obstacle) = &managed.obstacle {
        return Some(obstacle.reason());
    }
    let job = &managed.current().filter(|applied| applied.is_reverted && managed.is_wanted())?.job;
    let is_listed = of_jobs.iter().any(|(_, it)| it.namespace == job.namespace.as_str() && it.id == job.id.as_str());
    (!is_listed).then_some("Its deployment has failed, and it runs an earlier version")
}

fn problem(app: &App, text: &str) -> (Severity, ClusterProblem) {
    let (namespace, name) = (&app.key.namespace, &app.key.name);
    if app.is_submitted() {
        let kind = app.key.kind.as_str();
        let problem = ClusterProblem {
            namespace: namespace.to_string(),
            id: format!("{kind}/{name}"),
            page: page(&format!("applications/{kind}"), namespace, name),
            command: command("app status", namespace, &[&format!("-kind={kind}"), name]),
            ..failing("application", name, "Revision is not applied", text)
        };
        return (Severity::UnappliedRevision, problem);
    }
    let problem = ClusterProblem {
        namespace: namespace.to_string(),
        page: page("sources", namespace, name),
        command: command(if app.is_paused { "gitops resume" } else { "gitops status" }, namespace, &[name]),
        ..failing("source", name, "Git is not applied", text)
    };
    (Severity::FailedSource, problem)
}
