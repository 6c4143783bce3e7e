//! Warnings of host volumes with a namesake or a second writer.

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
use super::{put, router};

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
    let second = warnings(&router, writer("two", 1, VolumeRequest::default())).await;
    assert!(second.contains("one") && second.contains("does not keep two jobs apart"), "{second}");
}
