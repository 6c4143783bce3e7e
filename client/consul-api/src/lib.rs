//! Consul's read API over the services that a node knows, for programs that find services through a Consul agent.
//!
//! Proxies and monitors ask for the list of services, and then for each of them, with blocking queries.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod shapes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::{HeaderName, StatusCode};
use hyper_util::service::TowerToHyperService;
use orch_catalog::{Catalog, in_nearest_namespace};
use orch_model::service::{ServiceRegistration, usable};
use serde::Serialize;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::shapes::{CatalogEntry, HealthCheck, HealthEntry};

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
/// Default and maximum `wait` of a blocking query.
const DEFAULT_WAIT: Duration = Duration::from_secs(300);
const MAX_WAIT: Duration = Duration::from_secs(600);
/// Time for the servers to tell the node about a service that it has not followed before.
const FIRST_ANSWER: Duration = Duration::from_secs(2);
/// Connections served at a time. Further ones wait in the backlog.
const MAX_CONNECTIONS: usize = 10_000;
/// Pause after a failed accept. Without free file descriptors the next one would fail at once.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What the API says about this node.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    pub name: String,
    pub datacenter: String,
}

#[derive(Debug)]
struct Shared {
    catalog: Arc<Catalog>,
    node: NodeFacts,
}

type Parameters = Query<BTreeMap<String, String>>;

/// Answers until the future is dropped.
pub async fn serve(listener: TcpListener, catalog: Arc<Catalog>, node: NodeFacts) {
    let (router, mut connections) = (router(catalog, node), JoinSet::new());
    loop {
        let accepted = tokio::select! {
            Some(_ended) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
        };
        let Ok((stream, _)) = accepted else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        orch_http_server::configure(&stream);
        let service = TowerToHyperService::new(router.clone());
        // Errors are those of the client, such as a closed connection.
        connections
            .spawn(async move { drop(orch_http_server::serve(stream, service, &CancellationToken::new()).await) });
    }
}

fn router(catalog: Arc<Catalog>, node: NodeFacts) -> Router {
    Router::new()
        .route("/v1/agent/self", get(agent))
        .route("/v1/catalog/datacenters", get(datacenters))
        .route("/v1/catalog/services", get(services))
        .route("/v1/catalog/service/{name}", get(catalog_entries))
        .route("/v1/health/service/{name}", get(health_entries))
        .route("/v1/health/state/{state}", get(checks))
        .route("/v1/health/checks/{name}", get(checks_of_service))
        .fallback(unknown)
        .layer(axum::middleware::map_request(refuse_filters))
        .with_state(Arc::new(Shared { catalog, node }))
}

async fn unknown() -> Response {
    let text = "this agent answers questions about services only; key-value pairs are variables in orch\n";
    (StatusCode::NOT_FOUND, text).into_response()
}

/// Ignoring a filter would send the caller's traffic to instances that it has excluded.
async fn refuse_filters(Query(query): Parameters, request: Request) -> Result<Request, (StatusCode, String)> {
    match ["filter", "node-meta"].into_iter().find(|name| query.get(*name).is_some_and(|value| !value.is_empty())) {
        Some(name) => {
            Err((StatusCode::BAD_REQUEST, format!("`{name}` is not supported: use `tag`, `dc` or `passing`\n")))
        }
        None => Ok(request),
    }
}

async fn agent(State(shared): State<Arc<Shared>>) -> Response {
    let NodeFacts { name, datacenter } = &shared.node;
    Json(json!({ "Config": { "Datacenter": datacenter, "NodeName": name }, "Member": { "Name": name } }))
        .into_response()
}

async fn datacenters(State(shared): State<Arc<Shared>>) -> Response {
    Json([&shared.node.datacenter]).into_response()
}

