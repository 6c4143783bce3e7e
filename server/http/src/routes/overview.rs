//! The state of a cluster at a glance.

use std::collections::{BTreeMap, HashMap};

use orch_api::overview::{AllocTile, ClusterProblem, NodeOverview, Overview};
use orch_explain::{Findings, NodeLoad, Severity};
use orch_model::allocation::ClientStatus;
use orch_model::job::TaskGroup;
use orch_model::node::Eligibility;
use orch_model::{Allocation, Job, Namespace, Node, NodeId};

use super::{sources, why};
use crate::agent::Agent;
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::natural_order::Natural;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Level, Route, flag, text};
use crate::{AccessMode, Response};

const MAX_PROBLEMS: usize = 50;

/// Number of allocations up to which nodes list them.
const MAX_TILES: usize = 2000;

/// Number of nodes from which a cluster counts as a fleet.
const FLEET_NODES: usize = 10;

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Any(&[Access::READ_JOB, Access::Node(Level::Read)]);
    vec![
        Route::get("/v1/orch/overview", READ, "Read the problems of jobs and nodes, and how full nodes are", overview)
            .reads::<Overview>()
            .params(&[
                flag("nodes", "Include the nodes; default: true"),
                flag("problems", "Include problems, the health of jobs and tiles; default: true"),
                text("node", "List only the node with this full ID"),
                text("job", "List only the nodes with an allocation of a job whose ID contains this, in any case"),
            ]),
    ]
}

async fn overview(call: Call) -> Result<Response, Error> {
    let lists_nodes = call.params.flag("nodes")?.unwrap_or(true);
    let lists_problems = call.params.flag("problems")?.unwrap_or(true);
    let (view, meta) = query::view(&call, &scopes(&call.read()?)).await?;
    // After the wait, because permissions may have changed during it.
    let read = call.read()?;
    let may_read_nodes = call.acl().allows_node(Level::Read);
    let mut problems: Vec<_> =
        (lists_problems && !view.known_leader).then(orch_explain::leader_problem).into_iter().collect();
    let is_wanted = |namespace: &Namespace| read.is_in(namespace);
    let mut jobs = BTreeMap::new();
    if lists_problems {
        let rows = orch_explain::examined_jobs(&view, &is_wanted, crate::clock::now());
        let reasons = why::explain_jobs(&call, &view, &rows).await?;
        let explained: Vec<_> = rows.iter().map(|row| &*row.job).zip(&reasons).collect();
        for (_, reasons) in explained.iter().filter(|(job, _)| job.parent_id.is_empty()) {
            reasons.health.into_iter().for_each(|health| *jobs.entry(health).or_default() += 1);
        }
        let sources = view.sources().filter(|source| is_wanted(&source.key.namespace));
        let is_visible = |namespace: &Namespace| read.visible.includes(namespace);
        let reads_volumes = |namespace: &Namespace| {
            is_wanted(namespace) && call.acl().allows(namespace.as_str(), &[Capability::HostVolumeRead])
        };
        let findings = Findings {
            jobs: &explained,
            sources: &sources.map(|source| sources::report(&call, &view, source)).collect::<Vec<_>>(),
            is_wanted: &is_wanted,
            reads_volumes: &reads_volumes,
            node_readers: may_read_nodes.then_some(&is_visible),
            is_operator: call.acl().allows_operator(Level::Read),
            now: crate::clock::now(),
        };
        problems.extend(orch_explain::problems(&view, &findings));
        if findings.is_operator {
            problems.extend(security_problems(&call.agent, &view));
            problems.sort_by_key(|(severity, _)| *severity);
        }
    }
    let (mut nodes, allocations) = occupied_nodes(&view, &read);
    let only_node = call.params.get("node");
    let job_part = call.params.get("job").to_lowercase();
    nodes.retain(|listed| {
        (only_node.is_empty() || listed.node.id.to_string() == only_node) && listed.has_job(&job_part)
    });
    let has_tiles = lists_problems && nodes.iter().map(|node| node.allocs.len()).sum::<usize>() <= MAX_TILES;
    let mut response = call.answer(&Overview {
        more_problems: problems.len().saturating_sub(MAX_PROBLEMS) as u64,
        problems: problems.into_iter().take(MAX_PROBLEMS).map(with_code).collect(),
        jobs,
        allocations,
        access: call.agent.access_mode().as_str().to_owned(),
        features: features(&view, &read, may_read_nodes),
        nodes: (lists_nodes && may_read_nodes).then(|| nodes.iter().map(|node| node.row(has_tiles)).collect()),
    })?;
    meta.write_to(response.headers_mut());
    Ok(response)
}

fn with_code((severity, problem): (Severity, ClusterProblem)) -> ClusterProblem {
    ClusterProblem { code: severity.alert_kind().to_owned(), ..problem }
}

/// The problems that follow from this agent's configuration as well as from the state.
fn security_problems(agent: &Agent, view: &View) -> Vec<(Severity, ClusterProblem)> {
    let mut problems = Vec::new();
    if agent.access_mode() == AccessMode::Open {
        if agent.info.acl.mode != AccessMode::Open {
            problems.push(orch_explain::open_until_upgraded_problem());
        } else if agent.info.is_beyond_loopback {
            problems.push(orch_explain::open_problem());
        }
    }
    // A dev agent is not backed up.
    if !agent.info.is_dev && view.unrecoverable_key().is_some() {
        problems.push(orch_explain::recovery_key_problem());
    }
    problems
}

