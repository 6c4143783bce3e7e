//! Starting, running and stopping allocations.

use std::time::Duration;

use orch_model::allocation::{ClientStatus, DesiredStatus, TaskRunState};
use orch_model::job::Service;
use orch_model::{Allocation, Job, StateIndex};
use serde_json::json;

use crate::node::{Machine, Node, alloc, alloc_id, job};
use crate::server::Server;

fn event_types(server: &Server, number: u128, task: usize) -> Vec<&'static str> {
    let state = server.state();
    let update = state.last(alloc_id(number)).unwrap();
    update.tasks[task].events.iter().map(|event| event.kind.type_name()).collect()
}

#[tokio::test]
async fn an_allocation_runs_and_stops_with_status_updates() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(alloc(1, &job("web", &[json!({})]))).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    assert_eq!(event_types(&server, 1, 0), ["Received", "Task Setup", "Started"]);
    assert_eq!(machine.tasks().await.len(), 1);
    assert!(machine.alloc_dir(alloc_id(1)).join("app/secrets").is_dir());
    let has_driver = server.state().description.has_driver("mock_driver");
    assert!(has_driver, "{:?}", server.state().description.drivers);

    server.modify(alloc_id(1), |alloc| alloc.desired = DesiredStatus::Stop).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    let expected = ["Received", "Task Setup", "Started", "Killing", "Terminated", "Killed"];
    assert_eq!(event_types(&server, 1, 0), expected);
    machine.wait("an empty driver", async || machine.tasks().await.is_empty()).await;
    node.stop().await;
}

/// With several threads, runners work while the agent is still applying the frame.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn allocations_that_stop_never_ask_to_have_their_services_listed_again() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let mut web = job("web", &[json!({})]);
    web.task_groups[0].services = vec![Service { name: "web".into(), ..Service::default() }];
    let all = |desired| (1..=200).map(|number| Allocation { desired, ..alloc(number, &web) }).collect();
    for (desired, status) in
        [(DesiredStatus::Run, ClientStatus::Running), (DesiredStatus::Stop, ClientStatus::Complete)]
    {
        server.put_all(all(desired)).await;
        for number in 1..=200 {
            server.wait_status(alloc_id(number), status).await;
        }
    }
    let reports: Vec<_> = server.state().updates.iter().filter_map(|update| update.services.clone()).collect();
    assert!(reports.len() >= 200, "{}", reports.len());
    assert_eq!(reports.iter().filter(|report| report.stands_in).count(), 0);
    node.stop().await;
}

#[tokio::test]
async fn a_removed_allocation_leaves_nothing_behind() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(alloc(1, &job("web", &[json!({})]))).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    server.remove(alloc_id(1)).await;
    machine
        .wait("an empty node", async || machine.tasks().await.is_empty() && !machine.alloc_dir(alloc_id(1)).exists())
        .await;
    node.stop().await;
    let node = machine.start(&server).await;
    server.wait("a second session", |state| state.hellos.len() == 2).await;
    assert!(machine.tasks().await.is_empty());
    node.stop().await;
}

#[tokio::test]
async fn a_failing_task_is_restarted_and_then_stops_its_siblings() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let failing = json!({"run_for": "1ms", "exit_code": 3});
    server.put(alloc(1, &job("web", &[failing, json!({})]))).await;
    server.wait_status(alloc_id(1), ClientStatus::Failed).await;
    let update = server.state().last(alloc_id(1)).unwrap().clone();
    assert_eq!((update.tasks[0].restarts, update.tasks[0].failed), (1, true));
    assert!(!update.tasks[1].failed && update.tasks[1].state == TaskRunState::Dead);
    assert!(event_types(&server, 1, 1).contains(&"Sibling Task Failed"));
    node.stop().await;
}

#[tokio::test]
async fn a_task_with_an_invalid_configuration_fails_with_the_reason() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(alloc(1, &job("web", &[json!({"stdout_string": "${unknown.variable}"})]))).await;
    server.wait_status(alloc_id(1), ClientStatus::Failed).await;
    let message = server.state().last(alloc_id(1)).unwrap().tasks[0].events[2].kind.message();
    assert!(message.contains("unknown variable ${unknown.variable}"), "{message}");
    node.stop().await;
}

#[tokio::test]
async fn a_replacement_starts_once_the_previous_allocation_has_ended() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let job: Job = job("web", &[json!({})]);
    server.put(alloc(1, &job)).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    let newer = Job { version: 1, job_modify_index: StateIndex(9), ..job };
    server
        .modify(alloc_id(1), |old| {
            old.desired = DesiredStatus::Stop;
            old.handed_over = true;
        })
        .await;
    let mut successor = alloc(2, &newer);
    successor.previous = Some(alloc_id(1));
    server.put(successor).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    let [ended, next] = [1, 2].map(|number| server.state().last(alloc_id(number)).unwrap().clone());
    assert_eq!(ended.client_status, ClientStatus::Complete);
    assert!(ended.tasks[0].finished_at <= next.tasks[0].started_at);
    node.stop().await;
}

#[tokio::test]
async fn an_instance_starts_beside_its_namesake_that_finishes_its_requests() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let job: Job = job("web", &[json!({})]);
    let removed = alloc(1, &job);
    let mut added = alloc(2, &job);
    added.index = removed.index;
    server.put(removed).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    server
        .modify(alloc_id(1), |old| {
            old.desired = DesiredStatus::Stop;
            old.transition.finishes_requests = true;
        })
        .await;
    server.put(added).await;
    server.wait_status(alloc_id(2), ClientStatus::Running).await;
    assert_eq!(server.state().last(alloc_id(1)).unwrap().client_status, ClientStatus::Running);
    server.modify(alloc_id(1), |old| old.transition.finishes_requests = false).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    node.stop().await;
}

#[tokio::test]
async fn a_full_disk_is_noticed_at_the_configured_interval() {
    let server = Server::start().await;
    let machine = Machine::new();
    let mut config = machine.config(&[server.address.to_string()]);
    (config.gc.interval, config.gc.disk_usage_threshold) = (Duration::from_millis(20), -1.0);
    let node = machine.start_with(config).await;
    for number in [1, 2] {
        server.put(alloc(number, &job("web", &[json!({})]))).await;
        server.wait_status(alloc_id(number), ClientStatus::Running).await;
    }
    // New allocations cause one run ahead of the interval, which may collect the first.
    for id in [1, 2].map(alloc_id) {
        assert!(machine.alloc_dir(id).exists());
        server.modify(id, |alloc| alloc.desired = DesiredStatus::Stop).await;
        machine.wait("the removal of its directory", async || !machine.alloc_dir(id).exists()).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn tasks_are_measured_at_the_configured_interval() {
    let start = async |interval| {
        let server = Server::start().await;
        let machine = Machine::new();
        let mut config = machine.config(&[server.address.to_string()]);
        (config.telemetry.allocations, config.telemetry.interval) = (true, interval);
        let node = machine.start_with(config).await;
        server.put(alloc(1, &job("web", &[json!({})]))).await;
        server.wait_status(alloc_id(1), ClientStatus::Running).await;
        (machine, node)
    };
    let (_machine, hourly) = start(Duration::from_secs(3600)).await;
    let (machine, frequent) = start(Duration::from_millis(20)).await;
    let is_measured = |node: &Node| node.handle.readings().to_prometheus(None).contains(&alloc_id(1).to_string());
    machine.wait("the metrics of the task", async || is_measured(&frequent)).await;
    assert!(!is_measured(&hourly), "its only measurement was before the task started");
    hourly.stop().await;
    frequent.stop().await;
}
