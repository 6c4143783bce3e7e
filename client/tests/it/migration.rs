//! Sticky and migrating ephemeral disks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::response::IntoResponse;
use futures::TryStreamExt;
use orch_model::Allocation;
use orch_model::allocation::{ClientStatus, DesiredStatus};
use orch_model::job::{EphemeralDisk, Job};
use orch_node_api::Kind;
use orch_node_api::local::AllocControl as _;
use serde_json::json;

use crate::node::{Machine, alloc, alloc_id, job};
use crate::server::Server;

fn keeping(sticky: bool, migrate: bool) -> Job {
    let mut job = job("db", &[json!({})]);
    job.task_groups[0].ephemeral_disk = Some(EphemeralDisk { sticky, migrate, ..EphemeralDisk::default() });
    job
}

fn replacement(job: &Job) -> Allocation {
    Allocation { previous: Some(alloc_id(1)), ..alloc(2, job) }
}

async fn run_and_write(server: &Server, machine: &Machine, job: &Job) {
    server.put(alloc(1, job)).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    let dir = machine.alloc_dir(alloc_id(1));
    std::fs::write(dir.join("alloc/data/rows"), "shared").unwrap();
    std::fs::write(dir.join("app/local/rows"), "own").unwrap();
    std::fs::write(dir.join("app/secrets/key"), "secret").unwrap();
}

async fn stop(server: &Server) {
    server.modify(alloc_id(1), |alloc| alloc.desired = DesiredStatus::Stop).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
}

/// Files of the replacement: the shared one, that of its task, and whether the secret was copied.
fn found(machine: &Machine) -> (String, String, bool) {
    let dir = machine.alloc_dir(alloc_id(2));
    let read = |path: &str| std::fs::read_to_string(dir.join(path)).unwrap_or_default();
    (read("alloc/data/rows"), read("app/local/rows"), dir.join("app/secrets/key").exists())
}

#[tokio::test]
async fn only_a_sticky_disk_moves_to_the_replacement_on_the_same_node() {
    for (sticky, shared, own) in [(true, "shared", "own"), (false, "", "")] {
        let server = Server::start().await;
        let machine = Machine::new();
        let node = machine.start(&server).await;
        let job = keeping(sticky, false);
        run_and_write(&server, &machine, &job).await;
        stop(&server).await;
        server.put(replacement(&job)).await;
        server.wait_status(alloc_id(2), ClientStatus::Running).await;
        assert_eq!(found(&machine), (shared.to_owned(), own.to_owned(), false));
        node.stop().await;
    }
}

#[tokio::test]
async fn a_migrating_disk_is_downloaded_once_the_previous_allocation_has_ended() {
    let far_server = Server::start().await;
    let far = Machine::new();
    let far_node = far.start(&far_server).await;
    let job = keeping(true, true);
    run_and_write(&far_server, &far, &job).await;
    let early = far_node.handle.snapshot(alloc_id(1)).await.err().unwrap();
    assert_eq!(early.kind(), Kind::Conflict);
    stop(&far_server).await;
    far.wait("a node at rest", async || far_node.handle.snapshot(alloc_id(1)).await.is_ok()).await;
    let archive: Vec<u8> = far_node
        .handle
        .snapshot(alloc_id(1))
        .await
        .unwrap()
        .try_fold(Vec::new(), async |mut all, piece| {
            all.extend_from_slice(&piece);
            Ok(all)
        })
        .await
        .unwrap();
    far_node.stop().await;

    // At first, the server responds that the previous allocation has not ended, and then that its node is away.
    let requests = Arc::new(AtomicU32::new(0));
    let answer = move |uri: axum::http::Uri| {
        let archive = archive.clone();
        let requests = Arc::clone(&requests);
        async move {
            assert_eq!(uri.path(), format!("/v1/client/allocation/{}/snapshot", alloc_id(1)));
            match requests.fetch_add(1, Ordering::Relaxed) {
                0 => (axum::http::StatusCode::CONFLICT, "it still runs").into_response(),
                1 => (axum::http::StatusCode::SERVICE_UNAVAILABLE, "No path to node").into_response(),
                _ => archive.into_response(),
            }
        }
    };
    let server = Server::with(Router::new().fallback(answer)).await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(replacement(&job)).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    assert_eq!(found(&machine), ("shared".to_owned(), "own".to_owned(), false));
    let update = server.state().last(alloc_id(2)).unwrap().clone();
    let has_event = update.tasks[0].events.iter().any(|event| event.kind.message().starts_with("Migrated the data"));
    assert!(has_event, "{update:#?}");
    assert!(update.tasks[0].events.iter().any(|event| event.kind.message().contains("No path")), "{update:#?}");
    node.stop().await;
}

#[tokio::test]
async fn an_allocation_starts_without_missing_data_and_has_an_event() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(replacement(&keeping(false, true))).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    let update = server.state().last(alloc_id(2)).unwrap().clone();
    let has_event = update.tasks[0].events.iter().any(|event| event.kind.message().contains("was not migrated: 404"));
    assert!(has_event, "{update:#?}");
    node.stop().await;
}
