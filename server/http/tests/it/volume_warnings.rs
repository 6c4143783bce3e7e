//! Host volumes with a namesake or a second writer.

use std::sync::Arc;

use axum::Router;
use orch_model::job::VolumeRequest;
use orch_model::node::{NodeDescription, NodeVolume};
use orch_model::plan::{Placement, Plan};
use orch_model::testing::{self, host_volume};
use orch_model::{HostVolume, Job, NodeId, RaftId};
use orch_state::Command;
use orch_state::commands::RegisterNode;
use serde_json::json;

use super::servers::{Servers, placement};
use super::{get, put, router};

fn add_node(servers: &Servers, description: NodeDescription) -> NodeId {
    let node_id = testing::node(2).build().id;
    let description = Arc::new(description);
    servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 1 }));
    node_id
}

fn writer(id: &str, count: i64, request: VolumeRequest) -> Job {
    let mut job = testing::job(id, count);
    let request = VolumeRequest { r#type: "host".into(), source: "data".into(), ..request };
    job.task_groups[0].volumes.insert("data".into(), request);
    job
}

fn shared() -> VolumeRequest {
    VolumeRequest { access_mode: "single-node-writer".into(), ..VolumeRequest::default() }
}

async fn warnings(router: &Router, job: Job) -> String {
    let answer = put(router, "/v1/jobs", &json!({ "Job": job }).to_string()).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.json()["Warnings"].to_string()
}

#[tokio::test]
async fn a_second_volume_of_one_name_is_warned_of_unless_the_job_is_bound_to_its_own() {
    let servers = Servers::new();
    let node_id = add_node(&servers, testing::node(2).description());
    servers.make_volume(HostVolume { node_id, ..host_volume(7, "data") }).unwrap();
    let router = router(Some(servers), None);
    let db = |sticky| writer("db", 1, VolumeRequest { sticky, ..VolumeRequest::default() });
    assert!(!warnings(&router, db(false)).await.contains("sticky"));

    let capabilities = json!([{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]);
    let wanted = json!({"Volume": {"Name": "data", "RequestedCapabilities": capabilities}});
    let second = put(&router, "/v1/volume/host/create", &wanted.to_string()).await.json();
    assert!(second["Warnings"].as_str().unwrap().contains("may start on either"), "{second}");
    assert!(warnings(&router, db(false)).await.contains("2 nodes have a volume of this name"));
    assert!(!warnings(&router, db(true)).await.contains("sticky"));
}

#[tokio::test]
async fn a_second_writer_of_a_configured_volume_is_warned_of() {
    let servers = Servers::new();
    let mut description = testing::node(2).description();
    description.host_volumes.insert("data".into(), NodeVolume { path: "/srv".into(), read_only: false, id: None });
    let node_id = add_node(&servers, description);
    let router = router(Some(Arc::clone(&servers)), None);
    let single = VolumeRequest { access_mode: "single-node-single-writer".into(), ..VolumeRequest::default() };
    assert!(warnings(&router, writer("one", 2, single.clone())).await.contains("waits until the first has ended"));
    assert!(!warnings(&router, writer("one", 1, single.clone())).await.contains("single-writer"));

    let key = writer("one", 1, single).key();
    servers.commit(Plan { placements: vec![Placement { node_id, ..placement(1) }], ..servers.plan(&key, 1000) });
    let second = warnings(&router, writer("two", 1, shared())).await;
    assert!(second.contains("one") && second.contains("does not keep two jobs apart"), "{second}");
}

#[tokio::test]
async fn a_scale_may_not_add_a_writer_without_an_access_mode() {
    let servers = Servers::new();
    servers.register(writer("db", 3, VolumeRequest::default()), 1001);
    let router = router(Some(servers), None);
    let scale = async |count: u32| {
        put(&router, "/v1/job/db/scale", &json!({"Count": count, "Target": {"Group": "web"}}).to_string()).await
    };
    for count in [2, 0, 1] {
        assert_eq!(scale(count).await.status, 200, "{count}");
    }
    let refused = scale(2).await;
    assert!(refused.status == 400 && refused.body.contains("access_mode = "), "{}", refused.body);

    warnings(&router, writer("db", 1, shared())).await;
    assert_eq!(scale(2).await.status, 200);
}

#[tokio::test]
async fn a_stored_job_with_two_writers_is_a_problem_until_it_states_its_mode() {
    let servers = Servers::new();
    servers.register(writer("db", 2, VolumeRequest::default()), 1001);
    let router = router(Some(servers), None);
    let risks = async || {
        let overview = get(&router, "/v1/orch/overview").await.json();
        let problems = overview["Problems"].as_array().unwrap().iter();
        problems.filter(|problem| problem["State"] == "at_risk").map(|problem| problem["Text"].to_string()).collect()
    };
    let listed: Vec<_> = risks().await;
    assert!(listed.len() == 1 && listed[0].contains("access_mode = "), "{listed:?}");

    warnings(&router, writer("db", 2, shared())).await;
    assert_eq!(risks().await, [""; 0]);
}
