//! The graph of calls, checks of a call's path, and links through NAT.

use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use http::Uri;
use orch_api::mesh::{MeshCheckRequest, MeshGraph};
use orch_http::local::MeshRelay;
use orch_http::{Body, Error};
use orch_model::mesh::{
    CheckStep, ENDPOINT_ATTRIBUTE, HUB_ATTRIBUTE, MAX_EDGES, MeshEdge, MeshName, RendezvousOrder, RendezvousRequest,
};
use orch_model::node::{HEARTBEAT_INTERVAL_ATTRIBUTE, NodeDescription};
use orch_model::plan::{Placement, Plan};
use orch_model::seed::Seed;
use orch_model::{AllocId, Job, NodeId, RaftId, Timestamp, testing};
use orch_scheduler::Memo;
use orch_state::Command;
use orch_state::commands::RegisterNode;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::access::{self, ask, new_token, token_for};
use super::client::client_of;
use super::fake_node::FakeNode;
use super::job_logs::cluster;
use super::servers::{NODE_SECRET, Servers, alloc_id, placement};
use super::{Answer, answer_of, put, router, routers};

const HUB: (&str, &str) = (HUB_ATTRIBUTE, "true");
const TOKEN: [u8; 16] = [7; 16];

/// Its answers repeat the requests.
#[async_trait]
impl MeshRelay for FakeNode {
    async fn check_mesh(&self, alloc: AllocId, request: MeshCheckRequest) -> Result<Vec<CheckStep>, Error> {
        assert_eq!(alloc, self.alloc);
        Ok(vec![CheckStep { detail: format!("{}:{}", request.host, request.port), ..CheckStep::default() }])
    }
    async fn rendezvous(&self, order: RendezvousOrder) -> Result<(), String> {
        Err(format!("{} {order:?}", self.id))
    }
    fn mesh_edges(&self) -> Vec<MeshEdge> {
        let pairs = [("web", "bank/db"), ("@ingress", "web"), ("/other", "/other")];
        pairs.map(|(source, destination)| edge(source, destination, 1)).into()
    }
}

pub fn edge(source: &str, destination: &str, connections: u64) -> MeshEdge {
    let [source, destination] = [source, destination].map(|name| MeshName::source(name, "default"));
    MeshEdge { source, destination, connections, ..MeshEdge::default() }
}

pub fn mesh_job(id: &str, services: Value) -> Job {
    let mut job = testing::job(id, 9);
    job.task_groups[0].networks = serde_json::from_value(json!([{ "Mode": "mesh" }])).unwrap();
    job.task_groups[0].services = serde_json::from_value(services).unwrap();
    job
}

fn node_id(number: u32) -> NodeId {
    testing::node(number).build().id
}

fn add_attributes(servers: &Servers, number: u32, attributes: &[(&str, &str)]) {
    let node_id = node_id(number);
    let mut description = NodeDescription::clone(&servers.state().node(&node_id).unwrap().described);
    description.attributes.extend(attributes.iter().map(|&(key, value)| (key.into(), value.into())));
    let description = Arc::new(description);
    servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 1 }));
}

/// Nodes 1 and 2 answer, 3 is silent, 4 and 5 are at the edge, and 6 has no allocation in the mesh.
async fn calling_cluster() -> Arc<Servers> {
    let servers = cluster(6).await;
    for number in [4, 5] {
        add_attributes(&servers, number, &[(HEARTBEAT_INTERVAL_ATTRIBUTE, "5m")]);
    }
    servers.agents.lock().remove(&node_id(3));
    let job = servers.register(mesh_job("shop", json!([])), 1);
    let placements =
        (1..=5).map(|number| Placement { node_id: node_id(number), index: number, ..placement(10 + number) });
    servers.commit(Plan { placements: placements.collect(), ..servers.plan(&job.key(), 1) });
    servers
}

