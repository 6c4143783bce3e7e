//! The records of access control, and what some of them permit.

use std::sync::Arc;

use orch_http::{Body, over_loopback};
use orch_model::ids::Secret;
use orch_model::plan::{Placement, Plan};
use orch_model::{NodeId, RaftId, StateIndex};
use orch_state::Command;
use orch_state::commands::RegisterNode;
use tower::ServiceExt as _;

use super::access::{ask, new_token, put_policy, router, table, token_for};
use super::servers::{Servers, alloc_id, placement};
use super::{job, small_cluster, uuid};

/// Registers node 2, and returns its ID and secret.
fn node_with_secret(servers: &Servers) -> (NodeId, String) {
    let secret = uuid(5).to_string();
    let mut description = orch_model::testing::node(2).description();
    description.secret_id = Secret::new(secret.clone());
    let node_id = orch_model::testing::node(2).build().id;
    let description = Arc::new(description);
    servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 1 }));
    (node_id, secret)
}

#[tokio::test]
async fn a_policy_that_changes_counts_at_once() {
    let servers = small_cluster();
    let token = token_for(&servers, r#"namespace "default" { policy = "read" }"#);
    let router = router(&servers);
    assert_eq!(ask(&router, "GET", "/v1/job/web", &token, "").await.status, 200);
    put_policy(&servers, "test", r#"namespace "default" { policy = "deny" }"#);
    assert_eq!(ask(&router, "GET", "/v1/job/web", &token, "").await.status, 403);
    put_policy(&servers, "anonymous", r#"namespace "default" { policy = "read" }"#);
    assert_eq!(ask(&router, "GET", "/v1/job/web", "", "").await.status, 200);
    assert_eq!(ask(&router, "GET", "/v1/job/web", &token, "").await.status, 403);
}

#[tokio::test]
async fn the_data_of_an_allocation_is_given_to_the_node_of_its_replacement_only() {
    let servers = small_cluster();
    let (id, secret) = node_with_secret(&servers);
    let router = router(&servers);
    let ask_as = async |alloc: u32, id: NodeId, secret: &str| {
        let path = format!("/v1/client/allocation/{}/snapshot", uuid(alloc));
        let request = http::Request::get(&path).header("x-orch-node", id.to_string()).header("x-nomad-token", secret);
        router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status().as_u16()
    };
    assert_eq!(ask_as(1, id, &secret).await, 403, "the allocation has no replacement yet");
    let replacement = Placement { previous: Some(alloc_id(1)), node_id: id, ..placement(3) };
    servers.commit(Plan { placements: vec![replacement], ..servers.plan(&job("web").key(), 1000) });
    assert_eq!(ask_as(1, id, &secret).await, 200);
    assert_eq!(ask_as(2, id, &secret).await, 403, "another allocation");
    assert_eq!(ask_as(1, id, &uuid(6).to_string()).await, 403, "another secret");
    assert_eq!(ask_as(1, orch_model::testing::node(1).build().id, &secret).await, 403, "another node");
    let request =
        http::Request::get("/v1/job/web").header("x-orch-node", id.to_string()).header("x-nomad-token", &secret);
    assert_eq!(router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status(), 403);
}

#[tokio::test]
async fn jobs_mount_only_the_host_volumes_that_a_policy_names() {
    let servers = small_cluster();
    let router = router(&servers);
    let mut wanted = job("reader");
    let volume = |read_only| orch_model::job::VolumeRequest {
        name: "data".into(),
        r#type: "host".into(),
        source: "data-1".into(),
        access_mode: if read_only { "" } else { "single-node-writer" }.into(),
        read_only,
        ..orch_model::job::VolumeRequest::default()
    };
    for (rules, read_only, status) in [
        (r#"namespace "default" { policy = "write" }"#, true, 403),
        (r#"namespace "default" { policy = "write" } host_volume "data-*" { policy = "read" }"#, false, 403),
        (r#"namespace "default" { policy = "write" } host_volume "data-*" { policy = "read" }"#, true, 200),
        (r#"namespace "default" { policy = "write" } host_volume "data-*" { policy = "write" }"#, false, 200),
    ] {
        let token = token_for(&servers, rules);
        wanted.task_groups[0].volumes = [("data".to_owned(), volume(read_only))].into();
        let body = serde_json::json!({ "Job": wanted }).to_string();
        assert_eq!(ask(&router, "PUT", "/v1/jobs", &token, body).await.status, status, "{rules}");
    }
}

#[tokio::test]
async fn the_first_token_is_given_once_and_only_to_operators_of_a_server() {
    let servers = small_cluster();
    let router = router(&servers);
    let refused = ask(&router, "PUT", "/v1/acl/bootstrap", "", "").await;
    assert_eq!(refused.status, 403);
    assert!(refused.body.contains("bootstrap-secret"), "{}", refused.body);
    let secret = uuid(42).to_string();
    servers.bootstrap_files.lock().secret = Some(Secret::new(secret.clone()));
    assert_eq!(ask(&router, "PUT", "/v1/acl/bootstrap", &uuid(43).to_string(), "").await.status, 403);
    let local = over_loopback(router.clone());
    let proxied = http::Request::put("/v1/acl/bootstrap").header("x-forwarded-for", "192.0.2.1").body(Body::empty());
    assert_eq!(local.clone().oneshot(proxied.unwrap()).await.unwrap().status(), 403);

    let body = format!(r#"{{"BootstrapSecret":"{}"}}"#, uuid(44));
    let first = ask(&router, "PUT", "/v1/acl/bootstrap", &secret, body).await.json();
    assert_eq!(
        (&first["Type"], &first["Global"], &first["SecretID"]),
        (&"management".into(), &true.into(), &uuid(44).to_string().into())
    );
    let again = ask(&local, "PUT", "/v1/acl/bootstrap", "", "").await;
    let index = first["CreateIndex"].as_u64().unwrap();
    assert_eq!(
        (again.status.as_u16(), again.body.as_str()),
        (400, &*format!("ACL bootstrap already done (reset index: {index})"))
    );
    servers.bootstrap_files.lock().reset = Some(StateIndex(index));
    assert_eq!(ask(&local, "PUT", "/v1/acl/bootstrap", "", "").await.status, 200);
    assert_eq!(ask(&local, "PUT", "/v1/acl/bootstrap", "", "").await.status, 400, "the reset counts once");
    assert_eq!(ask(&router, "GET", "/v1/jobs", &uuid(44).to_string(), "").await.status, 200);
}

#[tokio::test]
async fn tokens_policies_and_roles_are_managed_by_the_api() {
    let servers = small_cluster();
    let (_, manager) = new_token(&servers, &[], None);
    let router = router(&servers);
    let put = async |path: &str, body: &str| ask(&router, "PUT", path, &manager, body.to_owned()).await;
    let rules = r#"{"Name":"deploy","Rules":"namespace \"default\" { policy = \"write\" }"}"#;
    assert_eq!(put("/v1/acl/policy/deploy", rules).await.status, 200);
    let shown = ask(&router, "GET", "/v1/acl/policy/deploy", &manager, "").await.json();
    assert_eq!(shown["RulesJSON"]["Namespaces"][0]["Name"], "default");
    let role = put("/v1/acl/role", r#"{"Name":"ops","Policies":[{"Name":"deploy"}]}"#).await.json();
    let made =
        put("/v1/acl/token", r#"{"Name":"ci","Type":"client","Roles":[{"Name":"ops"}],"ExpirationTTL":"1h"}"#).await;
    let made = made.json();
    assert_eq!((&made["Roles"][0]["ID"], &made["ExpirationTTL"]), (&role["ID"], &"1h0m0s".into()));
    let secret = made["SecretID"].as_str().unwrap();
    let own = ask(&router, "GET", "/v1/acl/token/self", secret, "").await.json();
    assert_eq!((&own["SecretID"], &own["Name"]), (&made["SecretID"], &"ci".into()));
    assert_eq!(ask(&router, "GET", "/v1/job/web", secret, "").await.status, 200, "by its role");
    assert_eq!(ask(&router, "GET", "/v1/acl/policies", secret, "").await.json().as_array().unwrap().len(), 1);
    assert_eq!(ask(&router, "GET", "/v1/acl/tokens", secret, "").await.status, 403);
    let listed = ask(&router, "GET", "/v1/acl/tokens", &manager, "").await;
    assert!(!listed.body.contains(secret) && !listed.body.contains("SecretID"), "{}", listed.body);
    let accessor = made["AccessorID"].as_str().unwrap();
    let changed =
        put(&format!("/v1/acl/token/{accessor}"), r#"{"Name":"cd","Type":"client","Policies":["deploy"]}"#).await;
    assert_eq!(changed.json()["SecretID"], made["SecretID"], "an update keeps the secret: {}", changed.body);
    let deleted = ask(&router, "DELETE", &format!("/v1/acl/token/{accessor}"), secret, "").await;
    assert_eq!(deleted.status, 200, "a token may delete itself");
    assert_eq!(ask(&router, "GET", "/v1/job/web", secret, "").await.body, "ACL token not found");
}

#[tokio::test]
async fn invalid_tokens_policies_and_roles_are_refused_with_the_reason() {
    let servers = small_cluster();
    let (_, manager) = new_token(&servers, &[], None);
    let router = router(&servers);
    for (path, body, reason) in [
        ("token", r#"{"Type":"client"}"#, "missing policies or roles"),
        ("token", r#"{"Type":"management","Policies":["a"]}"#, "cannot be associated"),
        ("token", r#"{"Type":"root"}"#, "must be client or management"),
        ("token", r#"{"Type":"management","ExpirationTTL":"30s"}"#, "permits 1m0s to 24h0m0s"),
        ("token", r#"{"Type":"management","ExpirationTTL":"48h"}"#, "permits 1m0s to 24h0m0s"),
        ("token", r#"{"Type":"client","Roles":[{"Name":"none"}]}"#, "cannot find role none"),
        ("token", r#"{"Type":"management","SecretID":"guess me"}"#, "SecretID must be a UUID"),
        ("policy/a_b", r#"{"Rules":""}"#, "policy names need"),
        ("policy/a", r#"{"Name":"b"}"#, "does not match"),
        ("policy/a", r#"{"Rules":"namespace \"x\" {\n policy = \"all\" }"}"#, "a:2:"),
        ("policy/a", r#"{"JobACL":{"JobID":"web"}}"#, "needs a namespace"),
        ("role", r#"{"Name":"a"}"#, "at least one policy"),
        ("role", r#"{"Name":"a","Policies":[{"Name":"none"}]}"#, "cannot find policy none"),
    ] {
        let answer = ask(&router, "PUT", &format!("/v1/acl/{path}"), &manager, body.to_owned()).await;
        assert_eq!(answer.status, 400, "{body}: {}", answer.body);
        assert!(answer.body.contains(reason), "{body}: {}", answer.body);
    }
}

#[tokio::test]
async fn without_access_control_its_endpoints_say_so() {
    let router = super::router(Some(small_cluster()), None);
    for (method, path) in [("GET", "/v1/acl/tokens"), ("PUT", "/v1/acl/bootstrap"), ("GET", "/v1/acl/token/self")] {
        let answer = ask(&router, method, path, "", "").await;
        assert_eq!((answer.status.as_u16(), answer.body.as_str()), (400, "ACL support disabled"), "{path}");
    }
}

/// CVE-2024-12678 and others: secrets in answers.
#[tokio::test]
async fn no_answer_shows_the_secret_of_a_node() {
    let servers = small_cluster();
    let (_, manager) = new_token(&servers, &[], None);
    let (_, secret) = node_with_secret(&servers);
    let router = router(&servers);
    for route in table(&router).await.iter().filter(|route| route.method == "GET") {
        let answer = ask(&router, "GET", &route.uri(), &manager, "").await;
        assert!(!answer.body.contains(&secret), "{}", route.name());
    }
}

#[tokio::test]
async fn the_agent_decides_who_gets_the_first_token_and_how_long_tokens_may_last() {
    let secs = std::time::Duration::from_secs;
    let mut agent = super::agent(Some(small_cluster()), None, None);
    agent.info.introduction_ttl = (secs(9), secs(8));
    let acl = &mut agent.info.acl;
    (acl.mode, acl.remote_bootstrap, acl.min_expiration, acl.max_expiration) =
        (orch_http::AccessMode::Secured, true, secs(5), secs(10));
    let router = orch_http::router(agent);
    let first = ask(&router, "PUT", "/v1/acl/bootstrap", "", "").await.json();
    let manager = first["SecretID"].as_str().unwrap();
    for (ttl, status) in [("4s", 400), ("7s", 200), ("2m", 400)] {
        let body = format!(r#"{{"Type":"management","ExpirationTTL":"{ttl}"}}"#);
        assert_eq!(ask(&router, "PUT", "/v1/acl/token", manager, body).await.status, status, "{ttl}");
    }
    let refused = ask(&router, "PUT", "/v1/acl/identity/client-introduction-token", manager, "").await.body;
    assert!(refused.contains("TTL is 9s: `client_introduction` permits at most 8s"), "{refused}");
}

#[tokio::test]
async fn a_token_is_uploaded_with_its_own_ids_but_no_update_brings_a_deleted_one_back() {
    let servers = small_cluster();
    let (_, manager) = new_token(&servers, &[], None);
    let router = router(&servers);
    let path = "/v1/acl/token/11111111-2222-4333-8444-555555555555";
    let secret = "66666666-7777-4888-9999-000000000000";
    assert_eq!(ask(&router, "PUT", path, &manager, r#"{"Type":"management"}"#).await.status, 404);
    let made = ask(&router, "PUT", path, &manager, format!(r#"{{"Type":"management","SecretID":"{secret}"}}"#)).await;
    assert_eq!(made.status, 200, "{}", made.body);
    assert_eq!(ask(&router, "DELETE", path, secret, "").await.status, 200);
    assert_eq!(ask(&router, "PUT", path, &manager, made.body).await.status, 404);
}
