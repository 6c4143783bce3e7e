//! Jobs that claim the same route.

use orch_model::Job;
use orch_model::job::Service;
use serde_json::json;

use super::access::{ask, token_for};
use super::{job, router, small_cluster};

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
