//! Allocations that follow others of their instance, whatever links the servers give them.

use futures::TryStreamExt;
use orch_model::allocation::{ClientStatus, DesiredStatus, StopReason};
use orch_model::job::{EphemeralDisk, Job};
use orch_model::{Allocation, Nanos, StateIndex};
use orch_node_api::local::{AllocControl as _, NodeTrashQuery, NodeVolumes as _};
use serde_json::json;

use crate::node::{Machine, Node, alloc, alloc_id, job};
use crate::server::Server;

/// A job with a sticky disk whose task takes a second to stop.
fn slow_job() -> Job {
    let mut job = job("db", &[json!({})]);
    job.task_groups[0].shutdown_delay = Some(Nanos::from_secs(1));
    job.task_groups[0].ephemeral_disk = Some(EphemeralDisk { sticky: true, ..EphemeralDisk::default() });
    job
}

fn instance(number: u32, previous: Option<u128>) -> Allocation {
    Allocation {
        index: 0,
        previous: previous.map(alloc_id),
        create_index: StateIndex(number.into()),
        ..alloc(number.into(), &slow_job())
    }
}

fn stopped(alloc: Allocation) -> Allocation {
    Allocation { desired: DesiredStatus::Stop, stop_reason: Some(StopReason::Updated), ..alloc }
}

/// Allocation 1 runs, and has written to its disk.
async fn writing() -> (Server, Machine, Node) {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(instance(1, None)).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    std::fs::write(machine.alloc_dir(alloc_id(1)).join("alloc/data/rows"), "rows").unwrap();
    (server, machine, node)
}

fn rows(machine: &Machine, number: u128) -> String {
    std::fs::read_to_string(machine.alloc_dir(alloc_id(number)).join("alloc/data/rows")).unwrap_or_default()
}

async fn assert_runs_after(server: &Server, later: u128, earlier: u128) {
    server.wait_status(alloc_id(later), ClientStatus::Running).await;
    server.wait_status(alloc_id(earlier), ClientStatus::Complete).await;
    let [ended, next] = [earlier, later].map(|number| server.state().last(alloc_id(number)).unwrap().clone());
    assert!(ended.tasks[0].finished_at <= next.tasks[0].started_at, "{ended:#?} {next:#?}");
}

#[tokio::test]
async fn after_two_updates_the_newest_allocation_waits_for_the_oldest_and_takes_its_disk() {
    let (server, machine, node) = writing().await;
    server.put_all(vec![stopped(instance(1, None)), instance(2, Some(1))]).await;
    server.put_all(vec![stopped(instance(2, Some(1))), instance(3, Some(2))]).await;
    assert_runs_after(&server, 3, 1).await;
    assert_eq!(rows(&machine, 3), "rows");
    node.stop().await;
}

#[tokio::test]
async fn a_new_job_of_the_same_name_waits_for_the_purged_one_and_gets_none_of_its_data() {
    let (server, machine, node) = writing().await;
    let job = Job { create_index: StateIndex(50), job_modify_index: StateIndex(50), ..slow_job() };
    server.put_all(vec![stopped(instance(1, None)), Allocation { index: 0, ..alloc(2, &job) }]).await;
    assert_runs_after(&server, 2, 1).await;
    assert_eq!(rows(&machine, 2), "");
    node.stop().await;
}

#[tokio::test]
async fn the_disk_of_an_allocation_that_a_restore_has_removed_goes_to_the_next_one() {
    let (server, machine, node) = writing().await;
    server.put_all(vec![stopped(instance(1, None)), instance(2, Some(1))]).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    node.stop().await;
    server.remove(alloc_id(2)).await;
    let node = machine.start(&server).await;
    machine.wait("the end of the removed allocation", async || machine.tasks().await.is_empty()).await;
    // The node knows of the removal also without the servers.
    node.stop().await;
    let node = machine.start(&server).await;
    server.put(instance(3, Some(1))).await;
    server.wait_status(alloc_id(3), ClientStatus::Running).await;
    assert_eq!(rows(&machine, 3), "rows");
    node.stop().await;
}

