//! Restarts of the agent, and reboots of its machine.

use std::sync::Arc;
use std::time::Duration;

use orch_client::config::ShutdownDrain;
use orch_driver::{Driver, TaskId, TaskSpec};
use orch_model::allocation::{AllocPort, AllocUpdate, ClientStatus, DesiredStatus};
use orch_model::job::{DisconnectStrategy, NetworkResource, Port};
use orch_model::node::DrainDeadline;
use orch_model::{Allocation, Job, Nanos, document};
use orch_node_api::local::AllocControl as _;
use orch_wal::{Journal, JournalOptions, RealDisk};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::node::{Machine, alloc, alloc_id, job};
use crate::server::Server;

async fn running(server: &Server, machine: &Machine) -> crate::node::Node {
    let node = machine.start(server).await;
    server.put(alloc(1, &job("web", &[json!({})]))).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    node
}

#[tokio::test]
async fn a_restarted_agent_recovers_its_tasks() {
    let server = Server::start().await;
    let machine = Machine::new();
    running(&server, &machine).await.stop().await;
    server.wait("the agent's end", |state| state.restarting == 1).await;
    let before = server.state().last(alloc_id(1)).unwrap().clone();
    assert_eq!(machine.tasks().await.len(), 1, "tasks outlive the agent");

    let reported = server.state().updates.len();
    let node = machine.start(&server).await;
    server.wait("an update of the allocation", |state| state.updates.len() > reported).await;
    let after = server.state().last(alloc_id(1)).unwrap().clone();
    assert_eq!(after, before);
    let hellos: Vec<u64> = server.state().hellos.iter().map(|hello| hello.boot).collect();
    assert_eq!(hellos, [1, 2]);
    server.modify(alloc_id(1), |alloc| alloc.desired = DesiredStatus::Stop).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    node.stop().await;
}

#[tokio::test]
async fn a_reconnected_agent_reports_unknown_allocations_again() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = running(&server, &machine).await;
    let reported = server.state().updates.len();
    server.disconnect().await;
    server.wait("an update of the allocation", |state| state.updates.len() > reported).await;
    assert_eq!(server.state().status(alloc_id(1)), Some(ClientStatus::Running));
    assert_eq!(server.state().hellos.len(), 2);
    node.stop().await;
}

#[tokio::test]
async fn a_killed_agent_recovers_its_tasks() {
    let server = Server::start().await;
    let machine = Machine::new();
    running(&server, &machine).await.kill().await;
    let reported = server.state().updates.len();
    let node = machine.start(&server).await;
    server.wait("an update of the allocation", |state| state.updates.len() > reported).await;
    assert_eq!(server.state().last(alloc_id(1)).unwrap().tasks[0].restarts, 0);
    assert_eq!(machine.tasks().await.len(), 1);
    node.stop().await;
}

#[tokio::test]
async fn an_allocation_that_was_given_up_is_stopped_and_not_reported_as_running() {
    let server = Server::start().await;
    let machine = Machine::new();
    running(&server, &machine).await.kill().await;
    server
        .modify(alloc_id(1), |alloc| {
            alloc.desired = DesiredStatus::Stop;
            alloc.client_status = ClientStatus::Lost;
        })
        .await;
    let reported = server.state().updates.len();
    let node = machine.start(&server).await;
    server
        .wait("an end", |state| {
            state.updates.len() > reported && state.status(alloc_id(1)) == Some(ClientStatus::Complete)
        })
        .await;
    let statuses: Vec<_> = server.state().updates[reported..].iter().map(|update| update.client_status).collect();
    assert!(statuses.iter().all(|status| *status == ClientStatus::Complete), "{statuses:?}");
    machine.wait("an empty driver", async || machine.tasks().await.is_empty()).await;
    node.stop().await;
}

#[tokio::test]
async fn a_replacement_that_overtakes_the_stop_of_a_lost_allocation_waits_for_its_port() {
    let server = Server::start().await;
    let machine = Machine::new();
    // Below the ports that the kernel gives to other tests.
    let value = 19_871;
    let mut job = job("web", &[serde_json::json!({})]);
    let port = Port { label: "http".into(), value: value.into(), ..Port::default() };
    job.task_groups[0].networks = vec![NetworkResource { reserved_ports: vec![port], ..NetworkResource::default() }];
    job.task_groups[0].shutdown_delay = Some(Nanos::from_secs(1));
    let [lost, replacement] = [1, 2].map(|number| {
        let mut alloc = alloc(number, &job);
        alloc.ports.push(AllocPort { ask: 0, value, address: [127, 0, 0, 1].into(), ignore_collision: false });
        alloc
    });
    let node = machine.start(&server).await;
    server.put(lost).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    node.kill().await;
    server.modify(alloc_id(1), |alloc| alloc.desired = DesiredStatus::Stop).await;
    server.state().overtaking = Some(replacement);
    let node = machine.start(&server).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    let [ended, next] = [1, 2].map(|number| server.state().last(alloc_id(number)).unwrap().clone());
    assert!(ended.tasks[0].finished_at <= next.tasks[0].started_at);
    node.stop().await;
}