/// Waits until the catalogue is newer than the query's index, as blocking queries do. Returns the present index.
async fn wait(catalog: &Catalog, query: &BTreeMap<String, String>) -> u64 {
    let mut changes = catalog.changes();
    let known: u64 = query.get("index").and_then(|index| index.parse().ok()).unwrap_or(0);
    let wait = query.get("wait").and_then(|wait| parse_wait(wait)).unwrap_or(DEFAULT_WAIT).min(MAX_WAIT);
    // Block only if the index equals ours: indexes are per agent and restart with it. 0 means no index.
    if known > 0 && known == index(*changes.borrow_and_update()) {
        drop(tokio::time::timeout(wait, changes.changed()).await);
    }
    index(*changes.borrow())
}

const fn index(changes: u64) -> u64 {
    changes + 1
}

/// Reads a time such as `30s` or `5m`.
fn parse_wait(text: &str) -> Option<Duration> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let number = number.parse().ok()?;
    match unit {
        "ms" => Some(Duration::from_millis(number)),
        "s" | "" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_secs(number * 60)),
        _ => None,
    }
}

fn answer(index: u64, body: impl Serialize) -> Response {
    ([(INDEX, index.to_string())], Json(body)).into_response()
}

async fn services(State(shared): State<Arc<Shared>>, Query(query): Parameters) -> Response {
    let index = wait(&shared.catalog, &query).await;
    let mut names: BTreeMap<String, Vec<String>> = BTreeMap::new();
    if let Some(list) = wait_for_answer(&shared.catalog, Catalog::list).await {
        for service in list.iter().flat_map(|namespace| &namespace.services) {
            let tags = names.entry(service.service_name.clone()).or_default();
            tags.extend(service.tags.iter().filter(|tag| !tags.contains(tag)).cloned().collect::<Vec<_>>());
        }
    }
    answer(index, names)
}

/// Asks the catalogue, which may have to ask the servers first.
async fn wait_for_answer<T>(catalog: &Catalog, ask: impl Fn(&Catalog) -> Option<T>) -> Option<T> {
    let mut changes = catalog.changes();
    let deadline = Instant::now() + FIRST_ANSWER;
    loop {
        let found = ask(catalog);
        if found.is_some() || !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
            return found;
        }
    }
}

/// The instances of a service, by ID: two lists of them must have one order.
async fn instances(catalog: &Catalog, name: &str, query: &BTreeMap<String, String>) -> Vec<ServiceRegistration> {
    let found = wait_for_answer(catalog, |catalog| catalog.look_up(name)).await;
    let found = found.unwrap_or_default();
    let found = in_nearest_namespace(&found, "default");
    let mut found = if query.contains_key("passing") { usable(found).cloned().collect() } else { found.to_vec() };
    if let Some(tag) = query.get("tag") {
        found.retain(|instance| instance.tags.contains(tag));
    }
    if let Some(datacenter) = query.get("dc").filter(|name| !name.is_empty()) {
        found.retain(|instance| instance.datacenter == *datacenter);
    }
    found
}

async fn catalog_entries(
    State(shared): State<Arc<Shared>>,
    Path(name): Path<String>,
    Query(query): Parameters,
) -> Response {
    let index = wait(&shared.catalog, &query).await;
    let found = instances(&shared.catalog, &name, &query).await;
    answer(index, found.iter().map(CatalogEntry::of).collect::<Vec<_>>())
}

async fn health_entries(
    State(shared): State<Arc<Shared>>,
    Path(name): Path<String>,
    Query(query): Parameters,
) -> Response {
    let index = wait(&shared.catalog, &query).await;
    let found = instances(&shared.catalog, &name, &query).await;
    answer(index, found.iter().map(HealthEntry::of).collect::<Vec<_>>())
}

async fn checks_of_service(
    State(shared): State<Arc<Shared>>,
    Path(name): Path<String>,
    Query(query): Parameters,
) -> Response {
    let index = wait(&shared.catalog, &query).await;
    answer(index, instances(&shared.catalog, &name, &query).await.iter().map(HealthCheck::of).collect::<Vec<_>>())
}