#[tokio::test]
async fn a_job_that_was_collected_is_told_that_its_disk_is_in_the_trash() {
    let (server, machine, node) = writing().await;
    server.remove(alloc_id(1)).await;
    let query = || NodeTrashQuery { namespaces: vec!["default".into()], volume: String::new() };
    machine.wait("the trash", async || !node.handle.list_trash(query()).await.unwrap().entries.is_empty()).await;
    server.put(instance(2, None)).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    let update = server.state().last(alloc_id(2)).unwrap().clone();
    assert!(update.tasks[0].events.iter().any(|event| event.kind.message().contains("trash list")), "{update:#?}");
    node.stop().await;
}

#[tokio::test]
async fn an_allocation_whose_data_stays_on_another_node_says_so() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(instance(2, Some(1))).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    let update = server.state().last(alloc_id(2)).unwrap().clone();
    assert!(update.tasks[0].events.iter().any(|event| event.kind.message().contains("an empty disk")), "{update:#?}");
    node.stop().await;
}

#[tokio::test]
async fn another_node_gets_the_disk_also_through_an_allocation_that_never_began() {
    let (server, machine, node) = writing().await;
    server.put_all(vec![stopped(instance(1, None)), instance(2, Some(1))]).await;
    server.put(stopped(instance(2, Some(1)))).await;
    server.wait_status(alloc_id(2), ClientStatus::Complete).await;
    machine.wait("the end of both", async || node.handle.snapshot(alloc_id(2)).await.is_ok()).await;
    let chunks: Vec<_> = node.handle.snapshot(alloc_id(2)).await.unwrap().try_collect().await.unwrap();
    assert!(String::from_utf8_lossy(&chunks.concat()).contains("alloc/data/rows"));
    node.stop().await;
}

#[tokio::test]
async fn an_allocation_that_a_second_restore_brings_back_reports_its_end() {
    let (server, machine, node) = writing().await;
    node.stop().await;
    server.remove(alloc_id(1)).await;
    let node = machine.start(&server).await;
    machine.wait("the end of the removed allocation", async || machine.tasks().await.is_empty()).await;
    server.put(Allocation { client_status: ClientStatus::Unknown, ..instance(1, None) }).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    server.put(instance(2, Some(1))).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    assert_eq!(rows(&machine, 2), "rows");
    node.stop().await;
}

#[tokio::test]
async fn a_restored_allocation_of_which_nothing_is_left_is_lost_and_does_not_run_again() {
    let (server, machine, node) = writing().await;
    let tasks = server.state().last(alloc_id(1)).unwrap().tasks.clone();
    server.put(Allocation { index: 1, client_status: ClientStatus::Unknown, tasks, ..instance(2, None) }).await;
    server.wait_status(alloc_id(2), ClientStatus::Lost).await;
    assert_eq!(machine.tasks().await.len(), 1);
    node.stop().await;
}

#[tokio::test]
async fn stopped_batch_work_and_a_failed_service_whose_end_a_restore_has_forgotten_are_lost() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let work = alloc(1, &Job { r#type: "batch".into(), ..job("import", &[json!({})]) });
    let service = alloc(2, &job("web", &[json!({"start_error": "broken"})]));
    server.put_all(vec![work.clone(), service.clone()]).await;
    server.wait_status(work.id, ClientStatus::Running).await;
    server.modify(work.id, |alloc| alloc.desired = DesiredStatus::Stop).await;
    server.wait_status(work.id, ClientStatus::Complete).await;
    server.wait_status(service.id, ClientStatus::Failed).await;
    // A later update shows that the node has the acknowledgement of these.
    server.put(instance(3, None)).await;
    server.wait_status(alloc_id(3), ClientStatus::Running).await;
    server.disconnect().await;
    for id in [work.id, service.id] {
        server.wait_status(id, ClientStatus::Lost).await;
    }
    node.stop().await;
}
