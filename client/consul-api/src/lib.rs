//! Consul's read API over the services that a node knows, for programs that find services through a Consul agent.
//!
//! Proxies and monitors ask for the list of services, and then for each of them, with blocking queries.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod shapes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use http::{HeaderName, StatusCode};
use hyper_util::service::TowerToHyperService;
use orch_catalog::{Catalog, Namespaces};
use orch_model::Namespace;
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
/// Connections served at a time. Further connections wait in the backlog.
const MAX_CONNECTIONS: usize = 10_000;
/// Pause after a failed accept. Without free file descriptors the next accept would fail at once.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The facts about this node that the API returns.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    pub name: String,
    pub datacenter: String,
}

#[derive(Debug)]
struct ApiState {
    catalog: Arc<Catalog>,
    node: NodeFacts,
}

/// Finds the namespace of the job that runs at an address.
pub type NamespaceFinder = dyn Fn(IpAddr) -> Option<String> + Send + Sync;

/// The namespace of the program that asks.
#[derive(Debug, Clone)]
struct Caller(String);

impl Caller {
    fn namespaces<'a>(&'a self, query: &'a QueryPairs) -> Namespaces<'a> {
        values(query, "ns").find(|name| !name.is_empty()).map_or(Namespaces::MeantIn(&self.0), Namespaces::named)
    }
}

/// The query of a request. A name may come several times.
type QueryPairs = [(String, String)];
type Parameters = Query<Vec<(String, String)>>;

/// A status and its reason.
type Refusal = (StatusCode, String);

fn values<'a>(query: &'a QueryPairs, name: &'a str) -> impl Iterator<Item = &'a str> {
    query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// Answers until the future is dropped.
pub async fn serve(listener: TcpListener, catalog: Arc<Catalog>, node: NodeFacts, namespace_of: Box<NamespaceFinder>) {
    let router = router(catalog, node);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            Some(_ended) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
        };
        let Ok((stream, peer)) = accepted else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        orch_http_server::configure(&stream);
        let caller = Caller(namespace_of(peer.ip().to_canonical()).unwrap_or_else(|| Namespace::DEFAULT.to_owned()));
        let service = TowerToHyperService::new(router.clone().layer(Extension(caller)));
        // Errors are the client's fault, such as a closed connection.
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
        .with_state(Arc::new(ApiState { catalog, node }))
}

async fn unknown() -> Response {
    let text = "this agent answers questions about services only; key-value pairs are variables in orch\n";
    (StatusCode::NOT_FOUND, text).into_response()
}

/// Ignoring a filter would send the caller's traffic to instances that it has excluded.
async fn refuse_filters(Query(query): Parameters, request: Request) -> Result<Request, Refusal> {
    match ["filter", "node-meta"].into_iter().find(|name| values(&query, name).any(|value| !value.is_empty())) {
        Some(name) => {
            Err((StatusCode::BAD_REQUEST, format!("`{name}` is not supported: use `tag`, `dc` or `passing`\n")))
        }
        None => Ok(request),
    }
}

async fn agent(State(shared): State<Arc<ApiState>>) -> Response {
    let NodeFacts { name, datacenter } = &shared.node;
    Json(json!({ "Config": { "Datacenter": datacenter, "NodeName": name }, "Member": { "Name": name } }))
        .into_response()
}

async fn datacenters(State(shared): State<Arc<ApiState>>) -> Response {
    Json([&shared.node.datacenter]).into_response()
}

/// Waits until the catalogue is newer than the query's index, as blocking queries do. Returns the present index.
async fn wait(catalog: &Catalog, query: &QueryPairs) -> u64 {
    let mut changes = catalog.changes();
    let known: u64 = values(query, "index").next().and_then(|index| index.parse().ok()).unwrap_or(0);
    let wait = values(query, "wait").next().and_then(parse_wait).unwrap_or(DEFAULT_WAIT).min(MAX_WAIT);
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
    let number: u64 = number.parse().ok()?;
    match unit {
        "ms" => Some(Duration::from_millis(number)),
        "s" | "" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_secs(number.saturating_mul(60))),
        _ => None,
    }
}

