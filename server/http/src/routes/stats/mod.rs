//! The past of jobs and nodes. Nodes keep it, and are asked for it with each request.

mod sums;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::Method;
use orch_api::timeline::{JobChange, MissingNode, Stats};
use orch_model::node::NodeStatus;
use orch_model::service::ENTRY_POINTS_ATTRIBUTE;
use orch_model::timeline::{GroupId, NodeTimeline, TimelineQuery};
use orch_model::{Job, JobKey, JobVersionKey, Nanos, Node, NodeId};
use orch_node_api::calls::json_body;
use orch_node_api::calls::report::{self, CONCURRENT_NODES};
use orch_state::State;

use self::sums::{Sums, Window};
use super::jobs;
use crate::Response;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, ControlPlane, Scope, Table};
use crate::error::Error;
use crate::forward::{Routed, for_node};
use crate::protocol::ids;
use crate::route::{Access, Level, Param, Route, text};

const NODE_PATH: &str = "/v1/client/timeline";
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The slots that the restart of an agent leaves empty. The curve shows the gap, and needs no note.
const RESTART_GAP: Nanos = Nanos::from_secs(60);

/// Nodes that one request asks.
const MAX_NODES: usize = 500;

const SINCE: Param = text("since", "How far back, such as `6h` or `7d`; default: `1h`");
const MISSING_NODE: &str = "node not found";

pub(crate) fn routes_of_jobs() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/orch/job/{job_id*}/stats",
            Access::READ_JOB,
            "Read the past CPU, memory, restarts and requests of a job",
            of_job,
        )
        .params(&[
            SINCE,
            text("group", "Only this group"),
            text("node", "Only the tasks on the node with this full ID, and the requests that have entered there"),
        ])
        .answers::<Stats>(),
        Route::get(
            "/v1/orch/job/{job_id*}/changes",
            Access::READ_JOB,
            "List what each version of a job has changed",
            changes,
        )
        .reads::<Vec<JobChange>>(),
    ]
}

pub(crate) fn routes_of_nodes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/orch/node/{node_id}/stats",
            Access::Node(Level::Read),
            "Read the past CPU, memory and restarts of a machine",
            of_node,
        )
        .params(&[SINCE])
        .answers::<Stats>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::put(NODE_PATH, Access::Agents, "Read the past of a node and of its groups", node_timeline)
            .params(&[text("node_id", "ID of the node")])
            .takes::<TimelineQuery>()
            .answers::<NodeTimeline>(),
    ]
}

async fn changes(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Table::Jobs, Table::Deployments].map(|table| Scope::Job(table, key.clone()));
    query::costly(&call, &scopes, move |view, _| {
        Ok(orch_explain::job_changes(view, view.job(&key).ok_or_else(jobs::not_found)?, now()))
    })
    .await
}

async fn of_job(call: Call, id: String) -> Result<Response, Error> {
    let window = Window::parse(call.params.get("since"), now())?;
    let control = call.agent.control()?;
    let view = control.view(Consistency::Stale).await?;
    let named = view.job(&jobs::key(&call, &id)).ok_or_else(jobs::not_found)?;
    // Launched and dispatched jobs share the curves of their first ancestor.
    let job = view.job(&JobKey::new(&named.namespace, &named.submitted_id().into())).unwrap_or(named);
    let group = call.params.get("group");
    if !group.is_empty() && !job.task_groups.iter().any(|known| known.name == group) {
        return Err(Error::not_found(format!("the job has no group {group:?}")));
    }
    let only_node = Some(call.params.get("node")).filter(|node| !node.is_empty());
    let only_node = only_node.map(|node| ids::parse::<NodeId>(node, MISSING_NODE)).transpose()?;

    let mut nodes = nodes_to_ask(&view, job, group);
    nodes.retain(|asked| only_node.is_none_or(|only| only == asked.node.id));
    let mut sums = Sums::new(window);
    // Nodes cannot tell the children of this job from those of a purged one, so the time has to.
    let first_version = view.job_version(&JobVersionKey { version: 0, ..job.version_key() });
    if let Some(first_version) = first_version.filter(|_| job.is_template()) {
        sums.ignore_before(first_version.submit_time);
    }
    let missing = collect(&**control, &nodes, &window.query(Some(GroupId::new(job, group))), &mut sums).await;
    let (state, job) = (Arc::clone(&view.state), Arc::clone(job));
    let mut changes =
        call.read_threads.run(&call.caller(), move || orch_explain::job_changes(&state, &job, now())).await?;
    changes.retain(|change| change.time.0 >= window.start());
    call.answer(&Stats { changes, missing, ..sums.into_stats() })
}

