use http::Method;
use metrics_exporter_prometheus::PrometheusBuilder;
use orch_model::allocation::ClientStatus;
use serde_json::json;

use super::servers::alloc_id;
use super::{get, put, router, router_with_metrics, send, small_cluster, small_node, uuid};

#[tokio::test]
async fn the_brake_shows_held_nodes_and_releases_them() {
    let router = router(Some(small_cluster()), None);
    let shown = get(&router, "/v1/operator/brake").await.json();
    assert_eq!(
        shown,
        json!({
            "Tokens": 0.5, "Capacity": 5.0, "RefillPeriod": 60_000_000_000_i64, "Hold": 300_000_000_000_i64,
            "Held": [{ "ID": "a", "Name": "node-1", "Since": "2030-01-01T00:00:00Z" }],
        })
    );
    assert_eq!(get(&router, "/v1/operator/brake/release").await.status, 405);
    assert!(put(&router, "/v1/operator/brake/release", "").await.json()["Held"].is_null());
}

#[tokio::test]
async fn unhealthy_servers_are_reported_with_status_429() {
    let answer = get(&router(Some(small_cluster()), None), "/v1/operator/autopilot/health").await;
    assert_eq!((answer.status.as_u16(), &answer.json()["Leader"]), (429, &json!("1")));
}

#[tokio::test]
async fn servers_join_by_address_and_failures_are_reported() {
    let router = router(Some(small_cluster()), None);
    let joined = put(&router, "/v1/agent/join?address=127.0.0.1:4647&address=10.0.0.9:4647", "").await;
    assert_eq!(joined.json(), json!({ "num_joined": 1, "error": "10.0.0.9:4647 does not answer", "warning": "" }));
    let none = put(&router, "/v1/agent/join", "").await;
    assert_eq!((none.status.as_u16(), none.body.as_str()), (400, "missing address to join"));
    let client = super::router(None, Some(small_node()));
    let refused = put(&client, "/v1/agent/join?address=127.0.0.1:4647", "").await;
    assert_eq!((refused.status.as_u16(), refused.body.as_str()), (501, "this agent is not a server"));
}

