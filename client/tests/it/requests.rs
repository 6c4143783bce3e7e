//! Requests to the agent's handle, and HTTP through its session.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::routing::{get, put};
use futures::StreamExt;
use http::header;
use orch_model::Nanos;
use orch_model::allocation::{AllocUpdate, ClientStatus, DesiredStatus, EventKind};
use orch_node_api::local::{
    AllocControl as _, FileAccess as _, LogKind, LogRequest, Origin, Position, RestartTarget, ServerLink as _,
    UsageReports as _,
};
use orch_node_api::{Body, Kind};
use serde_json::json;
use tokio::sync::Notify;

use crate::node::{Machine, alloc, alloc_id, job};
use crate::server::Server;

#[tokio::test]
async fn a_log_is_followed_until_its_task_ends() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let mut talking = job("web", &[json!({"stdout_string": "hello\n", "run_for": "300ms"})]);
    talking.r#type = "batch".into();
    server.put(alloc(1, &talking)).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    let from = Position { origin: Origin::Start, offset: 0 };
    let request = LogRequest { task: "app".into(), kind: LogKind::Stdout, from, follow: true };
    let frames: Vec<_> = node.handle.logs(alloc_id(1), request).await.unwrap().collect().await;
    let text: Vec<u8> = frames.into_iter().flat_map(|frame| frame.unwrap().data.0).collect();
    assert_eq!(String::from_utf8(text).unwrap(), "hello\n");
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    node.stop().await;
}

#[tokio::test]
async fn tasks_can_be_signalled_restarted_and_measured() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(alloc(1, &job("web", &[json!({})]))).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    let handle = &node.handle;
    handle.signal(alloc_id(1), Some("app"), "SIGHUP").await.unwrap();
    let usage = handle.alloc_stats(alloc_id(1), None).await.unwrap();
    assert_eq!(usage.tasks.len(), 1);
    handle.restart(alloc_id(1), RestartTarget::Running).await.unwrap();
    server.wait("a restart", |state| state.last(alloc_id(1)).is_some_and(|update| update.tasks[0].restarts == 1)).await;
    let host = handle.host_stats().await.unwrap();
    assert!(host.memory.total > 0 && !host.cpu.is_empty());

    assert_eq!(handle.signal(alloc_id(1), Some("none"), "SIGHUP").await.unwrap_err().kind(), Kind::NotFound);
    assert_eq!(handle.signal(alloc_id(1), None, "SIGNONE").await.unwrap_err().kind(), Kind::Invalid);
    assert_eq!(handle.list(alloc_id(9), "/").await.unwrap_err().kind(), Kind::NotFound);
    assert_eq!(handle.gc_alloc(alloc_id(1)).await.unwrap_err().kind(), Kind::Conflict);
    node.stop().await;
}

#[tokio::test]
async fn a_task_that_ignores_its_kill_signal_can_be_signalled() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let mut stubborn = job("web", &[json!({"kill_after": "1h"})]);
    stubborn.task_groups[0].tasks[0].kill_timeout = Nanos::from_secs(30);
    server.put(alloc(1, &stubborn)).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    server.modify(alloc_id(1), |alloc| alloc.desired = DesiredStatus::Stop).await;
    let is_killing = |update: &AllocUpdate| {
        update.tasks[0].events.iter().any(|event| matches!(event.kind, EventKind::Killing { .. }))
    };
    server.wait("the kill signal", |state| state.last(alloc_id(1)).is_some_and(is_killing)).await;
    node.handle.signal(alloc_id(1), Some("app"), "SIGKILL").await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn a_restart_ends_the_delay_of_a_failed_task() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let mut failing = job("web", &[json!({"run_for": "1ms", "exit_code": 1})]);
    let policy = failing.task_groups[0].restart_policy.as_mut().unwrap();
    (policy.delay, policy.interval) = (Some(Nanos::from_secs(3600)), Some(Nanos::from_secs(7200)));
    server.put(alloc(1, &failing)).await;
    server.wait("the delay", |state| state.last(alloc_id(1)).is_some_and(|update| update.tasks[0].restarts == 1)).await;
    node.handle.restart(alloc_id(1), RestartTarget::Task("app".into())).await.unwrap();
    // The second run has used up the attempts.
    server.wait_status(alloc_id(1), ClientStatus::Failed).await;
    node.stop().await;
}