async fn of_node(call: Call, id: String) -> Result<Response, Error> {
    let window = Window::parse(call.params.get("since"), now())?;
    let control = call.agent.control()?;
    let view = control.view(Consistency::Stale).await?;
    let node = view.node(&ids::parse(&id, MISSING_NODE)?).ok_or_else(|| Error::not_found(MISSING_NODE))?;
    let mut sums = Sums::new(window);
    let missing = collect(&**control, &[AskedNode { node, is_needed: true }], &window.query(None), &mut sums).await;
    call.answer(&Stats { missing, ..sums.into_stats() })
}

struct AskedNode<'s> {
    node: &'s Node,
    /// Whether it is known to have a part of the curves, so that its silence is reported.
    is_needed: bool,
}

/// The needed nodes come first. Others may have had allocations that were garbage collected, or callers in the mesh.
fn nodes_to_ask<'s>(state: &'s State, job: &Job, group: &str) -> Vec<AskedNode<'s>> {
    let mut hosts = BTreeSet::new();
    let mut family = vec![job.key()];
    while let Some(key) = family.pop() {
        family.extend(state.children_of(&key).map(|child| child.job.key()));
        let allocs = state.allocs_of_job(&key).filter(|alloc| group.is_empty() || alloc.group_name() == group);
        hosts.extend(allocs.map(|alloc| alloc.node_id));
    }
    let has_routes = state.routes().has_claims(&job.key());
    let mut nodes = Vec::new();
    for node in state.nodes() {
        // A node on a metered link pays for each question.
        if hosts.contains(&node.id) || node.described.heartbeat_interval().is_none() {
            let has_ingress = node.described.attributes.contains_key(ENTRY_POINTS_ATTRIBUTE);
            nodes.push(AskedNode { node, is_needed: hosts.contains(&node.id) || has_routes && has_ingress });
        }
    }
    nodes.sort_by_key(|asked| !asked.is_needed);
    nodes
}

/// Adds the answers of `nodes` to `sums`, and returns the missing nodes by name.
async fn collect(
    control: &dyn ControlPlane,
    nodes: &[AskedNode<'_>],
    query: &TimelineQuery,
    sums: &mut Sums,
) -> Vec<MissingNode> {
    let mut reasons = BTreeMap::new();
    let mut questions = Vec::new();
    for AskedNode { node, is_needed } in nodes {
        let reason = match node.status {
            NodeStatus::Down | NodeStatus::Disconnected => format!("is {}", node.status.as_str()),
            NodeStatus::Ready | NodeStatus::Initializing if questions.len() == MAX_NODES => {
                format!("was not asked, because the limit is {MAX_NODES} nodes")
            }
            NodeStatus::Ready | NodeStatus::Initializing => {
                questions.push(ask(control, node.id, query));
                format!("has not answered within {}, or its version keeps no history", Nanos::from(NODE_TIMEOUT))
            }
        };
        reasons.extend(is_needed.then_some((node.id, reason)));
    }
    let mut answers = stream::iter(questions).buffer_unordered(CONCURRENT_NODES);
    while let Some(answer) = answers.next().await {
        let Some((node, timeline)) = answer else { continue };
        reasons.remove(&node);
        let gap = if query.groups.is_some() { sums.add_groups(&timeline) } else { sums.add_machine(&timeline) };
        let gap = gap.filter(|gap| *gap > RESTART_GAP);
        reasons.extend(gap.map(|gap| (node, format!("was not measured for {gap}, because its agent did not run"))));
    }
    let mut missing: Vec<_> = nodes
        .iter()
        .filter_map(|AskedNode { node, .. }| {
            let reason = reasons.remove(&node.id)?;
            Some(MissingNode { id: node.id.to_string(), name: node.described.name.clone(), reason })
        })
        .collect();
    missing.sort_by(|one, other| one.name.cmp(&other.name));
    missing
}

async fn ask(control: &dyn ControlPlane, node: NodeId, query: &TimelineQuery) -> Option<(NodeId, NodeTimeline)> {
    let body = json_body(query).ok()?;
    Some((node, report::ask_node(control, node, Method::PUT, NODE_PATH, body, NODE_TIMEOUT).await?))
}

async fn node_timeline(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, mut call) => {
            let query: TimelineQuery = call.json().await?;
            call.answer(&local.timeline(&query))
        }
        Routed::Forwarded(response) => Ok(response),
    }
}
