//! The router over handles in memory. But for the typed client's test: no sockets, no clock but the paused one.

#![allow(clippy::unwrap_used, missing_debug_implementations, unreachable_pub, reason = "tests")]

mod fake_node;
mod fake_task;

mod access;
mod acl;
mod audit;
mod blocking;
mod client;
mod cross_site;
mod deployments;
mod description;
mod drain_preview;
mod edits;
mod events;
mod expectations;
mod fuzzy_search;
mod identities;
mod intentions;
mod interactive;
mod job_logs;
mod job_policies;
mod job_statuses;
mod large_jobs;
mod logins;
mod malformed;
mod mesh;
mod monitor;
mod namespaces_and_pools;
mod new_cluster;
mod notifiers;
mod operator;
mod overview;
mod reads;
mod route_claims;
mod route_urls;
mod routing;
mod scaling;
mod servers;
mod services;
mod simulation;
mod sizing;
mod stats;
mod task_keys;
mod tenants;
mod ui;
mod usage;
mod variable_use;
mod variables;
mod versions;
mod volume_warnings;
mod volumes;
mod warnings;
mod why;
mod writes;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use metrics_exporter_prometheus::PrometheusHandle;
use orch_http::{Agent, AgentInfo, Body, ControlPlane, LocalNode, Request, Routers};
use orch_model::allocation::AllocPort;
use orch_model::job::{NetworkResource, Port, UpdateStrategy};
use orch_model::plan::{Placement, Plan};
use orch_model::{AllocId, Job, NodeId};
use serde_json::Value;
use tower::ServiceExt as _;
use uuid::Uuid;

use fake_node::FakeNode;
use fake_task::FakeTask;
use servers::{Servers, placement};

/// The body and head of an answer.
struct Answer {
    status: StatusCode,
    headers: http::HeaderMap,
    body: String,
}

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

fn router(control: Option<Arc<Servers>>, local: Option<Arc<FakeNode>>) -> Router {
    router_with_metrics(control, local, None)
}

fn router_with_metrics(
    control: Option<Arc<Servers>>,
    local: Option<Arc<FakeNode>>,
    metrics: Option<PrometheusHandle>,
) -> Router {
    routers(control, local, metrics).users
}

fn routers(control: Option<Arc<Servers>>, local: Option<Arc<FakeNode>>, metrics: Option<PrometheusHandle>) -> Routers {
    orch_http::routers(agent(control, local, metrics))
}

fn agent(control: Option<Arc<Servers>>, local: Option<Arc<FakeNode>>, metrics: Option<PrometheusHandle>) -> Agent {
    let mut info = AgentInfo {
        name: "one".into(),
        region: "global".into(),
        datacenter: "dc1".into(),
        serves_prometheus: metrics.is_some(),
        response_headers: vec![(http::HeaderName::from_static("x-extra"), http::HeaderValue::from_static("yes"))],
        ..AgentInfo::default()
    };
    info.acl.mode = orch_http::AccessMode::Open;
    info.admission.drivers = vec!["mock_driver"];
    info.allowed_hosts.configured = vec!["ui.example.org".into()];
    Agent {
        control: control.map(|control| control as Arc<dyn ControlPlane>),
        local: local.map(|local| local as Arc<dyn LocalNode>),
        info,
        metrics: metrics.map(|recorded| Arc::new(move || recorded.render()) as _),
        log: None,
        diagnostics: None,
        audit: None,
        parse_job: Arc::new(|request| match request.job_hcl.as_str() {
            "job \"web\" {}" => Ok(Job { id: "web".into(), ..Job::default() }),
            _ => Err(orch_http::ParseFailure { message: "1:1: expected a job block".into(), errors: Vec::new() }),
        }),
    }
}

async fn send(router: &Router, method: Method, uri: &str, body: &str) -> Answer {
    answer_of(router, http::Request::builder().method(method).uri(uri).body(Body::from(body.to_owned())).unwrap()).await
}

async fn answer_of(router: &Router, request: Request) -> Answer {
    let response = router.clone().oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let body = String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap();
    Answer { status: parts.status, headers: parts.headers, body }
}

async fn get(router: &Router, uri: &str) -> Answer {
    send(router, Method::GET, uri, "").await
}

async fn put(router: &Router, uri: &str, body: &str) -> Answer {
    send(router, Method::PUT, uri, body).await
}

fn uuid(number: u32) -> Uuid {
    Uuid::from_u128(u128::from(number))
}

/// A job of two instances with a port each, replaced one after the other.
fn job(id: &str) -> Job {
    let mut job = orch_model::testing::job(id, 2);
    let port = Port { label: "http".into(), to: 8080, ..Port::default() };
    job.task_groups[0].update = Some(UpdateStrategy { max_parallel: Some(1), ..UpdateStrategy::default() });
    job.task_groups[0].networks = vec![NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() }];
    job
}

/// A job `web` with two allocations on the one node, placed by evaluation 1000.
fn small_cluster() -> Arc<Servers> {
    let servers = Servers::new();
    servers.register(job("web"), 1000);
    let address = "192.0.2.10".parse().unwrap();
    let placed = |number, value| Placement {
        ports: [AllocPort { ask: 0, value, address, ignore_collision: false }].into_iter().collect(),
        ..placement(number)
    };
    servers
        .commit(Plan { placements: vec![placed(1, 23456), placed(2, 23457)], ..servers.plan(&job("web").key(), 1000) });
    servers
}

/// The same with five instances, to be another version.
fn larger_job(id: &str) -> Job {
    let mut job = job(id);
    job.task_groups[0].count = 5;
    job
}

/// The client that runs the first of the allocations, with a session with `server`.
fn node_behind(server: Option<SocketAddr>) -> FakeNode {
    let id = NodeId::from_uuid(uuid(2));
    let alloc = AllocId::from_uuid(uuid(1));
    FakeNode {
        id,
        alloc,
        healthy: true,
        task: FakeTask::default(),
        server,
        access_mode: Some(orch_http::AccessMode::Open),
    }
}

fn small_node() -> Arc<FakeNode> {
    Arc::new(node_behind(None))
}