fn features(view: &View, read: &Read, may_read_nodes: bool) -> Vec<String> {
    let is_fleet = view.nodes().nth(FLEET_NODES - 1).is_some()
        || view.nodes().any(|node| node.described.heartbeat_interval().is_some());
    let uses_mesh =
        |job: &Job| job.task_groups.iter().any(TaskGroup::is_in_mesh) && read.visible.includes(&job.namespace);
    let is_dispatched =
        |job: &Job| job.is_template() && job.periodic.is_none() && read.visible.includes(&job.namespace);
    let used = [
        ("fleet", may_read_nodes && is_fleet),
        ("mesh", view.jobs().any(|row| uses_mesh(&row.job))),
        ("queue", view.jobs().any(|row| is_dispatched(&row.job))),
        ("sources", view.sources().any(|source| read.visible.includes(&source.key.namespace))),
    ];
    used.into_iter().filter(|(_, is_used)| *is_used).map(|(name, _)| name.to_owned()).collect()
}

fn scopes(read: &Read) -> Vec<Scope> {
    let of_jobs = [Table::Jobs, Table::Evals, Table::Deployments].map(|table| match &read.namespace {
        Some(namespace) => Scope::Namespace(table, namespace.clone()),
        None => Scope::Table(table),
    });
    // The allocations of all namespaces fill the nodes.
    of_jobs
        .into_iter()
        .chain(
            [Table::Allocs, Table::Nodes, Table::Regions, Table::Apps, Table::Notifiers, Table::HostVolumes]
                .map(Scope::Table),
        )
        .collect()
}

/// A node with the allocations on it that the caller may read.
struct OccupiedNode<'v> {
    node: &'v Node,
    load: NodeLoad,
    /// The allocations in the namespace of the request that hold resources.
    allocs: Vec<&'v Allocation>,
}

/// All nodes by name, and the number of running allocations in the namespace of the request.
fn occupied_nodes<'v>(view: &'v View, read: &Read) -> (Vec<OccupiedNode<'v>>, u64) {
    let mut nodes: HashMap<NodeId, OccupiedNode<'v>> = HashMap::new();
    let loads = orch_explain::node_loads(view, &|namespace| read.visible.includes(namespace));
    for node in view.nodes() {
        nodes.insert(
            node.id,
            OccupiedNode { node, load: loads.get(&node.id).copied().unwrap_or_default(), allocs: Vec::new() },
        );
    }
    // Policies are matched once for each namespace.
    let mut visible: BTreeMap<&Namespace, bool> = BTreeMap::new();
    let mut running = 0;
    for alloc in view.allocs() {
        let namespace = &alloc.job.namespace;
        if !*visible.entry(namespace).or_insert_with(|| read.visible.includes(namespace)) {
            continue;
        }
        let is_asked_for = read.namespace.as_ref().is_none_or(|asked| asked == namespace);
        running += u64::from(is_asked_for && alloc.client_status == ClientStatus::Running);
        if let Some(node) = nodes.get_mut(&alloc.node_id).filter(|_| is_asked_for && alloc.holds_resources()) {
            node.allocs.push(alloc);
        }
    }
    let mut nodes: Vec<_> = nodes.into_values().collect();
    nodes.sort_by_key(|&OccupiedNode { node, .. }| (Natural(&node.described.name), node.id));
    (nodes, running)
}

impl OccupiedNode<'_> {
    fn has_job(&self, part: &str) -> bool {
        part.is_empty() || self.allocs.iter().any(|alloc| alloc.job.id.as_str().to_lowercase().contains(part))
    }

    fn row(&self, has_tiles: bool) -> NodeOverview {
        let node = self.node;
        let described = &self.node.described;
        let capacity = self.node.capacity();
        NodeOverview {
            id: node.id.to_string(),
            name: described.name.clone(),
            datacenter: described.datacenter.clone(),
            node_pool: described.node_pool.clone(),
            status: node.status,
            draining: node.drain.is_some(),
            eligible: node.eligibility == Eligibility::Eligible,
            version: described.version.clone(),
            address: described.http_addr.clone(),
            cpu: capacity.cpu.0.into(),
            memory_mb: capacity.memory.0,
            reserved_cpu: self.load.reserved.cpu.0.into(),
            reserved_memory_mb: self.load.reserved.memory.0,
            allocations: self.allocs.len() as u64,
            tiles: has_tiles.then(|| self.allocs.iter().copied().map(tile).collect()),
        }
    }
}

fn tile(alloc: &Allocation) -> AllocTile {
    AllocTile {
        id: alloc.id.to_string(),
        job_id: alloc.job.id.to_string(),
        group: alloc.group_name().to_owned(),
        namespace: alloc.job.namespace.to_string(),
        status: alloc.client_status,
        memory_mb: alloc.usage.memory.0,
    }
}
