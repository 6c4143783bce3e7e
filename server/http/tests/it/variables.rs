//! Variables, and what nodes read of them.

use std::sync::Arc;

use http::{Method, StatusCode};
use orch_http::{Body, Request};
use orch_model::allocation::ClientStatus;
use orch_model::keyring::RootKeyState;
use orch_model::{Job, RootKeyId, testing};
use orch_state::Command;
use orch_state::commands::CloseCluster;
use serde_json::json;

use super::servers::{NODE_SECRET, Servers};
use super::{Answer, answer_of, get, put, router, routers, send};

async fn delete(router: &axum::Router, uri: &str) -> Answer {
    send(router, Method::DELETE, uri, "").await
}

#[tokio::test]
async fn a_variable_is_written_with_check_and_set() {
    let router = router(Some(Servers::new()), None);
    let body = r#"{"Path":"app/db","Items":{"user":"app"}}"#;
    let created = put(&router, "/v1/var/app/db?cas=0", body).await;
    assert_eq!(created.status, StatusCode::OK, "{}", created.body);
    let index = created.json()["ModifyIndex"].as_u64().unwrap();
    assert_eq!(created.json()["Items"], json!({ "user": "app" }));
    assert_eq!(created.header("x-nomad-index"), index.to_string());
    let conflict = put(&router, "/v1/var/app/db?cas=0", body).await;
    assert_eq!((conflict.status, conflict.json()["ModifyIndex"].as_u64()), (StatusCode::CONFLICT, Some(index)));
    assert_eq!(conflict.json()["Items"], json!({ "user": "app" }));
    let updated = put(&router, &format!("/v1/var/app/db?cas={index}"), r#"{"Items":{"user":"b"}}"#).await;
    assert_eq!(updated.status, StatusCode::OK, "{}", updated.body);
    assert_eq!(get(&router, "/v1/var/app/db").await.json()["Items"]["user"], "b");
    assert_eq!(delete(&router, &format!("/v1/var/app/db?cas={index}")).await.status, StatusCode::CONFLICT);
    assert_eq!(delete(&router, "/v1/var/app/db").await.status, StatusCode::NO_CONTENT);
    let missing = get(&router, "/v1/var/app/db").await;
    assert_eq!((missing.status, missing.body.trim()), (StatusCode::NOT_FOUND, "variable not found"));
}

#[tokio::test]
async fn one_item_is_read_without_the_others() {
    let router = router(Some(Servers::new()), None);
    put(&router, "/v1/var/site", r#"{"Items":{"certificate":"public","key":"secret"}}"#).await;
    assert_eq!(get(&router, "/v1/var/site?item=certificate").await.json()["Items"], json!({ "certificate": "public" }));
}

#[tokio::test]
async fn invalid_variables_are_refused() {
    let router = router(Some(Servers::new()), None);
    let items = r#"{"Items":{"a":"b"}}"#;
    let large = format!(r#"{{"Items":{{"a":"{}"}}}}"#, "x".repeat(65_536));
    for (uri, body, message) in [
        ("/v1/var/nomad", items, "reserved"),
        ("/v1/var/nomad/foo", items, "reserved"),
        ("/v1/var/a%20b", items, "invalid path"),
        ("/v1/var/a?namespace=*", items, "one namespace"),
        ("/v1/var/a?namespace=none", items, "orch namespace apply none"),
        ("/v1/var/a", "{}", "missing required Items"),
        ("/v1/var/a", &large, "limited to 64KiB"),
        ("/v1/var/a", r#"{"Path":"b","Items":{"a":"b"}}"#, "does not match"),
        ("/v1/var/a?lock-acquire", r#"{"Lock":{"TTL":"5s"}}"#, "between 10s and 24h"),
        ("/v1/var/a?lock-renew", "{}", "invalid lock ID"),
    ] {
        let answer = put(&router, uri, body).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{uri}: {}", answer.body);
        assert!(answer.body.contains(message), "{uri}: {}", answer.body);
    }
}

#[tokio::test]
async fn a_lock_keeps_others_from_writing_and_only_its_holder_sees_its_id() {
    let router = router(Some(Servers::new()), None);
    let acquired = put(&router, "/v1/var/leader?lock-acquire", r#"{"Lock":{"TTL":"20s","LockDelay":"1s"}}"#).await;
    let lock = acquired.json()["Lock"].clone();
    assert_eq!((lock["TTL"].as_str(), lock["LockDelay"].as_str()), (Some("20s"), Some("1s")), "{}", acquired.body);
    let again = put(&router, "/v1/var/leader?lock-acquire", r#"{"Lock":{}}"#).await;
    assert_eq!((again.status, again.json()["Lock"]["ID"].as_str()), (StatusCode::CONFLICT, Some("")));
    assert_eq!(get(&router, "/v1/var/leader").await.json()["Lock"]["ID"], "");
    let items = json!({ "Items": { "a": "b" } });
    assert_eq!(put(&router, "/v1/var/leader", &items.to_string()).await.status, StatusCode::CONFLICT);
    let own = json!({ "Items": { "a": "b" }, "Lock": { "ID": lock["ID"] } }).to_string();
    assert_eq!(put(&router, "/v1/var/leader", &own).await.json()["Lock"]["ID"], lock["ID"]);
    let renewed = put(&router, "/v1/var/leader?lock-renew", &own).await;
    assert!(renewed.status.is_success() && renewed.json().get("Items").is_none(), "{}", renewed.body);
    let released = put(&router, "/v1/var/leader?lock-release", &own).await;
    assert!(released.status.is_success() && released.json().get("Lock").is_none(), "{}", released.body);
    assert_eq!(put(&router, "/v1/var/leader", &items.to_string()).await.status, StatusCode::OK);
}

#[tokio::test]
async fn variables_are_listed_in_pages_without_their_items() {
    let router = router(Some(Servers::new()), None);
    for path in ["app/c", "app/a", "other", "app/b"] {
        put(&router, &format!("/v1/var/{path}"), r#"{"Items":{"k":"secret"}}"#).await;
    }
    let page = get(&router, "/v1/vars?prefix=app/&per_page=2").await;
    assert!(!page.body.contains("secret"), "{}", page.body);
    let paths = |answer: &Answer| -> Vec<String> {
        answer.json().as_array().unwrap().iter().map(|variable| variable["Path"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(
        (paths(&page), page.header("x-nomad-nexttoken")),
        (vec!["app/a".into(), "app/b".into()], "default.app/c")
    );
    let next = get(&router, "/v1/vars?prefix=app/&per_page=2&next_token=default.app/c").await;
    assert_eq!(paths(&next), ["app/c"]);
    let filtered = get(&router, "/v1/vars?namespace=*&filter=Path+%3D%3D+%22other%22").await;
    assert_eq!(paths(&filtered), ["other"]);
}

/// The first allocation of a job on node 1, running.
pub fn running(job: Job) -> Arc<Servers> {
    let servers = Servers::new();
    let id = job.id.clone();
    servers.register(job, 1000);
    servers.place(id.as_str(), 1000, &[1]);
    servers.report(1, ClientStatus::Running, None);
    servers
}

async fn of_alloc(router: &axum::Router, node: u32, secret: &str, paths: &str) -> Answer {
    let alloc = super::servers::alloc_id(1);
    let node = testing::node(node).build().id;
    let uri = format!("/v1/internal/allocation/{alloc}/variables?node_id={node}&task=app&paths={paths}");
    let request: Request = http::Request::get(uri).header("x-orch-node-secret", secret).body(Body::empty()).unwrap();
    answer_of(router, request).await
}

#[tokio::test]
async fn a_node_reads_the_variables_of_its_own_live_allocations() {
    let child = Job { parent_id: "batch".into(), ..testing::job("batch/dispatch-1", 1) };
    let servers = running(child);
    let routers = routers(Some(servers.clone()), None, None);
    for path in ["nomad/jobs", "nomad/jobs/batch", "nomad/jobs/batch/web/app", "nomad/jobs/other", "app"] {
        assert_eq!(
            put(&routers.users, &format!("/v1/var/{path}"), r#"{"Items":{"k":"v"}}"#).await.status,
            StatusCode::OK
        );
    }
    let answer = of_alloc(&routers.clients, 1, NODE_SECRET, "app").await;
    let read: Vec<_> =
        answer.json()["Variables"].as_array().unwrap().iter().map(|variable| variable["Path"].clone()).collect();
    assert_eq!(read, ["nomad/jobs", "nomad/jobs/batch", "nomad/jobs/batch/web/app", "app"]);
    assert_eq!(answer.json()["Variables"][0]["Items"]["k"], "v");
    for (node, secret) in [(1, ""), (1, "wrong"), (2, NODE_SECRET)] {
        assert_eq!(of_alloc(&routers.clients, node, secret, "").await.status, StatusCode::FORBIDDEN, "node {node}");
    }
    assert_eq!(
        of_alloc(&routers.users, 1, NODE_SECRET, "").await.status,
        StatusCode::NOT_FOUND,
        "users have no such route"
    );
    servers.report(1, ClientStatus::Complete, None);
    assert_eq!(of_alloc(&routers.clients, 1, NODE_SECRET, "").await.status, StatusCode::FORBIDDEN, "it has ended");
}

#[tokio::test]
async fn with_access_control_other_variables_need_a_policy_of_the_job() {
    let servers = running(testing::job("web", 1));
    let routers = super::access::routers(Some(servers.clone()), None);
    let (_, management) = super::access::new_token(&servers, &[], None);
    for path in ["nomad/jobs/web", "shared/db", "shared/key"] {
        let body = r#"{"Items":{"k":"v"}}"#;
        let answer = super::access::ask(&routers.users, "PUT", &format!("/v1/var/{path}"), &management, body).await;
        assert_eq!(answer.status, StatusCode::OK);
    }
    super::identities::attach_policy(
        &servers,
        r#"namespace "default" { variables { path "shared/db" { capabilities = ["read"] } } }"#,
        "web",
    );
    let answer = of_alloc(&routers.clients, 1, NODE_SECRET, "shared/db,shared/key").await.json();
    let read: Vec<_> =
        answer["Variables"].as_array().unwrap().iter().map(|variable| variable["Path"].clone()).collect();
    assert_eq!(
        (read, &answer["Denied"]),
        (vec!["nomad/jobs/web".into(), "shared/db".into()], &json!(["shared/key@default"]))
    );
}

#[tokio::test]
async fn a_task_lists_the_variables_that_its_policies_let_it_list() {
    let servers = running(testing::job("web", 1));
    let open = routers(Some(servers.clone()), None, None);
    for path in ["nomad/jobs/web", "sites/blog", "sites/shop", "sitesecret"] {
        put(&open.users, &format!("/v1/var/{path}"), r#"{"Items":{"k":"v"}}"#).await;
    }
    let listed = async |router: &axum::Router, prefixes: &str| {
        let answer = of_alloc(router, 1, NODE_SECRET, &format!("&prefixes={prefixes}")).await.json();
        let listed = answer["Listed"].as_array().unwrap();
        assert!(listed.iter().all(|variable| variable.get("Items").is_none()), "{answer}");
        listed.iter().map(|variable| variable["Path"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(listed(&open.clients, "site@default,sites/@*").await, "sites/blog sites/shop sitesecret");
    assert_eq!(listed(&open.clients, "site@other").await, "");

    let closed = super::access::routers(Some(servers.clone()), None);
    assert_eq!(listed(&closed.clients, "@*").await, "nomad/jobs/web");
    let policy = r#"namespace "default" { variables { path "sites/*" { capabilities = ["list"] } } }"#;
    super::identities::attach_policy(&servers, policy, "web");
    assert_eq!(listed(&closed.clients, "site@default").await, "sites/blog sites/shop");
}

#[tokio::test]
async fn a_launch_of_a_dispatched_job_reads_the_variables_of_the_submitted_job() {
    for (parent, own, dispatched, submitted) in [
        ("backup/dispatch-1-a", "periodic-2", true, "backup"),
        ("backup/dispatch-x/dispatch-1-a", "periodic-2", true, "backup/dispatch-x"),
        // Submitted jobs whose IDs only look like those of children.
        ("backup/dispatch-x", "periodic-2", false, "backup/dispatch-x"),
        ("backup/dispatch-x", "dispatch-1-a", true, "backup/dispatch-x"),
    ] {
        let job = Job { parent_id: parent.into(), dispatched, ..testing::job(&format!("{parent}/{own}"), 1) };
        let routers = routers(Some(running(job)), None, None);
        for path in ["backup", "backup/dispatch-x"] {
            put(&routers.users, &format!("/v1/var/nomad/jobs/{path}"), r#"{"Items":{"k":"v"}}"#).await;
        }
        let answer = of_alloc(&routers.clients, 1, NODE_SECRET, "").await.json();
        let read: Vec<_> =
            answer["Variables"].as_array().unwrap().iter().map(|variable| variable["Path"].clone()).collect();
        assert_eq!(read, [format!("nomad/jobs/{submitted}")], "{parent}/{own}");
    }
}

/// Secures a cluster whose agents have access control off in their configuration.
fn close(servers: &Servers) {
    let authority = servers.create_authority();
    let state = servers.state();
    let former = (state.certificate_authority().unwrap().create_index, state.active_root_key().unwrap().id);
    servers.write(Command::CloseCluster(Box::new(CloseCluster {
        token: testing::acl_token(9),
        authority: Box::new(authority),
        root_key: testing::root_key(RootKeyId::from_uuid(super::uuid(9)), RootKeyState::Active),
        former,
        servers: Vec::new(),
    })));
}

#[tokio::test]
async fn a_closed_cluster_shows_tasks_only_the_variables_of_their_job() {
    let servers = running(testing::job("web", 1));
    let routers = routers(Some(servers.clone()), None, None);
    put(&routers.users, "/v1/var/shared", r#"{"Items":{"k":"v"}}"#).await;
    let denied = async || of_alloc(&routers.clients, 1, NODE_SECRET, "shared").await.json()["Denied"].clone();
    assert_eq!(denied().await, json!([]));
    close(&servers);
    assert_eq!(denied().await, json!(["shared@default"]));
}

/// A token that may write but not read learns nothing from the answer to a lock or from a conflict.
#[tokio::test]
async fn a_lock_or_a_conflict_shows_the_items_only_to_readers() {
    let servers = Servers::new();
    let router = super::access::router(&servers);
    let token = |capabilities: &str| {
        let rules =
            format!("namespace \"default\" {{ variables {{ path \"*\" {{ capabilities = [{capabilities}] }} }} }}");
        super::access::token_for(&servers, &rules)
    };
    let (_, management) = super::access::new_token(&servers, &[], None);
    let put = async |token: &str, query: &str, body: &str| {
        super::access::ask(&router, "PUT", &format!("/v1/var/app{query}"), token, body.to_owned()).await
    };
    assert_eq!(put(&management, "", r#"{"Items":{"k":"marker"}}"#).await.status, StatusCode::OK);
    for (capabilities, is_shown) in [("\"write\"", false), ("\"write\", \"read\"", true)] {
        let token = token(capabilities);
        let conflict = put(&token, "?cas=0", r#"{"Items":{"k":"other"}}"#).await;
        assert_eq!((conflict.status, conflict.body.contains("marker")), (StatusCode::CONFLICT, is_shown));
        let locked = put(&token, "?lock-acquire", r#"{"Lock":{"TTL":"15s"}}"#).await;
        assert_eq!((locked.status, locked.body.contains("marker")), (StatusCode::OK, is_shown), "{}", locked.body);
        let id = locked.json()["Lock"]["ID"].as_str().unwrap().to_owned();
        let released = put(&token, "?lock-release", &format!(r#"{{"Lock":{{"ID":"{id}"}}}}"#)).await;
        assert_eq!(
            (released.status, released.body.contains("marker")),
            (StatusCode::OK, is_shown),
            "{}",
            released.body
        );
    }
}

#[tokio::test]
async fn root_keys_are_listed_rotated_and_removed() {
    let router = router(Some(Servers::new()), None);
    put(&router, "/v1/var/a", r#"{"Items":{"k":"v"}}"#).await;
    let first = get(&router, "/v1/operator/keyring/keys").await.json()[0].clone();
    assert_eq!((first["State"].as_str(), first["Algorithm"].as_str()), (Some("active"), Some("aes256-gcm")));
    let rotated = put(&router, "/v1/operator/keyring/rotate?full=true", "").await;
    assert_eq!(rotated.json()["Key"]["State"], "active", "{}", rotated.body);
    let old = first["KeyID"].as_str().unwrap();
    let refused = delete(&router, &format!("/v1/operator/keyring/key/{old}")).await;
    assert!(refused.status == StatusCode::CONFLICT && refused.body.contains("a variable"), "{}", refused.body);
    let forced = delete(&router, &format!("/v1/operator/keyring/key/{old}?force=true")).await;
    assert_eq!(forced.status, StatusCode::OK, "{}", forced.body);
    assert_eq!(put(&router, "/v1/operator/keyring/rotate?algorithm=des", "").await.status, StatusCode::BAD_REQUEST);
}