fn answer(index: u64, body: impl Serialize) -> Response {
    ([(INDEX, index.to_string())], Json(body)).into_response()
}

async fn services(
    State(shared): State<Arc<ApiState>>,
    Extension(caller): Extension<Caller>,
    Query(query): Parameters,
) -> Result<Response, Refusal> {
    let index = wait(&shared.catalog, &query).await;
    let list = wait_for_answer(&shared.catalog, Catalog::list).await?;
    let services = caller.namespaces(&query).services(&list);
    let names: BTreeMap<_, _> = services.into_iter().map(|service| (service.service_name, service.tags)).collect();
    Ok(answer(index, names))
}

/// Asks the catalogue, which may have to ask the servers first.
async fn wait_for_answer<T>(catalog: &Catalog, ask: impl Fn(&Catalog) -> Option<T>) -> Result<T, Refusal> {
    let mut changes = catalog.changes();
    let deadline = Instant::now() + FIRST_ANSWER;
    loop {
        if let Some(found) = ask(catalog) {
            return Ok(found);
        }
        if !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
            // Callers keep their routes after an error, but would drop them after an empty list.
            return Err((
                StatusCode::SERVICE_UNAVAILABLE,
                "not known on this node yet: no server has answered\n".into(),
            ));
        }
    }
}

/// Whether the query asks for usable instances only.
fn wants_passing(query: &QueryPairs) -> Result<bool, Refusal> {
    match values(query, "passing").next().map(str::to_ascii_lowercase).as_deref() {
        Some("" | "1" | "t" | "true") => Ok(true),
        None | Some("0" | "f" | "false") => Ok(false),
        Some(_) => Err((StatusCode::BAD_REQUEST, "`passing` must be true or false\n".into())),
    }
}

/// The instances of a service, sorted by ID, so that the order is stable.
async fn instances(
    catalog: &Catalog,
    name: &str,
    namespaces: Namespaces<'_>,
    query: &QueryPairs,
) -> Result<Vec<ServiceRegistration>, Refusal> {
    let wants_passing = wants_passing(query)?;
    let found = wait_for_answer(catalog, |catalog| catalog.look_up(name)).await?;
    let found = catalog.select(name, &found, namespaces);
    let mut found = if wants_passing { usable(found).cloned().collect() } else { found.to_vec() };
    for tag in values(query, "tag") {
        found.retain(|instance| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)));
    }
    if let Some(datacenter) = values(query, "dc").next().filter(|name| !name.is_empty()) {
        found.retain(|instance| instance.datacenter == datacenter);
    }
    Ok(found)
}

async fn catalog_entries(
    State(shared): State<Arc<ApiState>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(query): Parameters,
) -> Result<Response, Refusal> {
    let index = wait(&shared.catalog, &query).await;
    let found = instances(&shared.catalog, &name, caller.namespaces(&query), &query).await?;
    Ok(answer(index, found.iter().map(CatalogEntry::of).collect::<Vec<_>>()))
}

async fn health_entries(
    State(shared): State<Arc<ApiState>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(query): Parameters,
) -> Result<Response, Refusal> {
    let index = wait(&shared.catalog, &query).await;
    let found = instances(&shared.catalog, &name, caller.namespaces(&query), &query).await?;
    Ok(answer(index, found.iter().map(HealthEntry::of).collect::<Vec<_>>()))
}

async fn checks_of_service(
    State(shared): State<Arc<ApiState>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(query): Parameters,
) -> Result<Response, Refusal> {
    let index = wait(&shared.catalog, &query).await;
    let found = instances(&shared.catalog, &name, caller.namespaces(&query), &query).await?;
    Ok(answer(index, found.iter().map(HealthCheck::of).collect::<Vec<_>>()))
}

