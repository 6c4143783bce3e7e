//! A cluster with two tenants, which reports the effects of each request on the victim.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use http::StatusCode;
use http_body_util::BodyExt as _;
use orch_http::{AccessMode, Body};
use orch_state::State;
use parking_lot::Mutex;
use regex::Regex;
use tower::ServiceExt as _;

use super::nodes::Nodes;
use super::records;
use super::requests::{Request, Route, routes};
use super::tenant::Tenant;
use crate::access::{router, routers};
use crate::servers::{NODE_SECRET, Servers};
use crate::{answer_of, get};

/// Silence on the paused clock after which a stream has sent all that it has.
const IDLE: Duration = Duration::from_millis(500);

/// The magic and the rules, before the compressed records.
const SNAPSHOT_HEADER: usize = 10;

pub struct Cluster {
    pub victim: Tenant,
    pub neighbour: Tenant,
    pub servers: Arc<Servers>,
    nodes: Arc<Nodes>,
    router: Router,
    initial: Arc<State>,
    /// The victim's records in a snapshot of the initial state. They include the index of each table in its namespace,
    /// so an added record changes them, too.
    records: BTreeSet<Vec<u8>>,
    /// Matches the victim's names and data, and the short forms of its IDs.
    traces: Regex,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Clone)]
pub enum Effect {
    /// The response has this name, ID or data, and not as an echo of the request.
    Shown(String),
    /// A node or the storage was asked to act on this.
    Forwarded(String),
    /// A record was changed or removed.
    Changed,
}

pub struct Outcome {
    pub status: StatusCode,
    pub body: String,
    pub effects: BTreeSet<Effect>,
    /// Whether it has written anything, of whichever tenant.
    pub has_written: bool,
}

impl Cluster {
    pub async fn new() -> Self {
        let mut tenants = ["victim", "neighbour"].map(Tenant::new);
        let servers = records::shared_cluster();
        let nodes = Arc::new(Nodes { tenants: tenants.clone(), selected: Mutex::default() });
        *servers.all_nodes.lock() = Some(nodes.router());
        for tenant in &mut tenants {
            records::create(&servers, tenant).await;
        }
        let [victim, neighbour] = tenants;
        let router = router(&servers);
        // Creates the signing keys, which is too slow to repeat after each reset.
        assert_eq!(get(&router, "/.well-known/jwks.json").await.status, 200);
        // Otherwise the first read of certificates would count as a write.
        servers.create_authority();
        let initial = servers.state();
        let mut records = snapshot_records(&initial);
        // A record with both, such as a node with its volumes, belongs to neither.
        let names = |record: &[u8], tenant: &Tenant| String::from_utf8_lossy(record).contains(tenant.mark);
        records.retain(|record| names(record, &victim) && !names(record, &neighbour));
        let ids: Vec<_> = victim.ids().map(|id| &id[..8]).collect();
        let traces = Regex::new(&format!(r"{}(-[a-z]+)*(?-u:\b)|(?-u:\b)({})", victim.mark, ids.join("|"))).unwrap();
        Self { victim, neighbour, servers, nodes, router, initial, records, traces }
    }

    pub async fn routes(&self) -> Vec<Route> {
        routes(&get(&self.router, "/v1/openapi.json").await.json())
    }

    /// The identity of the neighbour's task. Its job has the tenant's policy, and the same name as the victim's job.
    pub async fn task_token(&mut self) -> String {
        let uri =
            self.neighbour.fill("/v1/internal/allocation/<alloc>/identities?node_id=<node>&task=app&names=default");
        let request = http::Request::get(uri).header("x-orch-node-secret", NODE_SECRET).body(Body::empty()).unwrap();
        let answer = answer_of(&routers(Some(Arc::clone(&self.servers)), None).clients, request).await;
        self.initial = self.servers.state();
        answer.json()[0]["Token"].as_str().unwrap().to_owned()
    }

    /// Sends a request, and undoes its writes.
    pub async fn try_out(&mut self, request: &Request, token: &str) -> Outcome {
        self.nodes.selected.lock().clear();
        let (status, headers, body) = self.send(request, token).await;
        let sent = request.to_string();
        let shown = [&headers, &body].into_iter().flat_map(|text| self.traces.find_iter(text));
        let news = shown.map(|found| found.as_str()).filter(|found| !sent.contains(found));
        let mut effects: BTreeSet<_> = news.map(|found| Effect::Shown(found.to_owned())).collect();
        // A record may consist of nothing but names that the request had.
        let record = format!(r#""Namespace":"{}""#, self.victim.names["namespace"]);
        effects.extend((body.contains(&record)).then_some(Effect::Shown(record)));
        effects.extend(
            self.nodes.selected.lock().drain(..).filter(|line| self.traces.is_match(line)).map(Effect::Forwarded),
        );
        let state = self.servers.state();
        let has_written = !Arc::ptr_eq(&state, &self.initial);
        if has_written {
            effects.extend((!self.records.is_subset(&snapshot_records(&state))).then_some(Effect::Changed));
            self.reset();
        }
        Outcome { status, body, effects, has_written }
    }

    pub fn reset(&mut self) {
        self.servers.set_state(Arc::clone(&self.initial));
        // Its caches rely on indexes that never go back.
        self.router = match *self.servers.access_mode.lock() {
            AccessMode::Private => orch_http::over_loopback(crate::router(Some(Arc::clone(&self.servers)), None)),
            AccessMode::Open | AccessMode::Secured => router(&self.servers),
        };
    }

    /// Takes `acl.enabled` out of the server's configuration. Requests then come over loopback.
    pub fn make_private(&mut self) {
        *self.servers.access_mode.lock() = AccessMode::Private;
        self.reset();
    }

    /// Returns status, headers and body.
    pub async fn send(&self, request: &Request, token: &str) -> (StatusCode, String, String) {
        let (method, uri, body) = request.encode();
        let mut request = http::Request::builder().method(method).uri(uri);
        if !token.is_empty() {
            request = request.header("x-nomad-token", token);
        }
        let response = self.router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        let (head, mut frames) = response.into_parts();
        let mut body = Vec::new();
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(IDLE, frames.frame()).await {
            body.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        (head.status, format!("{:?}", head.headers), String::from_utf8_lossy(&body).into_owned())
    }
}

/// All records of all tables, so that a new table needs no line here.
fn snapshot_records(state: &State) -> BTreeSet<Vec<u8>> {
    let mut file = Vec::new();
    orch_state::snapshot::write(state, &mut file).unwrap();
    let plain = zstd::decode_all(&file[SNAPSHOT_HEADER..]).unwrap();
    let mut rest = &plain[..];
    let mut records = BTreeSet::new();
    while let Some(([_tag, length @ ..], after)) = rest.split_first_chunk::<5>() {
        let (record, after) = after.split_at(u32::from_le_bytes(*length).try_into().unwrap());
        records.insert(record.to_vec());
        rest = after;
    }
    records
}
