//! The merged log of a job, with nodes behind their own routers.

use std::sync::Arc;

use axum::Router;
use futures::{StreamExt as _, stream};
use http::StatusCode;
use http_body_util::BodyExt as _;
use orch_api::Time;
use orch_api::job_logs::{JobLogLine, NodeLogLine, NodeLogQuery};
use orch_http::Body;
use orch_model::node::NodeStatus;
use orch_model::plan::{Placement, Plan};
use orch_model::{NodeId, RaftId, Timestamp, testing};
use orch_node_api::job_logs::{LineFilter, LogLineStream};
use orch_state::Command;
use orch_state::commands::{NodeTransition, NodeTransitions, RegisterNode};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use super::fake_node::FakeNode;
use super::servers::{NODE_SECRET, Servers, alloc_id, placement};
use super::{access, answer_of, get, node_behind, router, routers, send};

const LOG: &str = "/v1/orch/job-logs?job=web";

/// The lines of a fake node with allocation N: `line N` at second N and `line 1N` at second 10 + N.
///
/// They belong to the first job `web` in the default namespace.
pub fn lines_of(node: &FakeNode, query: &NodeLogQuery, filter: &LineFilter) -> LogLineStream {
    let number = i64::try_from(node.alloc.as_uuid().as_u128()).unwrap();
    let line = |second: i64| NodeLogLine {
        order: second * 1_000_000_000,
        line: JobLogLine {
            time: Time(Timestamp(second * 1_000_000_000)),
            allocation: node.alloc.to_string(),
            task: "app".into(),
            stream: "stdout".into(),
            text: format!("line {second}"),
            ..JobLogLine::default()
        },
    };
    let is_asked = query.namespace == "default" && query.job == "web" && query.job_created_from <= CREATED;
    let mut lines = vec![line(number), line(10 + number)];
    lines.retain(|line| is_asked && line.order >= query.since.0.0 && filter(&line.line.text));
    let past = stream::iter(lines).chain(stream::iter([NodeLogLine::default()]));
    if query.follow { past.chain(stream::pending()).boxed() } else { past.boxed() }
}

/// Index at which [`cluster`] creates the job.
const CREATED: u64 = 3;

fn node_id(number: u32) -> NodeId {
    testing::node(number).build().id
}

/// Job `web`, with allocation N on node N for each N up to `nodes`.
pub async fn cluster(nodes: u32) -> Arc<Servers> {
    let servers = Servers::new();
    assert_eq!(servers.register(testing::job("web", 9), 1000).create_index.0, CREATED);
    for number in 1..=nodes {
        add_node(&servers, number).await;
    }
    servers
}

async fn add_node(servers: &Servers, number: u32) {
    let node = FakeNode { id: node_id(number), alloc: alloc_id(number), ..node_behind(None) };
    serve(servers, number, routers(None, Some(Arc::new(node)), None).servers).await;
    if number > 1 {
        let description = Arc::new(testing::node(number).description());
        let register = RegisterNode { node_id: node_id(number), description, server: RaftId(1), seed: number.into() };
        servers.write(Command::RegisterNode(register));
    }
    let placements = vec![Placement { node_id: node_id(number), ..placement(number) }];
    servers.commit(Plan { placements, ..servers.plan(&testing::job("web", 9).key(), 1000) });
}

async fn serve(servers: &Servers, number: u32, router: Router) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    servers.agents.lock().insert(node_id(number), listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
}

/// The text or error of each line; `-` for a heartbeat.
fn texts(body: &str) -> Vec<String> {
    let text = |line: Value| line["Text"].as_str().or(line["Error"].as_str()).unwrap_or("-").to_owned();
    body.lines().map(|line| text(serde_json::from_str(line).unwrap())).collect()
}

#[tokio::test]
async fn the_answers_of_nodes_are_merged_by_time() {
    let router = router(Some(cluster(2).await), None);
    let all = get(&router, LOG).await.body;
    assert_eq!(texts(&all), ["line 1", "line 2", "line 11", "line 12", "-"]);
    let first = json!({
        "Time": "1970-01-01T00:00:01Z", "Allocation": alloc_id(1), "Task": "app", "Stream": "stdout", "Text": "line 1",
    });
    assert_eq!(serde_json::from_str::<Value>(all.lines().next().unwrap()).unwrap(), first);
    assert!(all.ends_with("\n{}\n"), "{all}");
    for (query, expected) in [
        ("tail=3", &["line 2", "line 11", "line 12", "-"][..]),
        ("grep=2$", &["line 2", "line 12", "-"]),
        ("since=1970-01-01T00:00:11Z", &["line 11", "line 12", "-"]),
        ("since=10m", &["-"]),
        (&format!("alloc={}", alloc_id(2)), &["line 2", "line 12", "-"]),
    ] {
        assert_eq!(texts(&get(&router, &format!("{LOG}&{query}")).await.body), expected, "{query}");
    }
}

