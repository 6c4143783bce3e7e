//! Writes with a condition, and writes that are repeated.

use std::time::Duration;

use axum::Router;
use orch_http::Body;
use serde_json::{Value, json};

use super::access::{self, ask, new_token, put_policy};
use super::servers::Servers;
use super::{Answer, answer_of};

const RULES: &str = r#"namespace "default" { policy = "read" }"#;

fn with_hash(path: &str, read: &Value) -> String {
    let hash = read["Hash"].as_str().unwrap();
    format!("{path}?hash={}", form_urlencoded::byte_serialize(hash.as_bytes()).collect::<String>())
}

#[tokio::test]
async fn a_write_with_create_replaces_nothing_and_one_without_it_does() {
    let servers = Servers::new();
    let router = access::router(&servers);
    let token = new_token(&servers, &[], None).1;
    for (path, body) in [
        ("/v1/acl/policy/read", json!({ "Rules": RULES })),
        ("/v1/namespace/apps", json!({})),
        ("/v1/orch/notifier/team", json!({ "URL": "https://chat.test/hook" })),
    ] {
        let create = format!("{path}?create=true");
        assert_eq!(ask(&router, "PUT", &create, &token, body.to_string()).await.status, 200, "{path}");
        let again = ask(&router, "PUT", &create, &token, body.to_string()).await;
        assert!(again.status == 409 && again.body.ends_with("exists already"), "{path}: {}", again.body);
        assert_eq!(ask(&router, "PUT", path, &token, body.to_string()).await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn a_write_with_an_outdated_hash_changes_nothing() {
    let servers = Servers::new();
    let router = access::router(&servers);
    let token = new_token(&servers, &[], None).1;
    put_policy(&servers, "read", RULES);
    let create = async |path, body: Value| ask(&router, "PUT", path, &token, body.to_string()).await;
    create("/v1/namespace/apps", json!({})).await;
    let role = create("/v1/acl/role", json!({ "Name": "team", "Policies": [{ "Name": "read" }] })).await.json();
    let client = create("/v1/acl/token", json!({ "Type": "client", "Policies": ["read"] })).await.json();
    let absent = create("/v1/acl/token?hash=gone", json!({ "Type": "management" })).await;
    assert_eq!(absent.status, 409, "a hash stands for a stored token");
    for (path, field) in [
        ("/v1/acl/policy/read".to_owned(), "Description"),
        ("/v1/namespace/apps".to_owned(), "Description"),
        (format!("/v1/acl/role/{}", role["ID"].as_str().unwrap()), "Description"),
        (format!("/v1/acl/token/{}", client["AccessorID"].as_str().unwrap()), "Name"),
    ] {
        let read = ask(&router, "GET", &path, &token, "").await.json();
        let write = async |text: &str| {
            let mut body = read.clone();
            body[field] = text.into();
            ask(&router, "PUT", &with_hash(&path, &read), &token, body.to_string()).await.status
        };
        assert_eq!(write("first").await, 200, "{path}");
        assert_eq!(write("second").await, 409, "{path}");
        assert_eq!(ask(&router, "GET", &path, &token, "").await.json()[field], "first", "{path}");

        ask(&router, "DELETE", &path, &token, "").await;
        assert!(!write("third").await.is_success(), "{path} is back after its deletion");
        put_policy(&servers, "read", RULES);
    }
}

async fn create_token(router: &Router, token: &str, key: &str, kind: &str) -> Answer {
    let request = http::Request::put("/v1/acl/token").header("x-nomad-token", token).header("idempotency-key", key);
    answer_of(router, request.body(Body::from(json!({ "Type": kind }).to_string())).unwrap()).await
}

#[tokio::test(start_paused = true)]
async fn a_repeated_request_gets_the_first_response_and_no_other_caller_does() {
    let servers = Servers::new();
    let router = access::router(&servers);
    let [own, other] = [(); 2].map(|()| new_token(&servers, &[], None).1);
    let secret = async |token, key| create_token(&router, token, key, "management").await.json()["SecretID"].clone();

    assert_eq!(create_token(&router, &own, "a", "wrong").await.status, 400, "a failure is not kept");
    let (first, at_the_same_time) = tokio::join!(secret(&own, "a"), secret(&own, "a"));
    assert_eq!([&at_the_same_time, &secret(&own, "a").await], [&first; 2]);
    assert_eq!(servers.state().acl_tokens().count(), 3);

    assert_ne!(secret(&own, "b").await, first);
    assert_ne!(secret(&other, "a").await, first);
    tokio::time::advance(Duration::from_secs(600)).await;
    assert_ne!(secret(&own, "a").await, first);
}
