//! Following the log of an agent.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use http_body_util::BodyExt as _;
use orch_http::{Agent, AgentLog, Body, LogMonitor, MonitorOptions};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use super::fake_node::{FakeNode, ask};
use super::{agent, get, node_behind, put, small_cluster};

/// A log with one line, which names the agent and the options.
struct FakeLog(&'static str);

struct OneLine(Option<String>);

impl AgentLog for FakeLog {
    fn monitor(&self, options: MonitorOptions) -> Box<dyn LogMonitor> {
        Box::new(OneLine(Some(format!("{} {} {}\n", self.0, options.level, options.as_json))))
    }
}

#[async_trait]
impl LogMonitor for OneLine {
    async fn next_lines(&mut self) -> String {
        match self.0.take() {
            Some(line) => line,
            None => std::future::pending().await,
        }
    }
}

fn named(name: &'static str, mut agent: Agent) -> Router {
    agent.info.config = serde_json::json!({ "NodeName": name });
    orch_http::router(Agent { log: Some(Arc::new(FakeLog(name))), ..agent })
}

async fn serve(router: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    addr
}

async fn open(router: &Router, query: &str) -> orch_http::Response {
    let request = http::Request::get(format!("/v1/agent/monitor?{query}")).body(Body::empty()).unwrap();
    router.clone().oneshot(request).await.unwrap()
}

async fn first_chunk(router: &Router, query: &str) -> String {
    let frame = open(router, query).await.into_body().frame().await.unwrap().unwrap();
    String::from_utf8(frame.into_data().unwrap().to_vec()).unwrap()
}

#[tokio::test]
async fn a_monitor_gets_frames_or_plain_lines_of_its_level() {
    let router = named("one", agent(Some(small_cluster()), None, None));
    assert_eq!(first_chunk(&router, "").await, r#"{"Data":"b25lIGluZm8gZmFsc2UK","FileEvent":"log"}"#);
    assert_eq!(first_chunk(&router, "plain=true&log_level=DEBUG&log_json=true").await, "one debug true\n");
    for query in ["log_level=loud", "plain=maybe", "node_id=a&server_id=b", "server_id=absent"] {
        assert!(open(&router, query).await.status().is_client_error(), "{query}");
    }
}

#[tokio::test]
async fn a_place_for_a_monitor_is_free_again_when_its_reader_leaves() {
    let router = named("one", agent(Some(small_cluster()), None, None));
    let mut monitors = Vec::new();
    for _ in 0..32 {
        monitors.push(open(&router, "").await);
    }
    assert_eq!(open(&router, "").await.status(), 429);
    assert_eq!(monitors.pop().unwrap().status(), 200);
    assert_eq!(open(&router, "").await.status(), 200);
}

#[tokio::test]
async fn every_agent_reaches_the_log_of_every_other_and_the_metadata_of_nodes() {
    let servers = small_cluster();
    let id = orch_model::testing::node(1).build().id;
    let leader = named("leader", agent(Some(servers.clone()), None, None));
    let follower = servers.follower(serve(leader.clone()).await);
    let follower = named("follower", agent(Some(follower), None, None));
    let node = Arc::new(FakeNode { id, ..node_behind(Some(serve(follower.clone()).await)) });
    let client = named("client", agent(None, Some(node), None));
    let address = serve(client.clone()).await;
    servers.agents.lock().insert(id, address);
    let of_node = format!("node_id={id}");
    for (asked, query, expected) in [
        (&client, "", "client"),
        (&client, "server_id=leader", "leader"),
        (&client, "server_id=two", "follower"),
        (&follower, "server_id=one.global", "leader"),
        (&follower, "server_id=2", "follower"),
        (&leader, of_node.as_str(), "client"),
    ] {
        assert_eq!(first_chunk(asked, &format!("plain=true&{query}")).await, format!("{expected} info false\n"));
    }
    for (asked, server, expected) in
        [(&client, "leader", "leader"), (&client, "two", "follower"), (&follower, "", "follower")]
    {
        let described = get(asked, &format!("/v1/agent/self?server_id={server}")).await.json();
        assert_eq!(described["config"]["NodeName"], expected);
    }
    let body = format!(r#"{{"NodeID":"{id}", "Meta":{{"a":"1", "b":null}}}}"#);
    let applied = put(&leader, "/v1/client/metadata", &body).await.json();
    assert_eq!(applied["Dynamic"], serde_json::json!({ "a": "1", "b": null }));
    assert_eq!(put(&client, "/v1/client/metadata", "{}").await.body, "missing required Meta object");
}

#[tokio::test]
async fn a_request_that_an_older_client_sends_back_does_not_go_in_circles() {
    let servers = small_cluster();
    let id = orch_model::testing::node(1).build().id;
    let router = named("one", agent(Some(servers.clone()), None, None));
    let server = serve(router.clone()).await;
    let older = serve(Router::new().fallback(move |request: orch_http::Request| ask(server, request))).await;
    servers.agents.lock().insert(id, older);
    let answer = get(&router, &format!("/v1/agent/monitor?node_id={id}")).await;
    assert!(answer.status == 501 && answer.body.contains("run a newer orch"), "{}", answer.body);
}