#[tokio::test]
async fn a_running_replacement_is_recovered_while_the_previous_allocation_is_stopping() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let job = job("web", &[json!({"kill_after": "1m"})]);
    let successor = Allocation { previous: Some(alloc_id(1)), ..alloc(2, &job) };
    for alloc in [alloc(1, &job), successor] {
        let id = alloc.id;
        server.put(alloc).await;
        server.wait_status(id, ClientStatus::Running).await;
    }
    server.modify(alloc_id(1), |alloc| alloc.desired = DesiredStatus::Stop).await;
    let ends = |update: &AllocUpdate| update.tasks[0].events.iter().any(|event| event.kind.type_name() == "Killing");
    server.wait("stopping", |state| state.last(alloc_id(1)).is_some_and(ends)).await;
    node.kill().await;

    let reported = server.state().updates.len();
    let before = server.state().last(alloc_id(2)).unwrap().clone();
    let node = machine.start(&server).await;
    let runs = |update: &AllocUpdate| update.id == alloc_id(2) && update.client_status == ClientStatus::Running;
    server.wait("an update of the replacement", |state| state.updates[reported..].iter().any(runs)).await;
    assert_eq!(server.state().last(alloc_id(2)), Some(&before));
    node.stop().await;
}

#[tokio::test]
async fn damaged_local_state_neither_prevents_a_start_nor_duplicates_tasks() {
    for offset in [0, 40, 300, 2000] {
        let server = Server::start().await;
        let machine = Machine::new();
        running(&server, &machine).await.kill().await;
        let path = machine.state_dir().join("state");
        let mut bytes = std::fs::read(&path).unwrap();
        for byte in bytes.iter_mut().skip(offset).take(24) {
            *byte ^= 0x5a;
        }
        std::fs::write(&path, bytes).unwrap();
        let reported = server.state().updates.len();
        let node = machine.start(&server).await;
        server.wait("an update of the allocation", |state| state.updates.len() > reported).await;
        server.wait_status(alloc_id(1), ClientStatus::Running).await;
        let tasks = machine.tasks().await;
        assert_eq!(tasks.len(), 1, "damage at {offset}: {tasks:?}");
        node.stop().await;
    }
}

#[tokio::test]
async fn a_lost_task_is_restarted() {
    let server = Server::start().await;
    let machine = Machine::new();
    running(&server, &machine).await.kill().await;
    let handle = machine.tasks().await.remove(0);
    machine.driver.destroy(&handle.id).await.unwrap();
    let node = machine.start(&server).await;
    server.wait("a restart", |state| state.last(alloc_id(1)).is_some_and(|update| update.tasks[0].restarts == 1)).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    let update = server.state().last(alloc_id(1)).unwrap().clone();
    assert!(update.tasks[0].events.iter().any(|event| event.kind.type_name() == "Failed Restoring Task"));
    node.stop().await;
}

/// Starts a task of an unknown allocation.
async fn orphan(machine: &Machine) {
    let id = TaskId { alloc_id: alloc_id(77), task: "app".into(), run: 0 };
    let spec = TaskSpec { id, job_id: "gone".into(), group: "web".into(), ..TaskSpec::default() };
    machine.driver.start(spec).await.unwrap();
    std::fs::create_dir_all(machine.alloc_dir(alloc_id(77)).join("app/local")).unwrap();
}

#[tokio::test]
async fn leftovers_of_unknown_allocations_are_removed_only_after_an_inventory() {
    let server = Server::start().await;
    let machine = Machine::new();
    running(&server, &machine).await.stop().await;
    orphan(&machine).await;
    // Without a server, the known allocation continues, and nothing is removed.
    let offline = machine.start_with(machine.config(&[])).await;
    machine.wait("the allocation", async || offline.handle.has_alloc(alloc_id(1))).await;
    offline.stop().await;
    assert_eq!(machine.tasks().await.len(), 2);
    assert!(machine.alloc_dir(alloc_id(77)).exists());

    let node = machine.start(&server).await;
    machine.wait("one task", async || machine.tasks().await.len() == 1).await;
    machine.wait("one directory", async || !machine.alloc_dir(alloc_id(77)).exists()).await;
    assert!(machine.alloc_dir(alloc_id(1)).exists());
    node.stop().await;
}