async fn checks(State(shared): State<Arc<Shared>>, Path(state): Path<String>, Query(query): Parameters) -> Response {
    let index = wait(&shared.catalog, &query).await;
    let list = wait_for_answer(&shared.catalog, Catalog::list).await;
    let mut all = Vec::new();
    for service in list.iter().flat_map(|list| list.iter()).flat_map(|namespace| &namespace.services) {
        all.extend(instances(&shared.catalog, &service.service_name, &BTreeMap::new()).await);
    }
    let found = all.iter().map(HealthCheck::of).filter(|check| state == "any" || check.status == state);
    answer(index, found.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use orch_catalog::ChangedServices;
    use orch_model::allocation::ServiceStatus;
    use orch_model::service::{NamespaceServices, ServiceStub};
    use serde_json::Value;
    use tower::ServiceExt as _;

    use super::*;

    fn catalog() -> Arc<Catalog> {
        let catalog = Arc::new(Catalog::default());
        catalog.look_up("web");
        catalog.list();
        change(&catalog, 1, ServiceStatus::Critical);
        catalog
    }

    fn change(catalog: &Catalog, version: u64, second: ServiceStatus) {
        let instance = |id: &str, status, tag: &str| ServiceRegistration {
            id: id.into(),
            service_name: "web".into(),
            namespace: "default".into(),
            node_name: "n1".into(),
            address: "10.0.0.1".into(),
            port: 80,
            tags: vec![tag.into()],
            status,
            ..ServiceRegistration::default()
        };
        let instances = vec![instance("b", second, "new"), instance("a", ServiceStatus::Passing, "old")];
        let web = ServiceStub { service_name: "web".into(), tags: vec!["new".into(), "old".into()] };
        let namespaces = vec![NamespaceServices { namespace: "default".into(), services: vec![web] }];
        catalog.apply(ChangedServices { list: Some(namespaces), ..ChangedServices::of("web", version, instances) });
    }

    async fn ask(catalog: &Arc<Catalog>, uri: &str) -> (u64, Value) {
        let node = NodeFacts { name: "n1".into(), datacenter: "dc1".into() };
        let request = http::Request::get(uri).body(axum::body::Body::empty()).unwrap();
        let response = router(Arc::clone(catalog), node).oneshot(request).await.unwrap();
        let index = response.headers().get(INDEX).map_or(0, |index| index.to_str().unwrap().parse().unwrap());
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (index, serde_json::from_slice(&body).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn services_are_described_in_the_words_of_consul() {
        let catalog = catalog();
        assert_eq!(ask(&catalog, "/v1/catalog/services").await.1, json!({ "web": ["new", "old"] }));
        let (_, health) = ask(&catalog, "/v1/health/service/web").await;
        let of_instance = |at: usize| (&health[at]["Service"]["ID"], &health[at]["Checks"][0]["Status"]);
        assert_eq!(of_instance(0), (&json!("a"), &json!("passing")));
        assert_eq!(of_instance(1), (&json!("b"), &json!("critical")));
        let (_, listed) = ask(&catalog, "/v1/catalog/service/web").await;
        assert_eq!((&listed[1]["ServiceID"], &listed[1]["ServicePort"]), (&json!("b"), &json!(80)), "the same order");
        for query in ["passing", "tag=old"] {
            assert_eq!(ask(&catalog, &format!("/v1/health/service/web?{query}")).await.1.as_array().unwrap().len(), 1);
        }
        assert_eq!(ask(&catalog, "/v1/health/state/critical").await.1[0]["ServiceID"], "b");
        assert_eq!(ask(&catalog, "/v1/health/service/none").await.1, json!([]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocking_query_waits_for_a_change() {
        let catalog = catalog();
        let (index, _) = ask(&catalog, "/v1/health/service/web").await;
        let waiting = tokio::spawn({
            let catalog = Arc::clone(&catalog);
            async move { ask(&catalog, &format!("/v1/health/service/web?index={index}&wait=60s")).await }
        });
        tokio::time::sleep(Duration::from_secs(30)).await;
        change(&catalog, 2, ServiceStatus::Passing);
        let (next, health) = waiting.await.unwrap();
        assert!(next > index);
        assert_eq!(health[1]["Checks"][0]["Status"], "passing");
        let began = Instant::now();
        ask(&catalog, &format!("/v1/catalog/services?index={next}&wait=5s")).await;
        assert_eq!(began.elapsed(), Duration::from_secs(5));
    }
}
