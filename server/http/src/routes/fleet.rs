//! The fleet at a glance.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures::future::join_all;
use orch_api::fleet::{FleetSummary, GroupProgress, NodeContact, NodeCounts, NodeTraffic, VersionCount};
use orch_model::node::NodeStatus;
use orch_model::{Job, Node, NodeId};
use orch_node_api::calls;
use orch_scheduler::rollout_progress;

use super::rollouts;
use crate::call::Call;
use crate::control::{Consistency, ControlPlane, View};
use crate::error::Error;
use crate::route::{Access, Capability, Level, Route, STALE, text};
use crate::{Body, Response, clock};

const CONTACTS_PATH: &str = "/v1/internal/node-contacts";
const SERVER_TIMEOUT: Duration = Duration::from_secs(3);
const TOP_NODES: usize = 10;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Classes of the time since the last contact, with their upper bounds in seconds.
const SILENCES: [(&str, u64); 6] = [
    ("under a minute", MINUTE),
    ("under 10 minutes", 10 * MINUTE),
    ("under an hour", HOUR),
    ("under a day", DAY),
    ("under 30 days", 30 * DAY),
    ("longer", u64::MAX),
];

pub(crate) fn routes() -> Vec<Route> {
    let about = "Count nodes by pool, label, version and last contact, with their traffic and rollouts";
    vec![
        Route::get("/v1/orch/fleet", Access::Node(Level::Read), about, summary)
            .params(&[STALE, text("label", "Key of node metadata to count by"), text("pool", "Only this node pool")])
            .answers::<FleetSummary>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    let about = "The nodes that have a session with this server";
    vec![Route::get(CONTACTS_PATH, Access::Agents, about, own_contacts).answers::<Vec<NodeContact>>()]
}

async fn own_contacts(call: Call) -> Result<Response, Error> {
    call.answer(&call.agent.control()?.node_contacts())
}

async fn summary(call: Call) -> Result<Response, Error> {
    let control = call.agent.control()?;
    let read = call.read()?;
    let label = call.params.get("label");
    let pool = call.params.get("pool");
    let (contacts, silent_servers) = contacts(&**control).await?;
    let view = control.view(read.consistency).await?;
    let is_selected = |node: &Node| matches!(pool, "" | "all") || node.described.node_pool.as_str() == pool;
    let now = clock::now().0;
    let rows: Vec<_> = view
        .nodes()
        .filter(|node| is_selected(node))
        .map(|node| NodeRow::new(node, contacts.get(&node.id), now))
        .collect();

    let readable = read.visible.with(&[Capability::ReadJob]);
    let jobs = view.jobs().map(|row| &row.job).filter(|job| readable.includes(&job.namespace));
    let label_keys: BTreeSet<_> = rows.iter().flat_map(|row| row.node.described.meta.keys()).collect();
    let value_of = |row: &NodeRow<'_>| row.node.described.meta.get(label).cloned().unwrap_or_default();
    let mut last_contact = count_by(&rows, &|row| row.silence().to_owned());
    last_contact.sort_by_key(|counts| SILENCES.iter().position(|(name, _)| *name == counts.name));
    call.answer(&FleetSummary {
        total: count_by(&rows, &|_| String::new()).pop().unwrap_or_default(),
        pools: count_by(&rows, &|row| row.node.described.node_pool.to_string()),
        agent_versions: count_by(&rows, &|row| row.node.described.version.clone()),
        label: label.to_owned(),
        labels: if label.is_empty() { Vec::new() } else { count_by(&rows, &value_of) },
        label_keys: label_keys.into_iter().cloned().collect(),
        last_contact,
        top_traffic: top_traffic(&rows),
        rollouts: jobs.flat_map(|job| progress(&view, job, &is_selected)).collect(),
        silent_servers,
    })
}

/// The contacts of the server with this RPC address. `None` if it does not answer in time.
async fn ask_server(control: &dyn ControlPlane, address: &str) -> Option<Vec<NodeContact>> {
    let request = calls::request(http::Method::GET, CONTACTS_PATH, Body::empty()).ok()?;
    let contacts = calls::report::read(control.server_http(address, request), SERVER_TIMEOUT).await;
    contacts.inspect_err(|error| tracing::debug!(address, error, "server did not report")).ok()
}

/// The contacts that all servers know, and the names of the servers that did not answer.
async fn contacts(control: &dyn ControlPlane) -> Result<(HashMap<NodeId, NodeContact>, Vec<String>), Error> {
    let mut others = control.raft_configuration(Consistency::Stale).await?.servers;
    others.retain(|server| server.id != control.server_id());
    let answers = join_all(others.iter().map(|server| ask_server(control, &server.address))).await;
    let silent = others.iter().zip(&answers).filter(|(_, answer)| answer.is_none());
    let silent = silent.map(|(server, _)| server.node.clone()).collect();
    let mut all: Vec<_> = answers.into_iter().flatten().flatten().chain(control.node_contacts()).collect();
    // A node that has just moved to another server has two sessions. The later entry wins.
    all.sort_by_key(|contact| Reverse(contact.silent_seconds));
    Ok((all.into_iter().filter_map(|contact| Some((contact.id.parse().ok()?, contact))).collect(), silent))
}

struct NodeRow<'a> {
    node: &'a Node,
    silent_seconds: u64,
    bytes: u64,
    bytes_per_day: u64,
}

