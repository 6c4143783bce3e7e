//! Why jobs and allocations are in their present state.

use std::sync::Arc;

use orch_model::allocation::{AllocUpdate, ClientStatus, SchedulePause, TaskState};
use orch_model::deployment::GroupRollout;
use orch_model::evaluation::{EvalStatus, Evaluation, Trigger};
use orch_model::job::JobType;
use orch_model::plan::{Placement, Plan};
use orch_model::{Deployment, DeploymentId, StateIndex, testing};
use orch_state::Command;
use orch_state::commands::{PutEvals, UpdateAllocs};
use serde_json::json;

use super::servers::{alloc_id, eval_id, placement};
use super::{get, job, router, small_cluster, uuid};

#[tokio::test]
async fn a_job_without_enough_nodes_says_what_would_help() {
    let servers = small_cluster();
    let mut blocked = Evaluation::new(eval_id(7), &job("web").key(), 50, JobType::Service, Trigger::QueuedAllocs);
    blocked.status = EvalStatus::Blocked;
    servers.write(Command::PutEvals(PutEvals { evals: vec![blocked] }));
    let why = get(&router(Some(servers), None), "/v1/orch/job/web/why").await.json();
    assert_eq!(
        why["Summary"],
        json!({
            "Text": "2 allocations have no node: not enough memory on 3 nodes; \
                     it would fit on 2 nodes with 120 MiB less memory",
            "Until": null,
            "Command": "",
        })
    );
    assert_eq!(why["Health"], "waiting");
    let group = &why["Groups"][0];
    assert_eq!((&group["Desired"], &group["Unplaced"]), (&json!(2), &json!(2)));
    assert_eq!(group["Excluded"], json!([{ "Reason": "not enough memory", "Nodes": 3 }]));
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
