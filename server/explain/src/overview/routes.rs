//! The problems of routes: the ingress is expected to serve each that a service declares.
//!
//! A route without a ready instance is a problem of its job. Without any ingress, the tags may be meant for Traefik.

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_api::service::ServiceRoute;
use orch_model::{Job, Namespace};
use orch_state::State;

use super::cluster::failing;
use super::severity::Severity;
use crate::addresses::{Addresses, UNSERVED};
use crate::command::{command, page};

pub(super) fn problems<'a>(
    state: &State,
    jobs: impl Iterator<Item = &'a Job>,
    is_wanted: &dyn Fn(&Namespace) -> bool,
) -> Vec<(Severity, ClusterProblem)> {
    let mut addresses = Addresses::new(state);
    if !addresses.has_ingress() {
        return Vec::new();
    }
    let mut problems = Vec::new();
    for job in jobs.filter(|job| !job.is_batch()) {
        let Some(problem) = first_unserved(&addresses.routes(job), &job.namespace) else { continue };
        let page = page("jobs", &job.namespace, job.id.as_str());
        let (id, name) = (job.id.to_string(), job.name.clone());
        problems.push(ClusterProblem { kind: ProblemSubject::Job, id, name, page, ..problem });
    }
    for namespace in state.namespaces().map(|namespace| &namespace.name).filter(|name| is_wanted(name)) {
        for service in state.standalone_services_in(namespace.as_str()) {
            problems.extend(first_unserved(&addresses.standalone_routes(service), namespace));
        }
    }
    problems.into_iter().map(|problem| (Severity::UnservedRoute, problem)).collect()
}

fn first_unserved(routes: &[ServiceRoute], namespace: &Namespace) -> Option<ClusterProblem> {
    let route = routes.iter().find(|route| route.status == UNSERVED)?;
    let text = format!("The route {:?} gets no requests: {}", route.name, route.note);
    Some(ClusterProblem {
        namespace: namespace.to_string(),
        page: "services".to_owned(),
        command: command("service routes", namespace, &[]),
        ..failing("service", &route.service, "Route is not served", &text)
    })
}
