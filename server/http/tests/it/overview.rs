//! `/v1/orch/overview`.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::deployment::GroupRollout;
use orch_model::evaluation::{EvalStatus, Evaluation};
use orch_model::job::{ParameterizedJobConfig, PeriodicConfig};
use orch_model::node::NodeStatus;
use orch_model::plan::{Placement, Plan, Stop};
use orch_model::region::RegionDescription;
use orch_model::units::{MebiBytes, Usage};
use orch_model::{Deployment, DeploymentId, Job, JobKey, StateIndex, testing};
use orch_state::Command;
use orch_state::commands::{ChangeRegion, NodeTransition, NodeTransitions, PutEvals};
use serde_json::{Value, json};

use super::access::{self, ask, token_for};
use super::job_statuses::{add_hidden_job, mixed_cluster, put_eval};
use super::servers::{Servers, alloc_id, placement};
use super::{get, job, put, router, small_cluster, uuid};

async fn overview(servers: &Arc<Servers>, query: &str) -> Value {
    get(&router(Some(servers.clone()), None), &format!("/v1/orch/overview?{query}")).await.json()
}

/// Kind, name and state of each problem.
fn problems(overview: &Value) -> Vec<String> {
    let words = |problem: &Value| ["Kind", "Name", "State"].map(|field| problem[field].as_str().unwrap()).join(" ");
    overview["Problems"].as_array().unwrap().iter().map(words).collect()
}

#[tokio::test]
async fn a_cluster_without_problems_shows_its_nodes() {
    let servers = small_cluster();
    for number in [1, 2] {
        servers.report(number, ClientStatus::Running, None);
    }
    let tile = |number| json!({ "ID": uuid(number), "JobID": "web", "Group": "web", "Namespace": "default", "Status": "running", "MemoryMB": 100 });
    let node = json!({
        "ID": uuid(2), "Name": "node-1", "Datacenter": "dc1", "NodePool": "default", "Status": "ready",
        "Draining": false, "Eligible": true, "Version": "0.4.0", "Address": "", "CPU": 4000, "MemoryMB": 8192,
        "ReservedCPU": 200, "ReservedMemoryMB": 200, "Allocations": 2, "Tiles": [tile(1), tile(2)],
    });
    assert_eq!(
        overview(&servers, "").await,
        json!({ "Problems": [], "MoreProblems": 0, "Jobs": { "healthy": 1 }, "Allocations": 2, "Nodes": [node], "Features": [], "Access": "open" })
    );
    assert_eq!(overview(&servers, "nodes=false").await["Nodes"], Value::Null);
}

#[tokio::test]
async fn the_worst_problem_comes_first() {
    let servers = mixed_cluster();
    *servers.knows_leader.lock() = false;
    let found = overview(&servers, "stale").await;
    assert_eq!(problems(&found), ["cluster  no_leader", "job mail failing", "job cache degraded", "job db waiting"]);
    assert_eq!(found["Jobs"], json!({ "healthy": 1, "waiting": 1, "degraded": 1, "failing": 1 }));
    let waiting = &found["Problems"][3];
    assert!(waiting["Text"].as_str().unwrap().starts_with("2 allocations have no node: not enough memory"));
    assert_eq!(waiting["Command"], "orch job why db");
}

#[tokio::test]
async fn a_task_that_still_gets_a_service_of_another_namespace_is_a_problem() {
    use orch_model::allocation::{AllocUpdate, TaskState};

    let servers = small_cluster();
    let alloc = servers.state().allocs().next().cloned().unwrap();
    let tasks = [TaskState { guesses_namespaces: true, ..TaskState::default() }].into();
    let update =
        AllocUpdate { id: alloc.id, client_status: ClientStatus::Running, tasks, health: None, services: None };
    servers.write(Command::UpdateAllocs(orch_state::commands::UpdateAllocs {
        updates: vec![(alloc.node_id, update)],
        seed: 1,
    }));
    let found = overview(&servers, "").await;
    let is_listed = |problem: &Value| problem["Text"].as_str().unwrap().contains("?ns=NAMESPACE");
    assert!(found["Problems"].as_array().unwrap().iter().any(is_listed), "{found}");
}

