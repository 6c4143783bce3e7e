//! Allocations that have ended, on a node without servers.

use std::sync::Arc;
use std::time::Duration;

use orch_client::Config;
use orch_driver::Driver;
use orch_model::allocation::ClientStatus;
use orch_model::job::ReschedulePolicy;
use orch_model::{Job, Nanos};
use orch_node_api::local::NodeIdentity as _;
use serde_json::json;

use crate::node::{Machine, Node, alloc, alloc_id, job};
use crate::recovery::pretend_reboot;
use crate::server::Server;

/// A job whose task ends at once, without restarts.
fn ending(id: &str, kind: &str, exit_code: i32) -> Job {
    let mut job = job(id, &[json!({"run_for": "1ms", "exit_code": exit_code})]);
    job.r#type = kind.into();
    job.task_groups[0].restart_policy.as_mut().unwrap().attempts = Some(0);
    job
}

fn with_attempts(mut job: Job, attempts: i64) -> Job {
    job.task_groups[0].reschedule_policy = Some(ReschedulePolicy {
        attempts: Some(attempts),
        interval: Some(Nanos::from_secs(3600)),
        delay: Some(Nanos::from_millis(1)),
        delay_function: "constant".into(),
        unlimited: Some(false),
        ..ReschedulePolicy::default()
    });
    job
}

/// A machine whose agent has stopped after an allocation of each job has ended.
async fn after_their_end(jobs: &[Job]) -> (Server, Machine) {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    for (number, job) in (1..).zip(jobs) {
        server.put(alloc(number, job)).await;
        server.wait("its end", |state| state.status(alloc_id(number)).is_some_and(ClientStatus::is_terminal)).await;
    }
    node.stop().await;
    (server, machine)
}

fn offline(machine: &Machine) -> Config {
    Config { contact_timeout: Duration::ZERO, ..machine.config(&[]) }
}

/// The status and the restarts of each allocation.
fn runs(node: &Node) -> Vec<(ClientStatus, u32)> {
    let (_, allocs) = node.handle.own_view();
    allocs.iter().map(|alloc| (alloc.client_status, alloc.tasks.first().map_or(0, |task| task.restarts))).collect()
}

#[tokio::test]
async fn without_a_server_failed_services_run_again_as_often_as_their_policy_allows() {
    let jobs = [("never", "service", 0), ("work", "batch", 2), ("twice", "service", 2)];
    let (_, machine) =
        after_their_end(&jobs.map(|(id, kind, attempts)| with_attempts(ending(id, kind, 1), attempts))).await;
    let node = machine.start_with(offline(&machine)).await;
    let expected = [0, 0, 2].map(|restarts| (ClientStatus::Failed, restarts));
    machine.wait("two retries", async || runs(&node) == expected).await;
    node.stop().await;
}

#[tokio::test]
async fn after_a_reboot_a_failed_system_job_starts_without_its_delay_and_completed_work_is_shown_as_such() {
    let (_, machine) = after_their_end(&[ending("till", "system", 1), ending("work", "batch", 0)]).await;
    pretend_reboot(&machine);
    let node = machine.start_with(machine.config(&[])).await;
    let expected = [(ClientStatus::Failed, 1), (ClientStatus::Complete, 0)];
    machine.wait("one retry", async || runs(&node) == expected).await;
    node.stop().await;
}

#[tokio::test]
async fn a_retry_ends_if_the_servers_know_of_the_failure() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let mut web = with_attempts(job("web", &[json!({})]), 1);
    web.task_groups[0].restart_policy.as_mut().unwrap().attempts = Some(0);
    server.put(alloc(1, &web)).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    node.stop().await;
    machine.driver.destroy(&machine.tasks().await[0].id).await.unwrap();
    let node = machine.start_with(offline(&machine)).await;
    machine.wait("the retry", async || runs(&node) == [(ClientStatus::Running, 1)]).await;
    node.stop().await;

    // A report changes the status, but not the index by which the node finds changes.
    Arc::make_mut(server.state().allocs.get_mut(&alloc_id(1)).unwrap()).client_status = ClientStatus::Failed;
    let node = machine.start(&server).await;
    machine.wait("an empty driver", async || machine.tasks().await.is_empty()).await;
    node.stop().await;
}