async fn checks(
    State(shared): State<Arc<ApiState>>,
    Extension(caller): Extension<Caller>,
    Path(state): Path<String>,
    Query(query): Parameters,
) -> Result<Response, Refusal> {
    let index = wait(&shared.catalog, &query).await;
    let list = wait_for_answer(&shared.catalog, Catalog::list).await?;
    let namespaces = caller.namespaces(&query);
    let services = namespaces.services(&list);
    let names: BTreeSet<&str> = services.iter().map(|service| service.service_name.as_str()).collect();
    // Follow all at once, so that the servers are not asked for one after the other.
    for name in &names {
        shared.catalog.look_up(name);
    }
    let mut all = Vec::new();
    for name in names {
        all.extend(instances(&shared.catalog, name, namespaces, &[]).await?);
    }
    let found = all.iter().map(HealthCheck::of).filter(|check| state == "any" || check.status == state);
    Ok(answer(index, found.collect::<Vec<_>>()))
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
            tags: vec![tag.into(), "both".into()],
            status,
            ..ServiceRegistration::default()
        };
        let instances = vec![instance("b", second, "new"), instance("a", ServiceStatus::Passing, "old")];
        let web = ServiceStub { service_name: "web".into(), tags: vec!["new".into(), "old".into()] };
        let namespaces = vec![NamespaceServices { namespace: "default".into(), services: vec![web] }];
        catalog.apply(ChangedServices { list: Some(namespaces), ..ChangedServices::of("web", version, instances) });
    }

    async fn send(catalog: &Arc<Catalog>, uri: &str) -> Response {
        let node = NodeFacts { name: "n1".into(), datacenter: "dc1".into() };
        let request = http::Request::get(uri).body(axum::body::Body::empty()).unwrap();
        router(Arc::clone(catalog), node).layer(Extension(Caller("staging".into()))).oneshot(request).await.unwrap()
    }

    async fn ask(catalog: &Arc<Catalog>, uri: &str) -> (u64, Value) {
        let response = send(catalog, uri).await;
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
        assert_eq!(ask(&catalog, "/v1/health/state/critical").await.1[0]["ServiceID"], "b");
    }

    #[tokio::test(start_paused = true)]
    async fn instances_need_all_tags_in_any_case_and_passing_is_a_boolean() {
        let catalog = catalog();
        for (query, expected) in [
            ("passing", 1),
            ("passing=1", 1),
            ("passing=false", 2),
            ("tag=both", 2),
            ("tag=OLD&tag=both", 1),
            ("tag=old&tag=new", 0),
        ] {
            let (_, found) = ask(&catalog, &format!("/v1/health/service/web?{query}")).await;
            assert_eq!(found.as_array().unwrap().len(), expected, "{query}");
        }
        for query in ["passing=x", "filter=a&filter="] {
            let status = send(&catalog, &format!("/v1/health/service/web?{query}")).await.status();
            assert_eq!(status, StatusCode::BAD_REQUEST, "{query}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn another_namespace_than_the_callers_and_default_has_to_be_named() {
        let catalog = catalog();
        let instances = ["default", "production"]
            .map(|namespace| ServiceRegistration { namespace: namespace.into(), ..ServiceRegistration::default() });
        let mut changed = ChangedServices::of("web", 2, instances.into());
        changed.services.get_mut("web").unwrap().declared_in = Some(Arc::new(["staging".to_owned()].into()));
        catalog.apply(changed);
        for (query, expected) in [("", 0), ("ns=production", 1), ("ns=*", 2)] {
            let (_, found) = ask(&catalog, &format!("/v1/health/service/web?{query}")).await;
            assert_eq!(found.as_array().unwrap().len(), expected, "{query}");
        }
        assert_eq!(ask(&catalog, "/v1/catalog/services?ns=other").await.1, json!({}));
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_is_empty_only_if_the_servers_have_said_so() {
        let catalog = Arc::new(Catalog::default());
        for path in
            ["catalog/services", "catalog/service/db", "health/service/db", "health/checks/db", "health/state/any"]
        {
            assert_eq!(
                send(&catalog, &format!("/v1/{path}")).await.status(),
                StatusCode::SERVICE_UNAVAILABLE,
                "{path}"
            );
        }
        catalog.apply(ChangedServices::of("db", 1, Vec::new()));
        assert_eq!(ask(&catalog, "/v1/health/service/db").await.1, json!([]));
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