#[tokio::test]
async fn a_terminal_allocation_can_be_garbage_collected() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let mut quick = job("quick", &[json!({"run_for": "1ms"})]);
    quick.r#type = "batch".into();
    server.put(alloc(1, &quick)).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    machine.wait("the end of the runner", async || node.handle.gc_alloc(alloc_id(1)).await.is_ok()).await;
    machine.wait("no directory", async || !machine.alloc_dir(alloc_id(1)).exists()).await;
    assert!(!node.handle.has_alloc(alloc_id(1)));
    node.stop().await;
    // It is not started again.
    let node = machine.start(&server).await;
    server.wait("a second session", |state| state.hellos.len() == 2).await;
    assert!(machine.tasks().await.is_empty());
    node.stop().await;
}

#[tokio::test]
async fn http_requests_pass_through_the_session_in_both_directions() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let long = "long ".repeat(100_000);
    let closing = ([(header::CONNECTION, "close")], long.clone());
    let router = Router::new()
        .route("/v1/agent/health", get(|| async { "well" }))
        .route("/v1/client/stats", get(async move || closing));
    node.handle.set_router(router);
    assert!(node.handle.wait_connected().await);
    let request = http::Request::get("/v1/status/leader").header("host", "x").body(Body::empty()).unwrap();
    let answer = node.handle.tunnel(request).await.unwrap();
    let body = axum::body::to_bytes(answer.into_body(), 1024).await.unwrap();
    assert_eq!(body, "the leader");
    assert_eq!(server.get_from_client("/v1/agent/health").await, "well");
    assert!(
        server.get_from_client("/v1/client/stats").await == long,
        "the response is complete although it closes its connection"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_read_is_repeated_on_the_next_session() {
    let requests = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&requests);
    let jobs = get(async move || {
        if count.fetch_add(1, Ordering::Relaxed) == 0 {
            std::future::pending::<()>().await;
        }
        "the jobs"
    });
    let server = Server::with(Router::new().route("/v1/jobs", jobs)).await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    assert!(node.handle.wait_connected().await);
    let request = http::Request::get("/v1/jobs?index=7").header("host", "x").body(Body::empty()).unwrap();
    let lose = async {
        machine.wait("the query", async || requests.load(Ordering::Relaxed) == 1).await;
        server.disconnect().await;
    };
    let (answer, ()) = tokio::join!(node.handle.tunnel(request), lose);
    assert_eq!(axum::body::to_bytes(answer.unwrap().into_body(), 1024).await.unwrap(), "the jobs");
    node.stop().await;
}

#[tokio::test]
async fn a_write_gets_its_response_although_the_session_ended() {
    let taken = Arc::new(Notify::new());
    let go = Arc::new(Notify::new());
    let tell = Arc::clone(&taken);
    let wait = Arc::clone(&go);
    let restore = put(async move || {
        tell.notify_one();
        wait.notified().await;
        "restored"
    });
    let server = Server::with(Router::new().route("/v1/operator/snapshot", restore)).await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    // The request waits for the client's first session.
    let request = http::Request::put("/v1/operator/snapshot").header("host", "x").body(Body::empty()).unwrap();
    let lose = async {
        taken.notified().await;
        server.disconnect().await;
        server.wait("the next session", |state| state.hellos.len() == 2).await;
        go.notify_one();
    };
    let (answer, ()) = tokio::join!(node.handle.tunnel(request), lose);
    assert_eq!(axum::body::to_bytes(answer.unwrap().into_body(), 1024).await.unwrap(), "restored");
    node.stop().await;
}