async fn graph(servers: &Arc<Servers>) -> MeshGraph {
    client_of(router(Some(servers.clone()), None)).await.mesh_graph().await.unwrap()
}

#[tokio::test]
async fn the_graph_sums_the_nodes_that_can_have_calls() {
    let servers = calling_cluster().await;
    let edges = vec![edge("@ingress", "web", 2), edge("web", "bank/db", 2)];
    assert_eq!(graph(&servers).await, MeshGraph { seconds: 60, edges, missing_nodes: vec!["node-3".into()] });
    servers.register(mesh_job("site", json!([{ "Name": "site", "Tags": ["urlprefix-/"] }])), 2);
    assert_eq!(graph(&servers).await.edges[0].connections, 3, "node 6 may run an ingress");
}

#[tokio::test]
async fn a_tenant_sees_only_the_edges_with_an_end_in_its_namespaces() {
    let servers = calling_cluster().await;
    let router = access::router(&servers);
    let seen = async |token: String| ask(&router, "GET", "/v1/orch/mesh?namespace=*", &token, "").await.json();
    let all_but_default = "namespace \"*\" { policy = \"read\" }\nnamespace \"default\" { policy = \"deny\" }";
    let expected = json!({ "Seconds": 60, "Edges": [edge("web", "bank/db", 2)], "MissingNodes": [] });
    assert_eq!(seen(token_for(&servers, all_but_default)).await, expected);
    assert_eq!(seen(new_token(&servers, &[], None).1).await["Edges"][2], json!(edge("/other", "/other", 2)));
}

#[tokio::test]
async fn the_quietest_edges_beyond_the_limit_are_summed() {
    let servers = calling_cluster().await;
    let edges: Vec<_> = (1..).take(MAX_EDGES + 2).map(|calls| edge("web", &format!("db-{calls}"), calls)).collect();
    let answer = json!(edges).to_string();
    *servers.all_nodes.lock() = Some(Router::new().fallback(move || std::future::ready(answer.clone())));
    assert_eq!(graph(&servers).await.edges[MAX_EDGES..], [edge("/other", "/other", 3 * (1 + 2))]);
}

#[tokio::test]
async fn a_check_runs_on_the_node_of_its_allocation() {
    let client = client_of(router(Some(cluster(2).await), None)).await;
    let alloc = alloc_id(2).to_string();
    let check = async |host: &str, port| client.check_mesh(&alloc, &MeshCheckRequest { host: host.into(), port }).await;
    assert_eq!(check("db", 5432).await.unwrap()[0].detail, "db:5432");
    for (host, port) in [("db", 0), ("", 80), (&"a".repeat(254), 80)] {
        assert!(check(host, port).await.unwrap_err().to_string().contains("needs a host"));
    }
}

#[tokio::test]
async fn job_why_says_in_words_what_a_node_needs_for_the_mesh() {
    let servers = Servers::new();
    let router = router(Some(servers.clone()), None);
    let registered = put(&router, "/v1/jobs", &json!({ "Job": mesh_job("shop", json!([])) }).to_string()).await;
    assert_eq!(registered.status, 200, "{}", registered.body);
    let assert_says = |words: &str| {
        let state = servers.state();
        let row = state.jobs().next().unwrap();
        let unplaced =
            orch_scheduler::unplaced(&state, &row.job.key(), Timestamp(0), Seed::new(1), &mut Memo::default());
        let why =
            orch_explain::Explainer::new(&state, orch_explain::Audience::Reader, Timestamp(0)).job(row, &unplaced);
        let why = json!(why).to_string();
        assert!(why.contains(words) && !why.contains("${attr"), "{why}");
    };
    assert_says("no mesh (they need an agent as root");
    for plugin in ["bridge", "firewall", "host-local", "loopback", "portmap"] {
        add_attributes(&servers, 1, &[(&format!("plugins.cni.version.{plugin}"), "1.0.0")]);
    }
    assert_says("a kernel with tproxy, and a recent orch");
}

