//! Why jobs and allocations are in their present state.

use std::sync::Arc;

use orch_model::allocation::{
    AllocPort, AllocUpdate, ClientStatus, EventKind, SchedulePause, StopReason, TaskEvent, TaskState,
};
use orch_model::deployment::GroupRollout;
use orch_model::evaluation::{EvalStatus, Evaluation, Trigger};
use orch_model::job::{JobType, VolumeRequest};
use orch_model::node::{DrainDeadline, NodeStatus};
use orch_model::plan::{Placement, Plan, Stop};
use orch_model::{Deployment, DeploymentId, Job, Nanos, RaftId, StateIndex, Timestamp, testing};
use orch_state::Command;
use orch_state::commands::{
    ChangeDeployment, DeploymentChange, DeploymentFailure, DrainRequest, NodeTransition, NodeTransitions, PutEvals,
    RegisterNode, SetDrain, SetJobStability, UpdateAllocs,
};
use serde_json::{Value, json};

use super::job_statuses::put_eval;
use super::servers::{Servers, alloc_id, eval_id, placement};
use super::{access, get, job, router, small_cluster, uuid};

#[tokio::test]
async fn a_job_without_enough_nodes_says_what_would_help() {
    let servers = small_cluster();
    let mut blocked = Evaluation::new(eval_id(7), &job("web").key(), 50, JobType::Service, Trigger::QueuedAllocs);
    blocked.status = EvalStatus::Blocked;
    servers.write(Command::PutEvals(PutEvals { evals: vec![blocked] }));
    let why = why_web(&servers).await;
    assert_eq!(
        why["Summary"],
        json!({
            "Text": "2 allocations have no node: not enough memory on 3 nodes; \
                     it would fit on 2 nodes with 120 MiB less memory",
            "Until": null,
            "Command": "",
            "Code": "unplaced",
        })
    );
    assert_eq!(why["Health"], "waiting");
    let group = &why["Groups"][0];
    assert_eq!((&group["Desired"], &group["Unplaced"]), (&json!(2), &json!(2)));
    let examples = json!([{ "ID": uuid(2), "Name": "node-1" }]);
    assert_eq!(group["Excluded"], json!([{ "Reason": "not enough memory", "Nodes": 3, "Examples": examples }]));
    let token = access::token_for(&servers, r#"namespace "default" { policy = "read" }"#);
    let without_nodes = access::ask(&access::router(&servers), "GET", "/v1/orch/job/web/why", &token, "").await.body;
    assert!(without_nodes.contains("not enough memory") && !without_nodes.contains("node-1"), "{without_nodes}");
    assert_eq!(group["NearMisses"], json!([{ "Change": "with 120 MiB less memory", "Nodes": 2 }]));
}

#[tokio::test]
async fn the_state_of_a_job_follows_its_allocations() {
    let servers = small_cluster();
    let router = router(Some(servers.clone()), None);
    let summary = async || get(&router, "/v1/orch/job/web/why").await.json()["Summary"]["Text"].clone();
    assert_eq!(summary().await, "The scheduler has yet to process the latest change");
    let done = Evaluation {
        status: EvalStatus::Complete,
        ..Evaluation::new(eval_id(1000), &job("web").key(), 50, JobType::Service, Trigger::JobRegister)
    };
    servers.write(Command::PutEvals(PutEvals { evals: vec![done] }));
    assert_eq!(summary().await, "2 allocations are starting");
    servers.report(1, ClientStatus::Running, None);
    assert_eq!(summary().await, "1 allocation is starting");
    servers.report(2, ClientStatus::Running, None);
    assert_eq!(summary().await, "2 of 2 allocations run");
    let health = async || get(&router, "/v1/orch/job/web/why").await.json()["Health"].clone();
    assert_eq!(health().await, "healthy");
    servers.report(1, ClientStatus::Failed, None);
    assert_eq!(health().await, "degraded");
    servers.report(2, ClientStatus::Failed, None);
    assert_eq!(health().await, "failing");
    assert_eq!(get(&router, "/v1/orch/job/none/why").await.status, 404);
}

#[tokio::test]
async fn an_allocation_that_has_ended_without_a_stop_counts_neither_as_done_nor_as_wanted() {
    for kind in ["service", "system"] {
        let servers = Servers::new();
        let job = servers.register(Job { r#type: kind.into(), ..testing::job("web", 1) }, 1000);
        for (number, status) in [(1, ClientStatus::Complete), (2, ClientStatus::Running)] {
            let placements = vec![Placement { index: 0, ..placement(number) }];
            servers.commit(Plan { placements, ..servers.plan(&job.key(), 1000) });
            servers.report(number, status, None);
        }
        let why = why_web(&servers).await;
        assert_eq!((&why["Health"], &why["Groups"][0]["Desired"]), (&json!("healthy"), &json!(1)), "{kind}");
    }
}

#[tokio::test]
async fn a_service_is_failing_after_its_failed_allocations_are_collected() {
    let servers = Servers::new();
    servers.register(job("web"), 1000);
    put_eval(&servers, "web", 1000, EvalStatus::Complete);
    let why = why_web(&servers).await;
    assert_eq!((&why["Health"], &why["Summary"]["Command"]), (&json!("failing"), &json!("orch job eval web")));
}

/// The job `late`, whose allocation runs, but was not healthy in time.
fn late_deployment() -> (Arc<Servers>, DeploymentId) {
    let servers = Servers::new();
    let key = servers.register(job("late"), 1000).key();
    let plan = servers.plan(&key, 1000);
    let rollout =
        GroupRollout { desired_total: 1, progress_deadline: Nanos::from_secs(600), ..GroupRollout::default() };
    let groups = [("web".to_owned(), rollout)];
    let id = DeploymentId::from_uuid(uuid(500));
    let deployment = Some(Deployment::new(id, plan.job.clone(), StateIndex(0), 50, groups.into()));
    servers.commit(Plan { placements: vec![Placement { deployment: Some(id), ..placement(1) }], deployment, ..plan });
    servers.report(1, ClientStatus::Running, Some(false));
    (servers, id)
}

#[tokio::test]
async fn a_retry_is_advised_if_a_deployment_has_failed_only_by_its_deadline() {
    for (failure, status, command) in [
        (DeploymentFailure::ProgressDeadline, ClientStatus::Running, "orch job retry late"),
        (DeploymentFailure::ProgressDeadline, ClientStatus::Pending, "orch deployment status 00000000"),
        (DeploymentFailure::ByUser, ClientStatus::Running, "orch deployment status 00000000"),
    ] {
        let (servers, id) = late_deployment();
        servers.report(1, status, Some(false));
        let change = DeploymentChange::Fail(failure);
        servers.write(Command::ChangeDeployment(ChangeDeployment { id, change, eval_id: eval_id(7) }));
        let why = get(&router(Some(servers), None), "/v1/orch/job/late/why").await.json();
        assert_eq!(why["Summary"]["Command"], command, "{why}");
    }
}

#[tokio::test]
async fn an_allocation_that_recovers_after_its_deadline_must_be_replaced() {
    let (servers, _) = late_deployment();
    let why = get(&router(Some(servers), None), "/v1/orch/job/late/why").await.json();
    assert_eq!(
        (&why["Health"], &why["Summary"]["Command"]),
        (&json!("degraded"), &json!("orch alloc stop 00000000")),
        "{why}"
    );
}

#[tokio::test]
async fn a_paused_canary_is_not_one_of_the_allocations_that_should_run() {
    let servers = small_cluster();
    let plan = servers.plan(&job("web").key(), 1000);
    let groups =
        [("web".to_owned(), GroupRollout { desired_canaries: 1, desired_total: 2, ..GroupRollout::default() })];
    let id = DeploymentId::from_uuid(uuid(500));
    let deployment = Deployment::new(id, plan.job.clone(), StateIndex(0), 50, groups.into());
    let canary = Placement { canary: true, deployment: Some(id), ..placement(3) };
    servers.commit(Plan { placements: vec![canary], deployment: Some(deployment), ..plan });
    let tasks = Arc::from([TaskState { paused: SchedulePause::ForcePause, ..TaskState::default() }]);
    let update =
        AllocUpdate { id: alloc_id(3), client_status: ClientStatus::Pending, tasks, health: None, services: None };
    let updates = vec![(testing::node(1).build().id, update)];
    servers.write(Command::UpdateAllocs(UpdateAllocs { updates, seed: 3 }));
    for number in [1, 2] {
        servers.report(number, ClientStatus::Running, None);
    }
    let why = get(&router(Some(servers), None), "/v1/orch/job/web/why").await.json();
    let counted = |status: &str, count: u64| json!({ "JobVersion": 0, "ClientStatus": status, "Count": count });
    assert_eq!(why["Groups"][0]["Counts"], json!([counted("pending", 1), counted("running", 2)]));
    let reasons = why["Groups"][0]["Reasons"].as_array().unwrap();
    assert_eq!(
        reasons.iter().map(|reason| &reason["Text"]).collect::<Vec<_>>(),
        ["0 of 1 canaries of version 0 are healthy", "2 of 2 allocations run"]
    );
}

#[tokio::test]
async fn an_allocation_says_why_it_does_not_run() {
    let servers = small_cluster();
    let router = router(Some(servers.clone()), None);
    let path = format!("/v1/orch/allocation/{}/why", uuid(1));
    assert_eq!(get(&router, &path).await.json()["Summary"]["Text"], "Its tasks are starting");
    servers.report(1, ClientStatus::Running, None);
    assert_eq!(get(&router, &path).await.json()["Summary"]["Text"], "It runs");
    servers.report(1, ClientStatus::Failed, None);
    assert_eq!(get(&router, &path).await.json()["Summary"]["Text"], "It failed");
    assert_eq!(get(&router, "/v1/orch/allocation/1/why").await.status, 404);
}

async fn why_web(servers: &Arc<Servers>) -> Value {
    get(&router(Some(servers.clone()), None), "/v1/orch/job/web/why").await.json()
}

fn reason(code: &str, text: &str, until: Timestamp, command: &str) -> Value {
    json!({"Code": code, "Text": text, "Until": orch_api::json::Time::from(until).text(), "Command": command})
}

/// Node 1 goes down, and allocation 1 of the job `web` is lost with it.
fn lose_node(servers: &Servers) {
    let node_id = testing::node(1).build().id;
    let down = NodeTransition { node_id, epoch: 1, status: NodeStatus::Down, description: String::new(), left: false };
    servers.write(Command::NodeTransitions(NodeTransitions { transitions: vec![down], seed: 4 }));
    let lost = Stop { alloc_id: alloc_id(1), reason: StopReason::Lost, client_status: Some(ClientStatus::Lost) };
    servers.commit(Plan { stops: vec![lost], ..servers.plan(&job("web").key(), 1000) });
}

#[tokio::test]
async fn a_job_names_its_volume_and_the_node_that_has_it() {
    let servers = small_cluster();
    let mut db = job("web");
    let volume = VolumeRequest { r#type: "host".into(), source: "pgdata".into(), ..VolumeRequest::default() };
    db.task_groups[0].volumes.insert("data".into(), volume);
    servers.register(db, 1001);
    let mut blocked = Evaluation::new(eval_id(7), &job("web").key(), 50, JobType::Service, Trigger::QueuedAllocs);
    blocked.status = EvalStatus::Blocked;
    servers.write(Command::PutEvals(PutEvals { evals: vec![blocked] }));
    let summary = async || why_web(&servers).await["Summary"].clone();
    assert_eq!(summary().await["Text"], "2 allocations have no node: no node has the volume pgdata");
    servers.make_volume(testing::host_volume(1, "pgdata")).unwrap();
    assert!(summary().await["Text"].as_str().unwrap().contains("not enough memory"));
    lose_node(&servers);
    let text = "2 allocations have no node: volume pgdata is only on node \"node-1\", which is down";
    assert_eq!(summary().await, reason("volume", text, Timestamp::NONE, "orch node status 00000000"));
}

#[tokio::test]
async fn a_job_names_the_mode_that_its_volume_lacks() {
    let servers = small_cluster();
    let mut db = job("web");
    let r#type = "host".into();
    let source = "pgdata".into();
    let access_mode = "single-node-single-writer".into();
    db.task_groups[0]
        .volumes
        .insert("data".into(), VolumeRequest { r#type, source, access_mode, ..Default::default() });
    servers.register(db, 1001);
    super::job_statuses::put_eval(&servers, "web", 7, EvalStatus::Blocked);
    servers.make_volume(testing::host_volume(1, "pgdata")).unwrap();
    let text = "2 allocations have no node: volume pgdata offers single-node-writer with file-system, but the job asks \
                for single-node-single-writer with file-system: set `access_mode`";
    assert_eq!(
        why_web(&servers).await["Summary"],
        reason("volume", text, Timestamp::NONE, "orch volume status 00000000")
    );
}

#[tokio::test]
async fn a_failure_of_the_current_version_comes_before_those_of_earlier_ones() {
    let servers = Servers::new();
    for (version, message) in [(0, "old cause"), (1, "new cause")] {
        servers.register(Job { priority: (50 + version).into(), ..job("web") }, 1000 + version);
        servers.place("web", 1000 + version, &[version + 1]);
        let events = [TaskEvent::new(Timestamp(1), EventKind::FailedArtifactDownload(message.into()))];
        let tasks = Arc::from([TaskState { events: events.into(), ..TaskState::default() }]);
        let client_status = if version == 0 { ClientStatus::Failed } else { ClientStatus::Pending };
        let update = AllocUpdate { id: alloc_id(version + 1), client_status, tasks, health: None, services: None };
        servers.write(Command::UpdateAllocs(UpdateAllocs {
            updates: vec![(testing::node(1).build().id, update)],
            seed: 1,
        }));
    }
    let why = why_web(&servers).await;
    assert!(why["Cause"]["Text"].as_str().unwrap().contains("new cause"), "{why}");
}

#[tokio::test]
async fn a_batch_job_is_not_judged_by_the_run_of_an_earlier_version() {
    let servers = Servers::new();
    for (version, status) in [(0, ClientStatus::Failed), (1, ClientStatus::Complete)] {
        let job = Job { r#type: "batch".into(), priority: (50 + version).into(), ..testing::job("web", 1) };
        let job = servers.register(job, 1000 + version);
        let placements = vec![Placement { index: 0, ..placement(version + 1) }];
        servers.commit(Plan { placements, ..servers.plan(&job.key(), 1000 + version) });
        servers.report(version + 1, status, None);
    }
    let why = why_web(&servers).await;
    assert_eq!((&why["Health"], &why["Cause"]), (&json!("complete"), &Value::Null), "{why}");
}

#[tokio::test]
async fn a_lost_node_comes_before_the_obstacles_of_the_others() {
    let servers = small_cluster();
    lose_node(&servers);
    super::job_statuses::put_eval(&servers, "web", 7, EvalStatus::Blocked);
    let text = "1 allocation is lost, because node \"node-1\" is down, and no other node can take over";
    assert_eq!(
        why_web(&servers).await["Summary"],
        reason("node_away", text, Timestamp::NONE, "orch node status 00000000")
    );
}

#[tokio::test]
async fn a_system_job_names_the_node_that_it_has_lost() {
    let servers = Servers::new();
    servers.register(Job { r#type: "system".into(), ..testing::job("web", 1) }, 1000);
    servers.place("web", 1000, &[1]);
    lose_node(&servers);
    let text = "1 allocation is lost, because node \"node-1\" is down";
    assert_eq!(
        why_web(&servers).await["Groups"][0]["Reasons"][0],
        reason("node_away", text, Timestamp::NONE, "orch node status 00000000")
    );
}

#[tokio::test]
async fn a_drain_names_the_replacement_that_it_waits_for_and_when_it_gives_up() {
    let servers = Servers::new();
    let node_id = testing::node(2).build().id;
    let description = Arc::new(testing::node(2).description());
    servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 2 }));
    let key = servers.register(testing::job("web", 2), 1000).key();
    servers.place("web", 1000, &[1]);
    servers.report(1, ClientStatus::Running, None);
    servers.write(Command::SetDrain(SetDrain {
        node_id: testing::node(1).build().id,
        drain: Some(DrainRequest { deadline: DrainDeadline::After(Nanos::from_secs(3600)), ignore_system_jobs: false }),
        mark_eligible: false,
        meta: [].into(),
    }));
    servers.commit(Plan { placements: vec![Placement { node_id, ..placement(2) }], ..servers.plan(&key, 1000) });
    let gives_up = servers.state().now().plus(Nanos::from_secs(300));
    let mut task = TaskState::default();
    task.note(TaskEvent::new(Timestamp(1), EventKind::DriverFailure("no such image".into())));
    let tasks = Arc::from([task]);
    let update =
        AllocUpdate { id: alloc_id(2), client_status: ClientStatus::Pending, tasks, health: None, services: None };
    servers.write(Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id, update)], seed: 3 }));
    let text = "1 allocation leaves a node that is drained when allocation 00000000 is healthy, or else after \
                migrate.healthy_deadline. Task \"app\": no such image";
    assert_eq!(
        why_web(&servers).await["Groups"][0]["HoldsDrain"],
        reason("draining", text, gives_up, "orch node drain -disable 00000000")
    );
}

#[tokio::test]
async fn a_deployment_with_an_unhealthy_allocation_says_how_it_ends() {
    for (auto_revert, then) in [(true, "version 0 is restored"), (false, "nothing is reverted")] {
        let servers = Servers::new();
        let key = servers.register(job("web"), 1000).key();
        servers.write(Command::SetJobStability(SetJobStability { key: key.clone(), version: 0, stable: true }));
        servers.register(Job { priority: 60, ..job("web") }, 1001);
        let id = DeploymentId::from_uuid(uuid(500));
        let plan = servers.plan(&key, 1001);
        let progress_deadline = Nanos::from_secs(600);
        let rollout = GroupRollout { auto_revert, progress_deadline, desired_total: 1, ..GroupRollout::default() };
        let deployment = Deployment::new(id, plan.job.clone(), StateIndex(0), 50, [("web".to_owned(), rollout)].into());
        let placements = vec![Placement { deployment: Some(id), ..placement(1) }];
        servers.commit(Plan { placements, deployment: Some(deployment), ..plan });
        let deadline = servers.state().now().plus(progress_deadline);
        assert_eq!(why_web(&servers).await["FailingDeployment"], Value::Null);
        servers.report(1, ClientStatus::Running, Some(false));
        let text = format!("Without progress, the deployment fails at its deadline, and {then}");
        assert_eq!(
            why_web(&servers).await["FailingDeployment"],
            reason("failing_deployment", &text, deadline, "orch deployment fail 00000000")
        );
    }
}

#[tokio::test]
async fn an_allocation_on_loopback_is_to_be_replaced_once_its_node_has_another_address() {
    let servers = Servers::new();
    servers.register(job("web"), 1000);
    let placed = |number, address: &str| {
        let port = AllocPort { ask: 0, value: 23456, address: address.parse().unwrap(), ignore_collision: false };
        Placement { ports: [port].into_iter().collect(), ..placement(number) }
    };
    let placements = vec![placed(1, "127.0.0.1"), placed(2, "10.0.0.1")];
    servers.commit(Plan { placements, ..servers.plan(&job("web").key(), 1000) });
    (1..=2).for_each(|number| servers.report(number, ClientStatus::Running, None));
    let text = "1 allocation still has ports on loopback, where other nodes cannot reach them";
    assert_eq!(
        why_web(&servers).await["Summary"],
        reason("network", text, Timestamp::NONE, "orch job restart -reschedule web")
    );
}