#[tokio::test]
async fn problems_and_tiles_are_bounded() {
    let servers = Servers::new();
    for number in 0..52 {
        servers.register(testing::job(&format!("job-{number}"), 1), 3000 + number);
        put_eval(&servers, &format!("job-{number}"), 3000 + number, EvalStatus::Blocked);
    }
    let tiny = |number| Placement { usage: Usage::default(), ..placement(number) };
    servers.commit(Plan { placements: (1..=2001).map(tiny).collect(), ..servers.plan(&job("job-0").key(), 3000) });
    let found = overview(&servers, "").await;
    assert_eq!((problems(&found).len(), &found["MoreProblems"]), (50, &json!(2)));
    assert_eq!((&found["Nodes"][0]["Allocations"], &found["Nodes"][0]["Tiles"]), (&json!(2001), &Value::Null));
}

#[tokio::test(start_paused = true)]
async fn a_lost_node_says_since_when_and_how_many_allocations_it_had() {
    let servers = small_cluster();
    let query = format!("index={}", servers.state().last_index().0);
    let loss = async {
        tokio::task::yield_now().await;
        let node_id = testing::node(1).build().id;
        let status = NodeStatus::Down;
        let down = NodeTransition { node_id, epoch: 1, status, description: String::new(), left: false };
        servers.write(Command::NodeTransitions(NodeTransitions { transitions: vec![down], seed: 4 }));
    };
    let (woken, ()) = tokio::join!(overview(&servers, &query), loss);
    let expected = json!({
        "Kind": "node", "Code": "NodeLost", "Namespace": "", "ID": uuid(2), "Name": "node-1", "State": "down",
        "Text": "Down since 2030-01-01T00:00:04Z; it had 2 allocations", "Command": "orch node status 00000000",
        "Allocation": "", "Task": "", "Title": "Node is down", "Page": format!("clients/{}", uuid(2)), "Cause": null,
    });
    assert_eq!(woken["Problems"][0], expected);
    let lost =
        |number| Stop { alloc_id: alloc_id(number), reason: StopReason::Lost, client_status: Some(ClientStatus::Lost) };
    servers.commit(Plan { stops: vec![lost(1), lost(2)], ..servers.plan(&job("web").key(), 1000) });
    assert_eq!(overview(&servers, "").await["Problems"][0], expected);
}