/// The agent's record with the boot ID of its machine.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Meta {
    format: u32,
    cluster_id: String,
    seen_index: u64,
    boots: u64,
    boot_id: String,
}

pub(crate) fn pretend_reboot(machine: &Machine) {
    let disk = Arc::new(RealDisk::open(machine.state_dir()).unwrap());
    let (journal, _) = Journal::open(disk, JournalOptions::new("state")).unwrap();
    let meta: Meta = document::decode(&journal.get(b"meta").unwrap().unwrap()).unwrap();
    let meta = Meta { boot_id: "an earlier one".into(), ..meta };
    journal.put(b"meta", &document::encode(&meta).unwrap()).unwrap();
}

#[tokio::test]
async fn after_a_reboot_services_start_without_a_server_after_a_delay() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = running(&server, &machine).await;
    let mut batch = job("batch", &[json!({})]);
    batch.r#type = "batch".into();
    server.put(alloc(2, &batch)).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    node.stop().await;
    for handle in machine.tasks().await {
        machine.driver.destroy(&handle.id).await.unwrap();
    }
    pretend_reboot(&machine);
    let mut config = machine.config(&[]);
    config.offline_restart_delay = Duration::from_millis(20);
    let offline = machine.start_with(config).await;
    machine.wait("the service", async || !machine.tasks().await.is_empty()).await;
    let ids: Vec<_> = machine.tasks().await.into_iter().map(|handle| handle.id.alloc_id).collect();
    assert_eq!(ids, [alloc_id(1)], "batch jobs wait for a server");
    offline.stop().await;
}

#[tokio::test]
async fn all_tasks_can_be_stopped() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = running(&server, &machine).await;
    assert!(node.handle.stop_all_tasks(Duration::from_secs(10)).await);
    assert!(machine.tasks().await.is_empty());
    node.stop().await;
}

/// A job that must not run without contact to the servers.
fn online_only() -> Job {
    let mut job = job("single", &[json!({})]);
    job.task_groups[0].disconnect =
        Some(DisconnectStrategy { stop_on_client_after: Some(Nanos::ZERO), ..DisconnectStrategy::default() });
    job
}

#[tokio::test]
async fn an_agent_without_servers_stops_allocations_that_must_not_run_offline() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = running(&server, &machine).await;
    server.put(alloc(2, &online_only())).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    node.stop().await;
    assert_eq!(machine.tasks().await.len(), 2);

    let mut config = machine.config(&[]);
    config.contact_timeout = Duration::from_millis(20);
    let offline = machine.start_with(config).await;
    machine.wait("one task", async || machine.tasks().await.len() == 1).await;
    offline.stop().await;
    let node = machine.start(&server).await;
    server.wait_status(alloc_id(2), ClientStatus::Lost).await;
    assert_eq!(server.state().status(alloc_id(1)), Some(ClientStatus::Running));
    node.stop().await;
}

#[tokio::test]
async fn a_leaving_agent_stops_allocations_that_must_not_run_without_it() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = running(&server, &machine).await;
    server.put(alloc(2, &online_only())).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    node.handle.leave().await;
    node.stop().await;
    let left: Vec<_> = machine.tasks().await.into_iter().map(|handle| handle.id.alloc_id).collect();
    assert_eq!(left, [alloc_id(1)]);
}

#[tokio::test]
async fn a_leaving_agent_waits_until_its_node_is_drained() {
    let server = Server::start().await;
    let machine = Machine::new();
    let mut config = machine.config(&[server.address.to_string()]);
    let deadline = DrainDeadline::After(Nanos::from_secs(3600));
    config.drain_on_shutdown = Some(ShutdownDrain { deadline, ignore_system_jobs: true });
    let node = machine.start_with(config).await;
    let mut system = job("system", &[json!({})]);
    system.r#type = "system".into();
    for alloc in [alloc(1, &job("web", &[json!({})])), alloc(2, &system)] {
        let id = alloc.id;
        server.put(alloc).await;
        server.wait_status(id, ClientStatus::Running).await;
    }
    node.handle.leave().await;
    assert_eq!(server.state().status(alloc_id(1)), Some(ClientStatus::Complete));
    assert_eq!(server.state().status(alloc_id(2)), Some(ClientStatus::Running));
    node.stop().await;
}
