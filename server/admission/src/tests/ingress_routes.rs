//! Jobs that claim the same route.

use orch_model::job::{NetworkResource, Port, Service};
use orch_model::namespace::NamespaceSpec;
use orch_model::{Job, testing};
use orch_state::commands::{DeregisterJob, PutNamespace};
use orch_state::{Command, RULES};

use super::{Cluster, WRITER, acl};

fn routed(namespace: &str, id: &str, service: &str, rule: &str) -> Job {
    let mut job = Job { namespace: namespace.into(), ..testing::job(id, 2) };
    let group = &mut job.task_groups[0];
    let port = Port { label: "http".into(), ..Port::default() };
    group.networks = vec![NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() }];
    let tags = vec![format!("traefik.http.routers.{id}.rule={rule}")];
    group.services = vec![Service { name: service.into(), port_label: "http".into(), tags, ..Service::default() }];
    job
}

/// A cluster with the namespace `apps`, and these jobs from the oldest on.
fn cluster_with(jobs: impl IntoIterator<Item = Job>) -> Cluster {
    let mut cluster = Cluster::new(RULES);
    cluster.write(Command::PutNamespace(PutNamespace { namespace: NamespaceSpec::named(&"apps".into()).into() }));
    jobs.into_iter().for_each(|job| cluster.store(job));
    cluster
}

#[test]
fn a_submission_tells_which_namespace_gets_a_host_name() {
    let own = |rule| routed("default", "own", "own", rule);
    let other = |rule| routed("apps", "other", "other", rule);
    let (shop, login, previews) = ("Host(`shop.b`)", "Host(`shop.b`) && Path(`/login`)", r"HostRegexp(`^.+\.b$`)");
    for (stored, rule, expected) in [
        (vec![other(shop)], login, r#"uses the host name "shop.b": the name belongs to that namespace"#),
        (vec![other(shop)], "Host(`shop.b`) && Path(`/${NOMAD_ALLOC_INDEX}`)", "belongs to that namespace"),
        (vec![other(shop), own(login)], login, "belongs to that namespace"),
        (vec![own("Host(`old.b`)"), other(shop)], shop, "belongs to that namespace"),
        (vec![own(shop), other(shop)], shop, "this namespace keeps the name"),
        (vec![routed("default", "first", "first", login), other(shop)], shop, "keeps the name"),
        (vec![other(previews)], shop, r#"takes the host name "shop.b" away from job "other" in namespace "apps""#),
        (vec![other("Host(`*.b`)")], shop, "takes the host name"),
        (vec![other(shop)], previews, r#"gets no requests for the host name "shop.b" that job "other""#),
        (vec![other("PathPrefix(`/`)")], "PathPrefix(`/`)", "that job is older and keeps the requests"),
        (vec![other(previews), own(shop)], shop, ""),
        (vec![other(previews)], "Host(`shop.c`)", ""),
        (vec![routed("default", "previews", "previews", previews)], shop, ""),
    ] {
        let found = cluster_with(stored).warnings(own(rule));
        assert!(
            found.contains(expected) && found.contains("service \"own\"") != expected.is_empty(),
            "{rule}: {found}"
        );
    }
}

#[test]
fn a_host_name_is_free_once_no_stored_job_names_it() {
    let owner = routed("apps", "other", "other", "Host(`a.b`)");
    let mut without_instances = owner.clone();
    without_instances.task_groups[0].count = 0;
    for (next, is_kept) in [
        (Job { stop: true, ..owner.clone() }, true),
        (without_instances, true),
        (routed("apps", "other", "other", "Host(`c.d`)"), false),
    ] {
        let cluster = cluster_with([owner.clone(), next]);
        assert_eq!(cluster.warnings(routed("default", "own", "own", "Host(`a.b`)")).contains("a.b"), is_kept);
    }
    let mut cluster = cluster_with([owner.clone()]);
    let purge = DeregisterJob {
        job: owner.key(),
        purge: true,
        eval_id: cluster.next_eval_id(),
        eval_priority: None,
        no_shutdown_delay: false,
        submitter: None,
    };
    cluster.write(Command::DeregisterJob(purge));
    assert_eq!(cluster.state.routes().hosts().count(), 0);
}

#[test]
fn a_pattern_does_not_reveal_the_host_names_of_other_namespaces() {
    let cluster = cluster_with([routed("apps", "secret", "secret", "Host(`secret.b`)")]);
    let admitted = cluster.admit_as(&acl(WRITER), routed("default", "own", "own", "HostRegexp(`.+`)")).unwrap();
    let warnings = admitted.report.warnings_text();
    assert!(warnings.contains("gets no requests for a host name") && !warnings.contains("secret"), "{warnings}");
}