/// Node 1 asks for a link to node 2, under access control.
async fn rendezvous(servers: &Arc<Servers>, (header, secret): (&str, &str), via_hub: bool) -> Answer {
    let body = json!(RendezvousRequest { callee: node_id(2), token: TOKEN, via_hub }).to_string();
    let request = http::Request::put(format!("/v1/internal/rendezvous?node_id={}", node_id(1))).header(header, secret);
    answer_of(&access::routers(Some(servers.clone()), None).clients, request.body(Body::from(body)).unwrap()).await
}

async fn arranged(servers: &Arc<Servers>, via_hub: bool) -> Result<Option<String>, String> {
    serde_json::from_value(rendezvous(servers, ("x-orch-node-secret", NODE_SECRET), via_hub).await.json()).unwrap()
}

fn dial(endpoint: &str) -> RendezvousOrder {
    RendezvousOrder::Dial { endpoint: endpoint.parse().unwrap(), token: TOKEN }
}

#[tokio::test]
async fn the_order_to_dial_back_reaches_a_callee_at_another_server() {
    let holder = cluster(2).await;
    assert!(arranged(&holder, false).await.unwrap_err().contains("no endpoint"));
    add_attributes(&holder, 1, &[(ENDPOINT_ATTRIBUTE, "192.0.2.1:4650")]);
    let asked = holder.fork();
    *asked.all_nodes.lock() = Some(access::routers(Some(holder.clone()), None).servers);
    assert_eq!(arranged(&asked, false).await, Err(format!("{} {:?}", node_id(2), dial("192.0.2.1:4650"))));
    holder.agents.lock().remove(&node_id(2));
    assert!(arranged(&asked, false).await.unwrap_err().contains("not connected"));
}

#[tokio::test]
async fn the_callee_dials_the_first_hub_that_takes_the_token() {
    let servers = cluster(3).await;
    let orders = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&orders);
    *servers.all_nodes.lock() = Some(Router::new().fallback(move |uri: Uri, body: String| {
        let node = (1..=3).find(|number| uri.to_string().ends_with(&node_id(*number).to_string())).unwrap();
        record.lock().push((node, serde_json::from_str::<RendezvousOrder>(&body).unwrap()));
        std::future::ready(if node == 3 { r#"{"Err": "full"}"# } else { r#"{"Ok": null}"# })
    }));
    assert!(arranged(&servers, true).await.unwrap_err().starts_with("no node is a hub"));
    add_attributes(&servers, 3, &[HUB, (ENDPOINT_ATTRIBUTE, "192.0.2.3:4650")]);
    assert_eq!(arranged(&servers, true).await.unwrap_err(), "hub node-3: full");
    // As an end of the link, this hub is tried last.
    add_attributes(&servers, 1, &[HUB, (ENDPOINT_ATTRIBUTE, "192.0.2.1:4650")]);
    assert_eq!(arranged(&servers, true).await, Ok(Some("192.0.2.1:4650".into())));
    let join = RendezvousOrder::Join { token: TOKEN, probes_often: true };
    assert_eq!(*orders.lock(), [(3, join), (3, join), (1, join), (2, dial("192.0.2.1:4650"))]);
}

#[tokio::test]
async fn no_user_can_make_a_node_dial() {
    let servers = cluster(2).await;
    let (_, management) = new_token(&servers, &[], None);
    for header in ["x-nomad-token", "x-orch-node-secret"] {
        assert_eq!(rendezvous(&servers, (header, &management), false).await.status, 403);
    }
    let open = routers(Some(servers), None, None);
    let uri = format!("/v1/client/rendezvous?node_id={}", node_id(2));
    for (router, status) in [(open.users, 404), (open.clients, 404), (open.servers, 200)] {
        assert_eq!(put(&router, &uri, &json!(dial("192.0.2.1:4650")).to_string()).await.status, status);
    }
}