#[tokio::test]
async fn scheduler_settings_without_effect_are_taken_with_a_warning() {
    let router = router(Some(small_cluster()), None);
    let path = "/v1/operator/scheduler/configuration";
    let shown = get(&router, path).await.json()["SchedulerConfig"].clone();
    assert_eq!(put(&router, path, &shown.to_string()).await.json()["Updated"], true);
    assert_eq!(put(&router, path, r#"{"SchedulerAlgorithm":"spread"}"#).await.json()["Updated"], true);
    let limit = json!({ "NodeLimitForFeasibilityChecks": 7 }).to_string();
    let taken = put(&router, path, &limit).await.json();
    assert_eq!(taken["Updated"], true);
    assert!(taken["Warnings"].as_str().unwrap().starts_with("NodeLimitForFeasibilityChecks: 7 is ignored"));
    // Before the first change, system jobs may preempt others; a change that leaves the types out turns all off.
    assert_eq!(shown["PreemptionConfig"]["SystemSchedulerEnabled"], true);
    let preemption = || async { get(&router, path).await.json()["SchedulerConfig"]["PreemptionConfig"].clone() };
    assert_eq!(preemption().await["SystemSchedulerEnabled"], false);
    let service = json!({ "SchedulerAlgorithm": "spread", "PreemptionConfig": { "ServiceSchedulerEnabled": true } });
    assert_eq!(put(&router, path, &service.to_string()).await.json()["Updated"], true);
    assert_eq!(preemption().await["ServiceSchedulerEnabled"], true);
    // With the indexes that `GET` shows around it.
    let whole = get(&router, path).await.body;
    assert_eq!(put(&router, path, &whole).await.json()["Updated"], true);
    assert_eq!(get(&router, path).await.json()["SchedulerConfig"]["SchedulerAlgorithm"], "spread");
}

#[tokio::test]
async fn summaries_are_reconciled_on_demand() {
    let router = router(Some(small_cluster()), None);
    assert_eq!(put(&router, "/v1/system/reconcile/summaries", "").await.status, 200);
    assert_eq!(get(&router, "/v1/system/reconcile/summaries").await.status, 405);
}

#[tokio::test]
async fn options_of_stops_and_evaluations_are_applied() {
    let control = small_cluster();
    let router = router(Some(control.clone()), None);
    let transition = |number| control.state().alloc(&alloc_id(number)).unwrap().transition;
    control.report(1, ClientStatus::Failed, None);
    put(&router, "/v1/job/web/evaluate", "").await;
    assert!(!transition(1).reschedule);
    put(&router, "/v1/job/web/evaluate", r#"{"JobID":"web","EvalOptions":{"ForceReschedule":true}}"#).await;
    assert!(transition(1).reschedule);
    put(&router, &format!("/v1/allocation/{}/stop?no_shutdown_delay=true&reschedule=true", uuid(2)), "").await;
    assert!(transition(2).no_shutdown_delay);
    control.place("web", 1000, &[3]);
    send(&router, Method::DELETE, "/v1/job/web?no_shutdown_delay=true", "").await;
    assert!(transition(3).no_shutdown_delay);
}

#[tokio::test]
async fn a_failed_allocation_that_is_stopped_to_be_rescheduled_is_replaced_at_once() {
    let control = small_cluster();
    control.report(1, ClientStatus::Failed, None);
    let router = router(Some(control.clone()), None);
    let stopped = put(&router, &format!("/v1/allocation/{}/stop?reschedule=true", uuid(1)), "").await;
    let eval = get(&router, &format!("/v1/evaluation/{}", stopped.json()["EvalID"].as_str().unwrap())).await;
    assert_eq!(eval.json()["TriggeredBy"], "alloc-stop");
    let alloc = control.state().alloc(&alloc_id(1)).unwrap().clone();
    assert!(alloc.transition.reschedule && !alloc.desired.is_stop());
}

#[tokio::test]
async fn metrics_name_what_runs_only_in_an_open_cluster_or_on_request() {
    use orch_http::AccessMode::{Open, Private};
    for (mode, is_asked, is_named) in [(Private, false, false), (Private, true, true), (Open, false, true)] {
        let servers = small_cluster();
        *servers.access_mode.lock() = mode;
        let mut agent = super::agent(Some(servers), None, None);
        let text = "# TYPE requests counter\nrequests{namespace=\"shop\"} 1\n# TYPE uptime gauge\nuptime 1\n";
        agent.metrics = Some(std::sync::Arc::new(|| text.to_owned()));
        agent.info.names_in_metrics = is_asked;
        let body = get(&orch_http::routers(agent).users, "/v1/metrics").await.body;
        assert!(body.contains("uptime") && body.contains("shop") == is_named, "{mode:?}: {body}");
    }
}

#[tokio::test]
async fn metrics_are_served_as_json_and_in_the_prometheus_format() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let router = router_with_metrics(Some(small_cluster()), None, Some(recorder.handle()));
    metrics::with_local_recorder(&recorder, || {
        metrics::gauge!("queue").set(3.0);
        metrics::counter!("hits", "kind" => "x").increment(2);
        metrics::histogram!("took_seconds").record(0.5);
        metrics::histogram!("took_seconds").record(1.5);
    });
    let text = get(&router, "/v1/metrics?format=prometheus").await;
    assert!(text.body.contains("\nqueue 3\n"), "{}", text.body);
    assert_eq!(text.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let shown = get(&router, "/v1/metrics").await.json();
    assert_eq!(shown["Gauges"], json!([{ "Name": "queue", "Value": 3.0, "Labels": {} }]));
    assert_eq!((&shown["Counters"][0]["Name"], &shown["Counters"][0]["Count"]), (&json!("hits"), &json!(2)));
    assert_eq!(shown["Counters"][0]["Labels"], json!({ "kind": "x" }));
    let sample = &shown["Samples"][0];
    assert_eq!((&sample["Name"], &sample["Count"], &sample["Mean"]), (&json!("took_seconds"), &json!(2), &json!(1.0)));
    assert!(shown["Timestamp"].as_str().unwrap().ends_with(" +0000 UTC"), "{shown}");
    assert_eq!(get(&router, "/v1/metrics?format=xml").await.status, 400);
    let mut agent = super::agent(Some(small_cluster()), None, Some(recorder.handle()));
    agent.info.serves_prometheus = false;
    let by_default = orch_http::router(agent);
    assert_eq!(get(&by_default, "/v1/metrics").await.json()["Gauges"], shown["Gauges"]);
    assert_eq!(get(&by_default, "/v1/metrics?format=prometheus").await.status, 415);
}

#[tokio::test]
async fn the_state_is_saved_as_a_file_and_restored_from_one() {
    let router = router(Some(small_cluster()), None);
    let saved = get(&router, "/v1/operator/snapshot?stale").await;
    assert_eq!((saved.status.as_u16(), saved.body.as_str()), (200, "a backup"));
    let headers = ["content-type", "content-length", "x-nomad-index", "digest"].map(|name| saved.headers[name].clone());
    assert_eq!(headers, ["application/gzip", "8", "42", "sha-256=BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc="]);
    assert_eq!(put(&router, "/v1/operator/snapshot", "a backup").await.status, 200);
    let refused = put(&router, "/v1/operator/snapshot", "something else").await;
    assert_eq!((refused.status.as_u16(), refused.body.as_str()), (400, "this is not a whole backup"));
}
