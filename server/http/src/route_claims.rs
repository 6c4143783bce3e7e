//! Finds the routes in a job's tags that another job claims, too.

use orch_acl::{Acl, NamespaceCapability};
use orch_ingress_tags::{Router, RouterKind, declared};
use orch_model::Job;
use orch_model::job::{Service, TaskGroup};

use crate::control::View;

/// One warning for each such route. Jobs that `acl` does not let the caller see are not named.
pub(crate) fn warnings(view: &View, job: &Job, acl: &Acl) -> Vec<String> {
    let mut warnings = Vec::new();
    for service in services(job) {
        // Variables may make equal texts differ.
        for router in declared(&service.name, &service.tags).iter().filter(|it| !it.rule_text.contains("${")) {
            let others = view
                .jobs()
                .map(|row| &row.job)
                .filter(|it| !it.stop && (&it.namespace, &it.id) != (&job.namespace, &job.id));
            let rivals = others.filter(|other| competes(router, service, job, other));
            let Some(rival) = rivals.min_by_key(|other| other.create_index) else { continue };
            let name = if acl.allows(rival.namespace.as_str(), &[NamespaceCapability::ReadJob]) {
                format!("job {:?} in namespace {:?}", rival.id.as_str(), rival.namespace.as_str())
            } else {
                "another job".to_owned()
            };
            let outcome = if rival.namespace != job.namespace {
                "a host name belongs to the namespace that used it first"
            } else if view.job(&job.key()).is_some_and(|stored| stored.create_index < rival.create_index) {
                "this job is older and gets the requests"
            } else {
                "that job is older and keeps the requests"
            };
            warnings.push(format!("service {:?}: {name} claims {}, too: {outcome}", service.name, claim(router)));
        }
    }
    warnings.dedup();
    warnings
}

fn claim(router: &Router) -> String {
    match router.kind {
        RouterKind::Udp => format!("the UDP entry point {}", router.entry_points.join(", ")).trim_end().to_owned(),
        RouterKind::Http | RouterKind::Tcp { .. } if router.rule_text.is_empty() => router.rule.hosts().join(", "),
        RouterKind::Http | RouterKind::Tcp { .. } => router.rule_text.clone(),
    }
}

fn services(job: &Job) -> impl Iterator<Item = &Service> {
    job.task_groups.iter().flat_map(TaskGroup::all_services).map(|(_, service)| service)
}

fn competes(router: &Router, service: &Service, job: &Job, other: &Job) -> bool {
    let is_foreign = job.namespace != other.namespace;
    let hosts: Vec<_> = router.rule.hosts().into_iter().filter(|host| *host != "*").collect();
    // Reading routes compiles regular expressions, so most services are ruled out by their text.
    let may_compete = |tag: &String| {
        let mentions = |text: &str| {
            !text.is_empty()
                && tag.as_bytes().windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()))
        };
        match router.kind {
            RouterKind::Udp => mentions("traefik.udp."),
            RouterKind::Http | RouterKind::Tcp { .. } => {
                mentions(&router.rule_text) || hosts.iter().copied().any(mentions)
            }
        }
    };
    // Jobs of one namespace can provide one service together.
    let candidates =
        services(other).filter(|it| (is_foreign || it.name != service.name) && it.tags.iter().any(may_compete));
    let mut routers = candidates.flat_map(|service| declared(&service.name, &service.tags));
    routers.any(|it| it.collides_with(router) || is_foreign && it.rule.hosts().iter().any(|host| hosts.contains(host)))
}
