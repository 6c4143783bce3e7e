//! The stream of events.

use std::time::Duration;

use axum::Router;
use http_body_util::BodyExt as _;
use orch_http::Body;
use orch_model::HostVolume;
use orch_model::allocation::ClientStatus;
use orch_model::testing::host_volume;
use serde_json::Value;
use tower::ServiceExt as _;

use super::access::{ask, token_for};
use super::{job, larger_job, put, router, small_cluster};

async fn open(router: &Router, query: &str, token: &str) -> Body {
    let request = http::Request::get(format!("/v1/event/stream?{query}")).header("x-nomad-token", token);
    let mut body = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().into_body();
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "{}\n");
    body
}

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

#[tokio::test(start_paused = true)]
async fn a_change_of_a_jobs_status_is_an_event_of_the_job() {
    let servers = small_cluster();
    let mut stream = open(&router(Some(servers.clone()), None), "topic=Job", "").await;
    servers.report(1, ClientStatus::Complete, None);
    assert!(lines(&mut stream).await.is_empty(), "the other allocation is left");
    servers.report(2, ClientStatus::Complete, None);
    let found = lines(&mut stream).await;
    assert_eq!(events(&found), ["Job EvaluationUpdated web"]);
    assert_eq!(found[0]["Events"][0]["Payload"]["Job"]["Status"], "pending", "it has an open evaluation");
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

#[tokio::test(start_paused = true)]
async fn the_report_of_a_node_is_no_event_of_the_node_with_an_old_index() {
    let servers = small_cluster();
    let mut stream = open(&router(Some(servers.clone()), None), "", "").await;
    servers.report(1, ClientStatus::Running, None);
    let found = lines(&mut stream).await;
    assert_eq!(events(&found), [format!("Allocation AllocationUpdated {}", super::uuid(1))]);
    assert_eq!(found[0]["Index"], servers.state().last_index().0);
}

#[tokio::test(start_paused = true)]
async fn an_index_ahead_of_the_cluster_begins_with_the_next_change() {
    let servers = small_cluster();
    let mut stream = open(&router(Some(servers.clone()), None), "topic=Job&index=1000000", "").await;
    servers.register(job("first"), 70);
    assert_eq!(events(&lines(&mut stream).await), ["Job JobRegistered first"]);
}

#[tokio::test(start_paused = true)]
async fn every_sends_the_first_change_at_once_and_merges_the_following_ones() {
    let servers = small_cluster();
    let router = router(Some(servers.clone()), None);
    let mut stream = open(&router, "topic=Job&payload=false&every=10s", "").await;
    servers.register(job("first"), 70);
    let found = lines(&mut stream).await;
    assert_eq!(events(&found), ["Job JobRegistered first"]);
    assert!(found[0]["Events"][0].get("Payload").is_none(), "{found:?}");
    for (job, eval) in [job("a"), job("b"), larger_job("a")].into_iter().zip(71..) {
        servers.register(job, eval);
    }
    assert!(lines(&mut stream).await.is_empty());
    tokio::time::advance(Duration::from_secs(10)).await;
    let found = lines(&mut stream).await;
    assert_eq!(events(&found), ["Job JobRegistered b", "Job JobRegistered a"]);
    assert_eq!((found.len(), found[0]["Index"].as_u64()), (1, Some(servers.state().last_index().0)));
    for query in ["every=1", "every=0s", "every=31s", "payload=maybe", "topic=Namespace"] {
        assert_eq!(ask(&router, "GET", &format!("/v1/event/stream?{query}"), "", "").await.status, 400, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_event_stands_for_more_than_200_of_a_topic() {
    let servers = small_cluster();
    let router = router(Some(servers.clone()), None);
    let all = async || {
        events(&lines(&mut open(&router, "topic=Job&topic=Node&index=1&every=1s&payload=false", "").await).await)
    };
    for number in 1..200 {
        servers.register(job(&format!("job-{number}")), number);
    }
    assert_eq!(all().await.len(), 201);
    servers.register(job("last"), 200);
    assert_eq!(all().await[1..], ["Job ManyChanged *"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_without_payloads_has_the_permitted_namespaces_volumes_and_variables() {
    let servers = small_cluster();
    let rules = r#"namespace "apps" {
        capabilities = ["host-volume-read"]
        variables { path "shown" { capabilities = ["list"] } }
    }"#;
    let token = token_for(&servers, rules);
    let secured = super::access::router(&servers);
    let mut stream = open(&secured, "namespace=*&payload=false", &token).await;
    let unchecked = router(Some(servers.clone()), None);
    let mut with_payloads = open(&unchecked, "namespace=*", "").await;
    for (number, name) in [(1, "apps"), (2, "hidden")] {
        assert_eq!(put(&unchecked, &format!("/v1/namespace/{name}"), "{}").await.status, 200);
        let node_id = orch_model::testing::node(1).build().id;
        servers.make_volume(HostVolume { namespace: name.into(), node_id, ..host_volume(number, name) }).unwrap();
        for path in ["shown", "hidden"] {
            let written = put(&unchecked, &format!("/v1/var/{path}?namespace={name}"), r#"{"Items":{"a":"b"}}"#).await;
            assert_eq!(written.status, 200);
        }
    }
    let volume = format!("HostVolume HostVolumeRegistered {}", host_volume(1, "apps").id);
    let expected = ["Namespace NamespaceUpserted apps", volume.as_str(), "Variable VariableUpdated shown"];
    assert_eq!(events(&lines(&mut stream).await), expected);
    assert!(!events(&lines(&mut with_payloads).await).iter().any(|event| event.starts_with("Namespace")));
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_when_its_server_stays_without_a_leader() {
    let servers = small_cluster();
    let mut stream = open(&router(Some(servers.clone()), None), "", "").await;
    *servers.knows_leader.lock() = false;
    assert_eq!(stream.frame().await.unwrap().unwrap_err().to_string(), "No cluster leader");
}

#[tokio::test]
async fn only_a_stream_tells_a_proxy_not_to_buffer() {
    let router = router(Some(small_cluster()), None);
    for (path, expected) in [("/v1/event/stream", true), ("/v1/jobs", false)] {
        let response = router.clone().oneshot(http::Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.headers().get("x-accel-buffering").is_some_and(|value| value == "no"), expected, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_events_of_an_intention_have_its_destination_as_key() {
    let router = router(Some(small_cluster()), None);
    let mut stream = open(&router, "topic=Intention:web", "").await;
    put(&router, "/v1/intentions", r#"{"Source": {"Name": "web"}, "Destination": {"Name": "db"}}"#).await;
    let found = lines(&mut stream).await;
    assert_eq!(events(&found), ["Intention IntentionUpserted db"]);
    assert_eq!(found[0]["Events"][0]["Payload"]["Intention"]["Action"], "deny");
    ask(&router, "DELETE", "/v1/intentions?source=web&destination=db", "", "").await;
    assert_eq!(events(&lines(&mut stream).await), ["Intention IntentionDeleted db"]);
}
