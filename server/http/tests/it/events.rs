//! The stream of events.

use std::time::Duration;

use http_body_util::BodyExt as _;
use orch_http::Body;
use orch_model::allocation::ClientStatus;
use serde_json::Value;
use tower::ServiceExt as _;

use super::access::{ask, token_for};
use super::{job, larger_job, router, small_cluster};

/// The lines of a stream until there is none for a moment.
async fn lines(body: &mut Body) -> Vec<Value> {
    let mut text = String::new();
    while let Ok(Some(frame)) = tokio::time::timeout(Duration::from_secs(1), body.frame()).await {
        text.push_str(std::str::from_utf8(frame.unwrap().data_ref().unwrap()).unwrap());
    }
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Topic, type and key of all events, without heartbeats.
fn events(lines: &[Value]) -> Vec<String> {
    let events = lines.iter().filter_map(|line| line["Events"].as_array()).flatten();
    let text = |event: &Value, field: &str| event[field].as_str().unwrap().to_owned();
    events.map(|event| ["Topic", "Type", "Key"].map(|field| text(event, field)).join(" ")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_stream_sends_what_changes_and_what_was_missed() {
    let control = small_cluster();
    let router = router(Some(control.clone()), None);
    let open = async |uri: &str| {
        let request = http::Request::get(uri).body(Body::empty()).unwrap();
        router.clone().oneshot(request).await.unwrap().into_body()
    };
    let mut jobs = open("/v1/event/stream?topic=Job:web&topic=Allocation:web").await;
    assert_eq!(lines(&mut jobs).await, [serde_json::json!({})], "a heartbeat, and nothing from before");
    control.register(job("other"), 77);
    let changed = control.register(larger_job("web"), 78);
    let found = lines(&mut jobs).await;
    assert_eq!(events(&found), ["Job JobRegistered web"]);
    assert_eq!(found[0]["Index"], changed.modify_index.0);
    assert_eq!(found[0]["Events"][0]["Payload"]["Job"]["ID"], "web");
    control.report(1, ClientStatus::Failed, None);
    let found = lines(&mut jobs).await;
    let id = super::uuid(1).to_string();
    assert_eq!(events(&found), [format!("Allocation AllocationUpdated {id}")]);
    assert_eq!(found[0]["Events"][0]["Payload"]["Allocation"]["ClientStatus"], "failed");
    // One that was away gets the changes since its last event.
    let uri = format!("/v1/event/stream?topic=Job&index={}", changed.modify_index.0);
    assert_eq!(events(&lines(&mut open(&uri).await).await), ["Job JobRegistered web"]);
    let mut quiet = open("/v1/event/stream?topic=Node&namespace=*").await;
    assert_eq!(lines(&mut quiet).await.len(), 1);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(lines(&mut quiet).await, [serde_json::json!({})]);
}

#[tokio::test]
async fn topics_need_their_permission() {
    let servers = small_cluster();
    let token = token_for(&servers, r#"namespace "default" { policy = "read" }"#);
    let router = super::access::router(&servers);
    for uri in ["/v1/event/stream?topic=Node", "/v1/event/stream?topic=Job&topic=ACLToken"] {
        assert_eq!(ask(&router, "GET", uri, &token, "").await.status, 403, "{uri}");
    }
    assert_eq!(ask(&router, "GET", "/v1/event/stream?topic=Job", "", "").await.status, 403, "without a token");
    assert_eq!(ask(&router, "GET", "/v1/event/stream?topic=Jobs", &token, "").await.status, 400);
}

/// CVE-2025-0937.
#[tokio::test(start_paused = true)]
async fn a_stream_of_all_namespaces_shows_only_the_permitted_ones() {
    let servers = small_cluster();
    let open = router(Some(servers.clone()), None);
    assert_eq!(ask(&open, "POST", "/v1/namespace/apps", "", r#"{"Name":"apps"}"#).await.status, 200);
    let token = token_for(&servers, r#"namespace "apps" { policy = "read" }"#);
    let request = http::Request::get("/v1/event/stream?topic=Job&namespace=*&index=1").header("x-nomad-token", token);
    let response = super::access::router(&servers).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    servers.register(job("hidden"), 77);
    servers.register(orch_model::Job { namespace: "apps".into(), ..job("shown") }, 78);
    assert_eq!(events(&lines(&mut response.into_body()).await), ["Job JobRegistered shown"]);
}