#[tokio::test]
async fn a_node_is_a_problem_while_it_is_full_or_draining() {
    let servers = small_cluster();
    let large = Placement { usage: Usage { memory: MebiBytes(7800), ..Usage::default() }, ..placement(3) };
    servers.commit(Plan { placements: vec![large], ..servers.plan(&job("web").key(), 1000) });
    let found = overview(&servers, "").await;
    assert_eq!(problems(&found), ["node node-1 full"]);
    assert_eq!(found["Problems"][0]["Text"], "8000 of 8192 MiB of memory are reserved");
    let drain = format!("/v1/node/{}/drain", uuid(2));
    put(&router(Some(servers.clone()), None), &drain, r#"{"DrainSpec":{"Deadline":60000000000}}"#).await;
    assert_eq!(
        overview(&servers, "").await["Problems"][0]["Text"],
        "Draining since 2030-01-01T00:00:05Z; 3 allocations are left, until 2030-01-01T00:01:05Z at the latest"
    );
}

#[tokio::test]
async fn healthy_canaries_wait_for_their_promotion() {
    let servers = small_cluster();
    let id = DeploymentId::from_uuid(uuid(500));
    let plan = servers.plan(&job("web").key(), 1000);
    let rollout = GroupRollout { desired_canaries: 1, desired_total: 2, ..GroupRollout::default() };
    let deployment = Deployment::new(id, plan.job.clone(), StateIndex(0), 50, [("web".to_owned(), rollout)].into());
    let canary = Placement { canary: true, deployment: Some(id), ..placement(3) };
    servers.commit(Plan { placements: vec![canary], deployment: Some(deployment), ..plan });
    assert_eq!(overview(&servers, "").await["Problems"], json!([]));
    servers.report(3, ClientStatus::Running, Some(true));
    let found = overview(&servers, "").await;
    assert_eq!(problems(&found), ["deployment web starting"]);
    assert_eq!(found["Problems"][0]["Command"], "orch deployment promote 00000000");
}

#[tokio::test]
async fn a_paused_deployment_waits_to_be_resumed() {
    let servers = small_cluster();
    let id = DeploymentId::from_uuid(uuid(500));
    let plan = servers.plan(&job("web").key(), 1000);
    let rollout = GroupRollout { desired_total: 2, ..GroupRollout::default() };
    let deployment = Deployment::new(id, plan.job.clone(), StateIndex(0), 50, [("web".to_owned(), rollout)].into());
    servers.commit(Plan { deployment: Some(deployment), ..plan });
    assert_eq!(overview(&servers, "").await["Problems"], json!([]));
    let body = json!({ "DeploymentID": id.to_string(), "Pause": true }).to_string();
    put(&router(Some(servers.clone()), None), &format!("/v1/deployment/pause/{id}"), &body).await;
    assert_eq!(overview(&servers, "").await["Problems"][0]["Command"], "orch deployment resume 00000000");
}

#[tokio::test]
async fn a_dispatched_job_that_fails_is_a_problem_but_is_not_counted() {
    let servers = Servers::new();
    let parameterized_job = Some(ParameterizedJobConfig::default());
    servers.register(Job { r#type: "batch".into(), parameterized_job, ..testing::job("work", 1) }, 1001);
    let dispatched = put(&router(Some(servers.clone()), None), "/v1/job/work/dispatch", "{}").await.json();
    let child = dispatched["DispatchedJobID"].as_str().unwrap();
    let key = JobKey::new(&"default".into(), &child.into());
    servers.commit(Plan { placements: vec![placement(1)], ..servers.plan(&key, 1001) });
    servers.report(1, ClientStatus::Failed, None);
    let found = overview(&servers, "").await;
    assert_eq!((&found["Problems"][0]["ID"], &found["Jobs"]), (&json!(child), &json!({ "healthy": 1 })));
}

#[tokio::test]
async fn a_periodic_job_fails_until_a_later_launch_has_succeeded() {
    let servers = Servers::new();
    let batch = |id: &str| Job { r#type: "batch".into(), ..testing::job(id, 1) };
    let periodic = Some(PeriodicConfig { spec: "@daily".into(), ..PeriodicConfig::default() });
    servers.register(Job { periodic, ..batch("backup") }, 1000);
    for (number, status, expected) in [
        (1, ClientStatus::Failed, &["job backup failing"][..]),
        (2, ClientStatus::Running, &["job backup failing"]),
        (3, ClientStatus::Complete, &[]),
    ] {
        let id = format!("backup/periodic-{number}");
        run_child(&servers, Job { parent_id: "backup".into(), ..batch(&id) }, number, status);
        assert_eq!(problems(&overview(&servers, "").await), expected, "launch {number}");
    }
}

#[tokio::test]
async fn an_older_launch_that_fails_after_a_newer_one_has_succeeded_is_no_problem() {
    let servers = Servers::new();
    let batch = |id: &str| Job { r#type: "batch".into(), ..testing::job(id, 1) };
    let periodic = Some(PeriodicConfig { spec: "@daily".into(), ..PeriodicConfig::default() });
    servers.register(Job { periodic, ..batch("dump") }, 1000);
    let launch = |number| Job { parent_id: "dump".into(), ..batch(&format!("dump/periodic-{number}")) };
    servers.register(launch(1), 1001);
    run_child(&servers, launch(2), 2, ClientStatus::Complete);
    run_child(&servers, launch(1), 1, ClientStatus::Failed);
    assert_eq!(overview(&servers, "").await["Problems"], json!([]));
}

#[tokio::test]
async fn a_periodic_job_reports_a_launch_that_is_still_being_retried() {
    let servers = Servers::new();
    let batch = |id: &str| Job { r#type: "batch".into(), ..testing::job(id, 1) };
    let periodic = Some(PeriodicConfig { spec: "@daily".into(), ..PeriodicConfig::default() });
    servers.register(Job { periodic, ..batch("dump") }, 1000);
    servers.register(Job { parent_id: "dump".into(), ..batch("dump/periodic-1") }, 1001);
    servers.place("dump/periodic-1", 1001, &[1]);
    servers.report(1, ClientStatus::Failed, None);
    let found = overview(&servers, "").await;
    assert_eq!(problems(&found), ["job dump/periodic-1 failing"]);
    let title =
        async || get(&router(Some(servers.clone()), None), "/v1/orch/job/dump/why").await.json()["Title"].clone();
    assert_eq!(title().await, "Running launch is in trouble");

    put_eval(&servers, "dump/periodic-1", 1002, EvalStatus::Blocked);
    assert_eq!(title().await, "No node can run it");
}

#[tokio::test]
async fn a_dispatched_job_that_has_failed_stays_a_problem_while_later_ones_succeed() {
    let servers = Servers::new();
    let batch = |id: &str| Job { r#type: "batch".into(), ..testing::job(id, 1) };
    servers.register(Job { parameterized_job: Some(ParameterizedJobConfig::default()), ..batch("work") }, 1000);
    for (number, status) in [(1, ClientStatus::Failed), (2, ClientStatus::Complete), (3, ClientStatus::Complete)] {
        run_child(&servers, Job { parent_id: "work".into(), ..batch(&format!("work/{number}")) }, number, status);
    }
    assert_eq!(problems(&overview(&servers, "").await), ["job work/1 failing"]);
}

/// Gives it the allocation `number` with that status, and ends its evaluations.
fn run_child(servers: &Servers, child: Job, number: u32, status: ClientStatus) {
    let key = servers.register(child, 1000 + number).key();
    servers.place(key.job_id.as_str(), 1000 + number, &[number]);
    servers.report(number, status, None);
    let state = servers.state();
    let evals = state.evals_of_job(&key).map(|eval| Evaluation { status: EvalStatus::Complete, ..(**eval).clone() });
    servers.write(Command::PutEvals(PutEvals { evals: evals.collect() }));
}

#[tokio::test]
async fn a_token_sees_only_what_it_may_read() {
    let servers = small_cluster();
    add_hidden_job(&servers);
    let router = access::router(&servers);
    let seen = async |rules: &str| {
        ask(&router, "GET", "/v1/orch/overview?namespace=*", &token_for(&servers, rules), "").await.json()
    };
    let jobs = seen(r#"namespace "other" { policy = "read" }"#).await;
    assert_eq!((problems(&jobs), &jobs["Nodes"]), (vec!["job hidden degraded".to_owned()], &Value::Null));
    let both = seen(r#"namespace "default" { policy = "read" } node { policy = "read" }"#).await;
    assert!(!both.to_string().contains("hidden"), "{both}");
    assert_eq!((&both["Allocations"], &both["Nodes"][0]["ReservedMemoryMB"]), (&json!(0), &json!(200)));
    let nodes = seen(r#"node { policy = "read" }"#).await;
    assert_eq!((&nodes["Jobs"], &nodes["Nodes"][0]["Tiles"]), (&json!({}), &json!([])));
}

#[tokio::test]
async fn nodes_can_be_read_alone_and_chosen_by_id_or_job() {
    let servers = mixed_cluster();
    let alone = overview(&servers, "problems=false").await;
    assert_eq!((&alone["Problems"], &alone["Nodes"][0]["Tiles"]), (&json!([]), &Value::Null));
    let own = format!("node={}", uuid(2));
    let other = format!("node={}", uuid(9));
    for (query, nodes) in [(own.as_str(), 1), (&other, 0), ("job=CAC", 1), ("job=nothing", 0)] {
        assert_eq!(overview(&servers, query).await["Nodes"].as_array().unwrap().len(), nodes, "{query}");
    }
}

#[tokio::test]
async fn a_replication_that_fails_is_a_problem() {
    let servers = Servers::new();
    let description = RegionDescription { name: "west".into(), ..RegionDescription::default() };
    let failure = ChangeRegion::SetReplicationError { name: "west".into(), error: Some("no token".into()) };
    for change in [ChangeRegion::Join { description, token: None }, failure] {
        servers.write(Command::ChangeRegion(Box::new(change)));
    }
    let text = &overview(&servers, "").await["Problems"][0]["Text"];
    assert_eq!(text, "The replication from region \"west\" fails: no token");
}
