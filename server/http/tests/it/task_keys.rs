//! The keys that running tasks read and write.

use axum::Router;
use orch_http::{Body, Request};
use orch_model::kv::{KeyAnswer, KeyOperation, StoredValue};
use orch_model::testing;

use super::servers::{NODE_SECRET, alloc_id};
use super::variables::running;
use super::{access, answer_of, get, identities, put, routers};

fn request(operation: &KeyOperation, secret: &str) -> Request {
    let uri = format!("/v1/internal/allocation/{}/keys?node_id={}&task=app", alloc_id(1), testing::node(1).build().id);
    let body = Body::from(serde_json::to_vec(operation).unwrap());
    http::Request::put(uri).header("x-orch-node-secret", secret).body(body).unwrap()
}

async fn operate(router: &Router, operation: KeyOperation) -> KeyAnswer {
    serde_json::from_value(answer_of(router, request(&operation, NODE_SECRET)).await.json()).unwrap()
}

fn text(text: &str) -> StoredValue {
    StoredValue { text: text.into(), is_base64: false }
}

fn set(key: &str, value: &str) -> KeyOperation {
    KeyOperation::Set { key: key.into(), value: text(value) }
}

fn read(key: &str) -> KeyOperation {
    KeyOperation::Get { key: key.into() }
}

fn list(folder: &str) -> KeyOperation {
    KeyOperation::List { folder: folder.into() }
}

#[tokio::test]
async fn a_task_writes_reads_lists_and_deletes_the_keys_of_orch_kv() {
    let routers = routers(Some(running(testing::job("web", 1))), None, None);
    let task = &routers.clients;
    let binary = StoredValue { text: "/wA=".into(), is_base64: true };
    for operation in
        [set("shop/a.b", "1"), set("shops", ""), KeyOperation::Set { key: "shop/c".into(), value: binary.clone() }]
    {
        assert_eq!(operate(task, operation).await, KeyAnswer::Done);
    }
    assert_eq!(get(&routers.users, "/v1/var/kv/shop/a~2Eb").await.json()["Items"]["value"], "1");
    assert_eq!(operate(task, read("shop/c")).await, KeyAnswer::Value(Some(binary)));
    assert_eq!(operate(task, list("shop/")).await, KeyAnswer::Keys(vec!["shop/a.b".into(), "shop/c".into()]));
    for _ in 0..2 {
        assert_eq!(operate(task, KeyOperation::Delete { key: "shop/c".into() }).await, KeyAnswer::Done);
    }
    assert_eq!(operate(task, read("shop/c")).await, KeyAnswer::Value(None));
    assert_eq!(answer_of(task, request(&read("shops"), "wrong")).await.status, 403);
}

#[tokio::test]
async fn overlapping_increments_all_count() {
    let routers = routers(Some(running(testing::job("web", 1))), None, None);
    let increment = |key: &str| operate(&routers.clients, KeyOperation::Increment { key: key.into(), delta: 2 });
    futures::future::join_all((0..20).map(|_| increment("visits"))).await;
    assert_eq!(increment("visits").await, KeyAnswer::Number(42));
    operate(&routers.clients, set("word", "many")).await;
    assert!(matches!(increment("word").await, KeyAnswer::Refused(_)));
}

#[tokio::test]
async fn a_task_neither_reads_nor_replaces_another_variable_and_stays_within_the_limits() {
    let routers = routers(Some(running(testing::job("web", 1))), None, None);
    let task = &routers.clients;
    put(&routers.users, "/v1/var/kv/secret", r#"{"Items":{"value":"hunter2"}}"#).await;
    assert_eq!(operate(task, read("secret")).await, KeyAnswer::Value(None));
    assert_eq!(operate(task, list("")).await, KeyAnswer::Keys(Vec::new()));
    let delete = KeyOperation::Delete { key: "secret".into() };
    for operation in
        [set("secret", "x"), delete, set("/a", ""), set(&"k".repeat(126), ""), set("a", &"v".repeat(65_536))]
    {
        assert!(matches!(operate(task, operation.clone()).await, KeyAnswer::Refused(_)), "{operation:?}");
    }
}

#[tokio::test]
async fn with_access_control_writing_needs_a_policy_and_a_denial_hides_a_key() {
    let servers = running(testing::job("web", 1));
    let open = routers(Some(servers.clone()), None, None).clients;
    for key in ["shop/a", "hidden"] {
        operate(&open, set(key, "1")).await;
    }
    let task = access::routers(Some(servers.clone()), None).clients;
    assert_eq!(operate(&task, read("hidden")).await, KeyAnswer::Value(Some(text("1"))));
    assert!(matches!(operate(&task, set("shop/a", "2")).await, KeyAnswer::Denied(_)));
    let policy = r#"namespace "default" {
      variables {
        path "kv/shop/*" { capabilities = ["write"] }
        path "kv/hidden" { capabilities = ["deny"] }
      }
    }"#;
    identities::attach_policy(&servers, policy, "web");
    assert_eq!(operate(&task, set("shop/a", "2")).await, KeyAnswer::Done);
    for denied in [read("hidden"), set("other", ""), KeyOperation::Delete { key: "shop/a".into() }] {
        assert!(matches!(operate(&task, denied.clone()).await, KeyAnswer::Denied(_)), "{denied:?}");
    }
    assert_eq!(operate(&task, list("")).await, KeyAnswer::Keys(vec!["shop/a".into()]));
}