#[tokio::test]
async fn nodes_that_are_down_or_older_give_an_error_for_their_allocations() {
    let servers = cluster(3).await;
    serve(&servers, 2, Router::new()).await;
    let epoch = servers.state().node(&node_id(3)).unwrap().session.epoch;
    let down = NodeTransition {
        node_id: node_id(3),
        epoch,
        status: NodeStatus::Down,
        description: String::new(),
        left: false,
    };
    servers.write(Command::NodeTransitions(NodeTransitions { transitions: vec![down], seed: 77 }));
    let body = get(&router(Some(servers), None), LOG).await.body;
    assert_eq!((&texts(&body)[..2], body.lines().count()), (&["line 1".to_owned(), "line 11".to_owned()][..], 5));
    for error in [
        json!({ "Allocation": alloc_id(2), "Error": "node node-2 or its server runs an older orch: use `orch alloc logs`" }),
        json!({ "Allocation": alloc_id(3), "Error": "node node-3 is down or disconnected", "SilentNode": "node-3" }),
    ] {
        assert!(body.contains(&error.to_string()), "{body}");
    }
}

#[tokio::test]
async fn a_node_that_gets_an_allocation_later_joins_a_followed_log() {
    let servers = cluster(1).await;
    let request = http::Request::get(format!("{LOG}&follow=true")).body(Body::empty()).unwrap();
    let mut body = router(Some(Arc::clone(&servers)), None).oneshot(request).await.unwrap().into_body();
    add_node(&servers, 2).await;
    let mut lines = Vec::new();
    while lines.len() < 4 {
        let bytes = body.frame().await.unwrap().unwrap().into_data().unwrap();
        lines.extend(texts(std::str::from_utf8(&bytes).unwrap()).into_iter().filter(|text| text != "-"));
    }
    assert_eq!(lines, ["line 1", "line 11", "line 2", "line 12"]);
}

#[tokio::test]
async fn a_silent_node_is_named_when_it_has_returned_with_its_lines() {
    let servers = cluster(1).await;
    let address = servers.agents.lock().remove(&node_id(1)).unwrap();
    let request = http::Request::get(format!("{LOG}&follow=true")).body(Body::empty()).unwrap();
    let mut body = router(Some(Arc::clone(&servers)), None).oneshot(request).await.unwrap().into_body();
    servers.agents.lock().insert(node_id(1), address);
    let mut text = String::new();
    while !text.contains(r#"{"ReturnedNode":"node-1"}"#) {
        text.push_str(std::str::from_utf8(&body.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap());
    }
    assert!(text.lines().next().unwrap().contains(r#""SilentNode":"node-1""#), "{text}");
    assert!(text.contains("line 11"), "{text}");
}

#[tokio::test]
async fn a_purge_hides_the_logs_of_a_job_and_nodes_can_ask_about_it() {
    let servers = cluster(1).await;
    let routers = routers(Some(Arc::clone(&servers)), None, None);
    let job = |id: &str, parent: &str, created: u64| json!({ "Namespace": "default", "ID": id, "Parent": parent, "CreateIndex": created });
    let (web, child) = (job("web", "", CREATED), job("web/periodic-1", "web", CREATED + 1));
    let kept = json!({ "Jobs": [web, child, job("collected", "", 1), job("web", "", 999)] }).to_string();
    let ask = async |secret: &str| {
        let request = http::Request::put(format!("/v1/internal/purges?node_id={}", node_id(1)));
        let request = request.header("x-orch-node-secret", secret).body(Body::from(kept.clone())).unwrap();
        answer_of(&routers.clients, request).await
    };
    assert_eq!(ask(NODE_SECRET).await.json()["Jobs"], Value::Null);
    send(&routers.users, http::Method::DELETE, "/v1/job/web?purge=true", "").await;
    assert_eq!(ask(NODE_SECRET).await.json()["Jobs"], json!([web, child]));
    assert_eq!(ask("another").await.status, StatusCode::FORBIDDEN);
    assert_eq!(get(&routers.users, LOG).await.status, StatusCode::NOT_FOUND);
    servers.register(testing::job("web", 1), 1001);
    assert_eq!(get(&routers.users, LOG).await.body, "{}\n");
}

#[tokio::test]
async fn the_log_needs_read_logs_in_the_namespace_of_the_job() {
    let servers = cluster(1).await;
    let router = access::router(&servers);
    for (rules, query, status) in [
        (r#"namespace "default" { capabilities = ["read-logs"] }"#, "", 200),
        (r#"namespace "default" { policy = "read" }"#, "", 403),
        (r#"namespace "other" { capabilities = ["read-logs"] }"#, "", 403),
        (r#"namespace "other" { capabilities = ["read-logs"] }"#, "&namespace=other", 404),
        (r#"namespace "other" { capabilities = ["read-logs"] }"#, "&namespace=*", 400),
    ] {
        let answer =
            access::ask(&router, "GET", &format!("{LOG}{query}"), &access::token_for(&servers, rules), "").await;
        assert_eq!((answer.status.as_u16(), answer.body.contains("line 1")), (status, status == 200), "{rules}{query}");
    }
}

#[tokio::test]
async fn malformed_parameters_are_named() {
    let router = router(Some(cluster(0).await), None);
    for (query, message) in [
        ("type=both", "type must be"),
        ("since=yesterday", "since must be"),
        ("since=-5m", "since must be"),
        ("tail=100001", "at most 100000"),
        ("grep=(", "grep is not a regular expression"),
        ("grep=.%7B1000%7D", "grep is too complex"),
        (&format!("grep={}", "a".repeat(1025)), "longer than 1024"),
    ] {
        let answer = get(&router, &format!("{LOG}&{query}")).await;
        assert!(answer.status == StatusCode::BAD_REQUEST && answer.body.contains(message), "{query}: {}", answer.body);
    }
}
