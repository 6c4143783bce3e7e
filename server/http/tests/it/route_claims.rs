//! Jobs that claim the same route.

use std::sync::Arc;

use orch_model::Job;
use orch_model::job::Service;
use serde_json::json;

use super::access::{ask, token_for};
use super::servers::Servers;
use super::{job, put, router, small_cluster};

fn routed(namespace: &str, id: &str, service: &str, rule: &str) -> Job {
    let mut job = Job { namespace: namespace.into(), ..job(id) };
    let tags = vec![format!("traefik.http.routers.{id}.rule={rule}")];
    job.task_groups[0].services =
        vec![Service { name: service.into(), port_label: "http".into(), tags, ..Service::default() }];
    job
}

#[tokio::test]
async fn validation_names_the_job_that_has_a_route_unless_the_caller_may_not_see_it() {
    let servers = small_cluster();
    let open = router(Some(servers.clone()), None);
    assert_eq!(ask(&open, "POST", "/v1/namespace/apps", "", r#"{"Name":"apps"}"#).await.status, 200);
    servers.register(routed("default", "shop", "shop", "Host(`a.b`)"), 77);
    servers.register(routed("apps", "secret", "secret", "Host(`c.d`)"), 78);
    let token = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    for (id, service, rule, expected) in [
        (
            "copy",
            "copy",
            "Host(`a.b`)",
            Some(r#"job \"shop\" in namespace \"default\" claims Host(`a.b`), too: that job is older"#),
        ),
        ("copy", "copy", "Host(`c.d`) && Path(`/x`)", Some(r#"a job of another namespace uses the host name \"c.d\""#)),
        ("copy", "copy", "Host(`a.b`) && Path(`/x`)", None),
        ("copy", "copy", "Host(`A.b`)", Some("claims Host(`A.b`), too")),
        ("copy", "copy", "Host('a.b')", Some("claims Host('a.b'), too")),
        ("green", "shop", "Host(`a.b`)", None),
        ("shop", "renamed", "Host(`a.b`)", None),
    ] {
        let body = json!({ "Job": routed("default", id, service, rule) }).to_string();
        let answer = ask(&super::access::router(&servers), "POST", "/v1/validate/job", &token, body).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(
            answer.body.contains(expected.unwrap_or(" job ")),
            expected.is_some(),
            "{id} {rule}: {}",
            answer.body
        );
    }
}

/// Servers with the namespace `apps`, and these jobs from the oldest on.
async fn cluster_with(jobs: impl IntoIterator<Item = Job>) -> Arc<Servers> {
    let servers = small_cluster();
    assert_eq!(put(&router(Some(servers.clone()), None), "/v1/namespace/apps", r#"{"Name":"apps"}"#).await.status, 200);
    for (job, eval) in jobs.into_iter().zip(77..) {
        servers.register(job, eval);
    }
    servers
}

async fn warnings(servers: &Arc<Servers>, job: &Job) -> String {
    let answer = put(&router(Some(servers.clone()), None), "/v1/jobs", &json!({ "Job": job }).to_string()).await;
    answer.json()["Warnings"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_submission_tells_which_namespace_gets_a_host_name() {
    let own = |rule| routed("default", "own", "own", rule);
    let other = |rule| routed("apps", "other", "other", rule);
    let (shop, login, previews) = ("Host(`shop.b`)", "Host(`shop.b`) && Path(`/login`)", r"HostRegexp(`^.+\.b$`)");
    for (stored, rule, expected) in [
        (vec![other(shop)], login, r#"uses the host name "shop.b": the name belongs to that namespace"#),
        (vec![other(shop)], "Host(`shop.b`) && Path(`/${NOMAD_ALLOC_INDEX}`)", "belongs to that namespace"),
        (vec![other(shop), own(login)], login, "that job is older, so this route is not served"),
        (vec![own("Host(`old.b`)"), other(shop)], shop, "one that starts takes the name away"),
        (vec![own(shop), other(shop)], shop, "this namespace has the older job and keeps the name"),
        (vec![routed("default", "first", "first", login), other(shop)], shop, "keeps the name"),
        (vec![other(previews)], shop, r#"takes the host name "shop.b" away from job "other" in namespace "apps""#),
        (vec![other("Host(`*.b`)")], shop, "takes the host name"),
        (vec![other(shop)], previews, r#"gets no requests for the host name "shop.b" that job "other""#),
        (vec![other("PathPrefix(`/`)")], "PathPrefix(`/`)", "that job is older and keeps the requests"),
        (vec![other(previews), own(shop)], shop, ""),
        (vec![other(previews)], "Host(`shop.c`)", ""),
        (vec![routed("default", "previews", "previews", previews)], shop, ""),
    ] {
        let found = warnings(&cluster_with(stored).await, &own(rule)).await;
        assert!(
            found.contains(expected) && found.contains("service \"own\"") != expected.is_empty(),
            "{rule}: {found}"
        );
    }
}

#[tokio::test]
async fn a_host_name_is_free_once_its_job_has_given_it_up() {
    let owner = routed("apps", "other", "other", "Host(`a.b`)");
    let mut without_instances = owner.clone();
    without_instances.task_groups[0].count = 0;
    for next in
        [Job { stop: true, ..owner.clone() }, without_instances, routed("apps", "other", "other", "Host(`c.d`)")]
    {
        let servers = cluster_with([owner.clone(), next]).await;
        assert!(!warnings(&servers, &routed("default", "own", "own", "Host(`a.b`)")).await.contains("a.b"));
    }
    let servers = cluster_with([owner]).await;
    let purged =
        ask(&router(Some(servers.clone()), None), "DELETE", "/v1/job/other?namespace=apps&purge=true", "", "").await;
    assert_eq!(purged.status, 200, "{}", purged.body);
    assert_eq!(servers.state().routes().hosts().count(), 0);
}

#[tokio::test]
async fn a_pattern_does_not_reveal_the_host_names_of_other_namespaces() {
    let servers = cluster_with([routed("apps", "secret", "secret", "Host(`secret.b`)")]).await;
    let token = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    let body = json!({ "Job": routed("default", "own", "own", "HostRegexp(`.+`)") }).to_string();
    let answer = ask(&super::access::router(&servers), "POST", "/v1/validate/job", &token, body).await;
    assert!(
        answer.body.contains("gets no requests for a host name") && !answer.body.contains("secret"),
        "{}",
        answer.body
    );
}
