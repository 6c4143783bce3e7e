//! The past of jobs and nodes.

use http::StatusCode;
use orch_model::node::NodeStatus;
use orch_model::testing;
use orch_model::timeline::{GroupTimeline, NodeTimeline, Slot, TimelineQuery};
use orch_state::Command;
use orch_state::commands::{NodeTransition, NodeTransitions};
use serde_json::{Value, json};

use super::job_logs::cluster;
use super::{get, router};

/// In each slot, the machine has used 100 MiB, and the group `web` 10 MiB.
pub fn timeline_of(query: &TimelineQuery) -> NodeTimeline {
    let slots = |mib: u64| {
        let slot = |number| Slot { number, seconds: 30, kib_seconds: 30 * 1024 * mib, ..Slot::default() };
        (query.first_slot..query.first_slot + query.resolution.slots()).map(slot).collect()
    };
    let group = GroupTimeline { name: "web".into(), slots: slots(10), versions: Vec::new() };
    NodeTimeline { machine: slots(100), disk: slots(900), groups: query.groups.iter().map(|_| group.clone()).collect() }
}

fn missing(stats: &Value) -> Value {
    stats["Missing"].as_array().unwrap().iter().map(|node| json!([node["Name"], node["Reason"]])).collect()
}

#[tokio::test]
async fn the_curves_of_nodes_are_added_up_and_absent_nodes_are_named() {
    let servers = cluster(3).await;
    let router = router(Some(servers.clone()), None);
    let index = servers.state().last_index();
    let whole = get(&router, "/v1/orch/job/web/stats?since=1m").await.json();
    assert_eq!((&whole["Total"]["MemoryMB"], missing(&whole)), (&json!([30.0, 30.0]), json!([])));
    assert_eq!(servers.state().last_index(), index);

    let of_one = get(&router, &format!("/v1/orch/job/web/stats?since=1m&node={}", testing::node(2).build().id)).await;
    assert_eq!(of_one.json()["Total"]["MemoryMB"], json!([10.0, 10.0]));

    servers.agents.lock().remove(&testing::node(2).build().id);
    let node_id = testing::node(3).build().id;
    let down = NodeTransition { node_id, epoch: 1, status: NodeStatus::Down, description: String::new(), left: false };
    servers.write(Command::NodeTransitions(NodeTransitions { transitions: vec![down], seed: 4 }));
    let partial = get(&router, "/v1/orch/job/web/stats?since=1m").await.json();
    assert_eq!(partial["Groups"][0]["Curves"]["MemoryMB"], json!([10.0, 10.0]));
    let silent = "has not answered within 2s, or its version keeps no history";
    assert_eq!(missing(&partial), json!([["node-2", silent], ["node-3", "is down"]]));

    let of_lost_node = get(&router, &format!("/v1/orch/node/{node_id}/stats?since=1m")).await.json();
    assert_eq!(of_lost_node["Total"]["MemoryMB"], json!([null, null]), "a node that is away is no zero");
}

#[tokio::test]
async fn a_node_has_the_curves_of_its_machine_and_a_job_only_its_own_groups() {
    let router = router(Some(cluster(1).await), None);
    let day = get(&router, &format!("/v1/orch/node/{}/stats?since=24h", testing::node(1).build().id)).await.json();
    assert_eq!((&day["StepSeconds"], &day["Total"]["MemoryMB"]), (&json!(600), &json!(vec![100.0; 144])));
    assert_eq!(day["DiskMB"], json!(vec![900.0; 144]));
    assert_eq!(get(&router, "/v1/orch/job/web/stats?group=other").await.status, StatusCode::NOT_FOUND);
    assert_eq!(get(&router, "/v1/orch/job/web/stats?since=8d").await.status, StatusCode::BAD_REQUEST);
}
