//! `/v1/orch/node/{node_id}/drain-preview`, with the real scheduler.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::plan::{Placement, Plan};
use orch_model::{Job, RaftId, testing};
use orch_state::Command;
use orch_state::commands::RegisterNode;
use serde_json::{Value, json};

use super::access::{self, ask, token_for};
use super::job_statuses::add_hidden_job;
use super::servers::{Servers, placement};
use super::{put, router, uuid};

const HOUR: &str = r#"{"DrainSpec":{"Deadline":3600000000000}}"#;

fn path() -> String {
    format!("/v1/orch/node/{}/drain-preview", uuid(2))
}

/// Node 1 runs a job of each type and a second, more important service. Node 2 has room for three allocations.
pub(super) fn cluster() -> Arc<Servers> {
    let servers = Servers::new();
    let node = testing::node(2).size(4000, 300);
    let node_id = node.clone().build().id;
    let description = Arc::new(node.description());
    servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 2 }));
    let jobs =
        [("api", "service", 50, 2), ("batch", "batch", 45, 1), ("logs", "system", 50, 1), ("web", "service", 55, 2)];
    for (number, (id, kind, priority, count)) in (1..).zip(jobs) {
        let job = Job { r#type: kind.into(), priority, ..testing::job(id, count.into()) };
        let key = servers.register(job, 1000 + number).key();
        let placements = (0..count).map(|index| Placement { index, ..placement(number * 10 + index) }).collect();
        servers.commit(Plan { placements, ..servers.plan(&key, 1000 + number) });
        (0..count).for_each(|index| servers.report(number * 10 + index, ClientStatus::Running, None));
    }
    servers
}

async fn preview(servers: &Arc<Servers>, body: &str) -> Vec<String> {
    let answer = put(&router(Some(servers.clone()), None), &path(), body).await.json();
    let line = |row: &Value| ["JobID", "Outcome", "Text"].map(|field| row[field].as_str().unwrap()).join(": ");
    answer["Moves"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn jobs_share_the_room_of_the_other_nodes_and_nothing_changes() {
    let servers = cluster();
    let before = servers.state().last_index();
    assert_eq!(
        preview(&servers, HOUR).await,
        [
            "api: moves: 1 allocation moves to node \"node-2\"",
            "api: no_room: 1 allocation cannot move: not enough memory on 1 node; it stops at the deadline, after 1h0m0s",
            "batch: runs_until_deadline: 1 allocation runs until the work is done; or else it stops at the deadline, \
             after 1h0m0s",
            "logs: stops: 1 allocation stops when all others have left",
            "web: moves: 2 allocations move to node \"node-2\"",
        ]
    );
    assert_eq!(servers.state().last_index(), before);
}

#[tokio::test]
async fn the_settings_of_the_drain_decide_about_batch_and_system_jobs() {
    let lines = preview(&cluster(), r#"{"DrainSpec":{"Deadline":-1,"IgnoreSystemJobs":true}}"#).await;
    assert_eq!(
        lines[2..4],
        [
            "batch: no_room: 1 allocation cannot move: not enough memory on 1 node; it stops at once",
            "logs: stays: 1 allocation stays, because the drain ignores system jobs",
        ]
    );
}

#[tokio::test]
async fn a_preview_needs_a_node_and_a_drain() {
    let router = router(Some(Servers::new()), None);
    assert_eq!(put(&router, &path(), HOUR).await.json(), json!({ "Moves": [], "Volumes": [], "LeftBehind": [] }));
    assert_eq!(put(&router, &path(), "{}").await.status, 400);
    assert_eq!(put(&router, &format!("/v1/orch/node/{}/drain-preview", uuid(9)), HOUR).await.status, 404);
}

#[tokio::test]
async fn a_preview_names_only_the_jobs_that_the_token_may_read() {
    let servers = cluster();
    add_hidden_job(&servers);
    let token = token_for(&servers, r#"namespace "default" { policy = "read" } node { policy = "write" }"#);
    let answer = ask(&access::router(&servers), "PUT", &path(), &token, HOUR).await;
    assert!(!answer.body.contains("hidden"), "{}", answer.body);
    assert_eq!(
        answer.json()["Moves"].as_array().unwrap().last().unwrap(),
        &json!({
            "Namespace": "default", "JobID": "web", "Group": "web", "Count": 2, "Outcome": "moves",
            "Nodes": ["node-2"], "Text": "2 allocations move to node \"node-2\"",
        })
    );
}