impl<'a> NodeRow<'a> {
    fn new(node: &'a Node, contact: Option<&NodeContact>, now_nanos: i64) -> Self {
        if node.status != NodeStatus::Ready {
            let nanos = u64::try_from(now_nanos.saturating_sub(node.status_updated_at.0)).unwrap_or(0);
            return Self { node, silent_seconds: Duration::from_nanos(nanos).as_secs(), bytes: 0, bytes_per_day: 0 };
        }
        let NodeContact { silent_seconds, bytes, metered_seconds, .. } = contact.cloned().unwrap_or_default();
        let bytes_per_day = if metered_seconds < HOUR { 0 } else { bytes.saturating_mul(DAY) / metered_seconds };
        Self { node, silent_seconds, bytes, bytes_per_day }
    }

    fn silence(&self) -> &'static str {
        SILENCES.iter().find(|(_, bound)| self.silent_seconds < *bound).map_or("", |(name, _)| name)
    }
}

fn count_by(rows: &[NodeRow<'_>], name_of: &dyn Fn(&NodeRow<'_>) -> String) -> Vec<NodeCounts> {
    let mut by_name = BTreeMap::<String, NodeCounts>::new();
    for row in rows {
        let counts = by_name.entry(name_of(row)).or_default();
        *if row.node.status == NodeStatus::Ready { &mut counts.ready } else { &mut counts.away } += 1;
        counts.bytes = counts.bytes.saturating_add(row.bytes);
        counts.bytes_per_day = counts.bytes_per_day.saturating_add(row.bytes_per_day);
    }
    by_name.into_iter().map(|(name, counts)| NodeCounts { name, ..counts }).collect()
}

fn top_traffic(rows: &[NodeRow<'_>]) -> Vec<NodeTraffic> {
    let mut rows: Vec<_> = rows.iter().filter(|row| row.bytes > 0).collect();
    rows.sort_by_key(|row| Reverse((row.bytes_per_day, row.bytes)));
    let traffic = |&NodeRow { node, bytes, bytes_per_day, .. }| NodeTraffic {
        id: node.id.to_string(),
        name: node.described.name.clone(),
        bytes,
        bytes_per_day,
    };
    rows.into_iter().take(TOP_NODES).map(traffic).collect()
}

/// The groups of `job` that stay on their nodes and have instances on selected ones.
fn progress(view: &View, job: &Job, is_selected: &dyn Fn(&Node) -> bool) -> Vec<GroupProgress> {
    let deployment = view.latest_deployment(&job.key()).filter(|deployment| deployment.job == job.version_key());
    let mut groups = Vec::new();
    for (group, mut instances) in rollout_progress(view, job) {
        instances.retain(|instance| is_selected(instance.node));
        if instances.is_empty() {
            continue;
        }
        let mut versions = BTreeMap::<u64, u64>::new();
        for version in instances.iter().filter_map(|instance| instance.version) {
            *versions.entry(version).or_default() += 1;
        }
        groups.push(GroupProgress {
            namespace: job.namespace.to_string(),
            job_id: job.id.to_string(),
            job_version: job.version,
            task_group: group.name.clone(),
            deployment_status: deployment.map(|deployment| deployment.status.to_string()).unwrap_or_default(),
            stage_label: group.update.as_ref().map(|update| update.stage_label.clone()).unwrap_or_default(),
            stages: rollouts::stages(group, &instances),
            versions: versions
                .into_iter()
                .rev()
                .map(|(version, instances)| VersionCount { version, instances })
                .collect(),
        });
    }
    groups
}
