//! Namespaces and node pools.

use std::time::Duration;

use http::Method;
use serde_json::json;

use super::{get, put, router, send, small_cluster};

#[tokio::test]
async fn a_namespace_is_created_changed_listed_and_deleted() {
    let router = router(Some(small_cluster()), None);
    let made = put(&router, "/v1/namespace", r#"{"Name":"apps","Meta":{"owner":"ops"}}"#).await;
    assert_eq!((made.status.as_u16(), made.body.as_str()), (200, ""));
    let index = made.header("x-nomad-index").to_owned();
    let limits = r#"{"Description":"shared","Capabilities":{"DisabledTaskDrivers":["mock_driver"]}}"#;
    assert_eq!(put(&router, "/v1/namespace/apps", limits).await.status, 200);
    let shown = get(&router, "/v1/namespace/apps").await.json();
    assert_eq!((&shown["Description"], shown["CreateIndex"].to_string()), (&json!("shared"), index));
    assert_eq!(shown["Capabilities"]["DisabledTaskDrivers"], json!(["mock_driver"]));
    // As it is shown it can be sent back.
    assert_eq!(put(&router, "/v1/namespace", &shown.to_string()).await.status, 200);
    let names = get(&router, "/v1/namespaces").await.json();
    assert_eq!([&names[0]["Name"], &names[1]["Name"]], ["apps", "default"]);
    let mut job = json!({ "Job": super::job("web") });
    job["Job"]["Namespace"] = json!("apps");
    let refused = put(&router, "/v1/jobs", &job.to_string()).await;
    assert!(refused.body.contains("driver \"mock_driver\" is not allowed"), "{}", refused.body);
    assert_eq!(send(&router, Method::DELETE, "/v1/namespace/apps", "").await.status, 200);
    assert_eq!(get(&router, "/v1/namespace/apps").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_waits_for_a_namespace_to_be_created() {
    let router = router(Some(small_cluster()), None);
    let missing = get(&router, "/v1/namespace/apps").await;
    assert_eq!(missing.status, 404);
    let waiting = tokio::spawn({
        let index = missing.header("x-nomad-index").to_owned();
        let router = router.clone();
        async move { get(&router, &format!("/v1/namespace/apps?index={index}&wait=60s")).await }
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    put(&router, "/v1/namespace", r#"{"Name":"apps"}"#).await;
    assert_eq!(waiting.await.unwrap().json()["Name"], "apps");
}

#[tokio::test]
async fn invalid_changes_of_namespaces_and_pools_are_refused_with_the_reason() {
    let router = router(Some(small_cluster()), None);
    put(&router, "/v1/namespace", r#"{"Name":"apps"}"#).await;
    put(&router, "/v1/node/pools", r#"{"Name":"gpu"}"#).await;
    let mut job = json!({ "Job": super::job("web") });
    (job["Job"]["Namespace"], job["Job"]["NodePool"]) = (json!("apps"), json!("gpu"));
    assert_eq!(put(&router, "/v1/jobs", &job.to_string()).await.status, 200);
    for (method, path, body, status, told) in [
        (Method::PUT, "namespace", r#"{"Name":"a_b"}"#, 400, "namespace names need"),
        (Method::PUT, "namespace/apps", r#"{"Name":"other"}"#, 400, "does not match"),
        (Method::PUT, "namespace", r#"{"Name":"x","Quota":"small"}"#, 400, "quota \"small\" does not exist"),
        (Method::DELETE, "namespace/default", "", 400, "can not delete default namespace"),
        (Method::DELETE, "namespace/none", "", 404, "not found"),
        (Method::DELETE, "namespace/apps", "", 409, "non-terminal jobs, such as \"web\""),
        (Method::PUT, "node/pools", r#"{"Name":"all"}"#, 400, "built in"),
        (
            Method::PUT,
            "node/pools",
            r#"{"Name":"x","SchedulerConfiguration":{"SchedulerAlgorithm":"best"}}"#,
            400,
            "best",
        ),
        (Method::DELETE, "node/pool/default", "", 400, "built in"),
        (Method::DELETE, "node/pool/gpu", "", 409, "non-terminal jobs"),
        (Method::DELETE, "node/pool/none", "", 404, "not found"),
    ] {
        let answer = send(&router, method, &format!("/v1/{path}"), body).await;
        assert_eq!(answer.status, status, "{path} {body}: {}", answer.body);
        assert!(answer.body.contains(told), "{path} {body}: {}", answer.body);
    }
}

#[tokio::test]
async fn a_node_pool_is_created_shown_and_deleted() {
    let router = router(Some(small_cluster()), None);
    let pool = r#"{"Name":"gpu","Description":"fast","SchedulerConfiguration":{"SchedulerAlgorithm":"spread"}}"#;
    assert_eq!(put(&router, "/v1/node/pool/gpu", pool).await.status, 200);
    let shown = get(&router, "/v1/node/pool/gpu").await.json();
    assert_eq!(shown["SchedulerConfiguration"]["SchedulerAlgorithm"], "spread");
    assert_eq!(get(&router, "/v1/node/pools").await.json().as_array().unwrap().len(), 3);
    assert_eq!(get(&router, "/v1/node/pool/gpu/nodes").await.json(), json!([]));
    assert_eq!(send(&router, Method::DELETE, "/v1/node/pool/gpu", "").await.status, 200);
    assert_eq!(get(&router, "/v1/node/pool/gpu").await.body, "node pool not found");
}

#[tokio::test]
async fn the_hash_of_a_namespace_or_pool_changes_only_with_its_content() {
    let router = router(Some(small_cluster()), None);
    for path in ["/v1/namespace/team", "/v1/node/pool/team"] {
        let hash_with = async |description: &str| {
            put(&router, path, &json!({"Name": "team", "Description": description}).to_string()).await;
            get(&router, path).await.json()["Hash"].as_str().unwrap().to_owned()
        };
        let first = hash_with("a").await;
        assert_ne!(hash_with("b").await, first);
        assert_eq!(hash_with("a").await, first);
    }
}
