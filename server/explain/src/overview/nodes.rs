//! The problems of nodes.

use std::collections::BTreeMap;

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_model::allocation::ClientStatus;
use orch_model::node::{ConditionKind, NodeCondition, NodeStatus};
use orch_model::units::Usage;
use orch_model::{Namespace, Node, NodeId};
use orch_state::State;

use super::severity::Severity;
use crate::command::status_command;
use crate::wording::{count, time, verb};

/// Share of its CPU or memory, in percent, from which a node counts as full.
const FULL_PERCENT: u64 = 95;

/// The allocations of a node that the caller may read.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeLoad {
    pub reserved: Usage,
    /// Number of allocations that have not ended.
    pub live: usize,
    /// Number of allocations that were lost since the node's status last changed.
    pub lost: usize,
}

/// The load of each node that has allocations in the namespaces that `is_visible` accepts.
pub fn node_loads(state: &State, is_visible: &dyn Fn(&Namespace) -> bool) -> BTreeMap<NodeId, NodeLoad> {
    let mut loads = BTreeMap::<NodeId, NodeLoad>::new();
    // Policies are matched once for each namespace.
    let mut visible: BTreeMap<&Namespace, bool> = BTreeMap::new();
    for alloc in state.allocs() {
        let namespace = &alloc.job.namespace;
        if !*visible.entry(namespace).or_insert_with(|| is_visible(namespace)) {
            continue;
        }
        let load = loads.entry(alloc.node_id).or_default();
        let is_recent = || state.node(&alloc.node_id).is_some_and(|node| alloc.modify_time >= node.status_updated_at);
        load.lost += usize::from(alloc.client_status == ClientStatus::Lost && is_recent());
        load.live += usize::from(!alloc.is_client_terminal());
        if alloc.holds_resources() {
            load.reserved = load.reserved.saturating_add(alloc.usage);
        }
    }
    loads
}

/// By the names of the nodes.
pub(super) fn problems(state: &State, is_visible: &dyn Fn(&Namespace) -> bool) -> Vec<(Severity, ClusterProblem)> {
    let loads = node_loads(state, is_visible);
    let mut problems: Vec<_> =
        state.nodes().filter_map(|node| problem(node, loads.get(&node.id).copied().unwrap_or_default())).collect();
    let connected = state.nodes().filter(|node| node.status == NodeStatus::Ready);
    for node in connected {
        problems.extend(condition_problems(state, node));
        problems.extend(driver_problem(state, node));
    }
    problems.sort_by(|(_, one), (_, other)| (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name)));
    problems
}

fn problem(node: &Node, load: NodeLoad) -> Option<(Severity, ClusterProblem)> {
    let (severity, state, text) = match (node.status, node.drain) {
        (NodeStatus::Down, _) => lost_node(node, "Down", "had", load.live + load.lost),
        _ if node.described.needs_upgrade() => {
            let text = "Needs an upgrade: it runs orch 0.3.0 or earlier. Its tasks are neither stopped nor replaced until then";
            (Severity::LostNode, "outdated", text.to_owned())
        }
        (NodeStatus::Disconnected, _) => lost_node(node, "Disconnected", "has", load.live + load.lost),
        (NodeStatus::Ready | NodeStatus::Initializing, Some(drain)) => {
            let left = format!("{} {} left", count(load.live, "allocation"), verb(load.live, "is", "are"));
            let until = drain.force_at.map(|at| format!(", until {} at the latest", time(at))).unwrap_or_default();
            (Severity::Drain, "draining", format!("Draining since {}; {left}{until}", time(drain.started_at)))
        }
        (NodeStatus::Ready | NodeStatus::Initializing, None) => (Severity::FullNode, "full", shortage(node, load)?),
    };
    Some((severity, node_problem(node, state, text)))
}

pub(super) fn node_problem(node: &Node, state: &str, text: String) -> ClusterProblem {
    ClusterProblem {
        kind: ProblemSubject::Node,
        id: node.id.to_string(),
        name: node.described.name.clone(),
        state: state.to_owned(),
        title: format!("Node is {state}"),
        page: format!("clients/{}", node.id),
        text,
        command: status_command(node),
        ..ClusterProblem::default()
    }
}

/// One problem for each kind of alert. The conditions of the mesh count only if that is used there.
fn condition_problems(state: &State, node: &Node) -> Vec<(Severity, ClusterProblem)> {
    let mut problems: Vec<(Severity, ClusterProblem)> = Vec::new();
    for NodeCondition { kind, text } in &node.described.conditions {
        if kind.is_of_mesh() && !uses_mesh(state, node) {
            continue;
        }
        let (severity, title, effect) = match kind {
            ConditionKind::DiskFull => (Severity::FullDisk, "Disk is full", ", so the node gets no new allocations"),
            ConditionKind::DiskLow => (Severity::LowDisk, "Disk is nearly full", ""),
            ConditionKind::DiskReadOnly => (Severity::ReadOnlyDisk, "Disk is read-only", ""),
            ConditionKind::ProxyDown => (Severity::FailedProxy, "A proxy does not work", ""),
            ConditionKind::Unreachable => (Severity::UnreachableInstance, "Instances cannot be reached", ""),
            ConditionKind::WrongClock => (Severity::WrongClock, "Clock is wrong", ""),
            ConditionKind::Unenforced => (Severity::Unenforced, "Limits are not enforced", ""),
            ConditionKind::MeshOverlap => (Severity::ImpairedMesh, "The mesh hides a network", ""),
            ConditionKind::MeshPortClosed => (Severity::ImpairedMesh, "A port of the mesh is closed", ""),
        };
        if let Some((_, same)) = problems.iter_mut().find(|(other, _)| other.alert_kind() == severity.alert_kind()) {
            same.text = format!("{}. {text}", same.text);
            continue;
        }
        let problem = node_problem(node, kind.as_str(), format!("{text}{effect}"));
        problems.push((severity, ClusterProblem { title: title.to_owned(), ..problem }));
    }
    problems
}

/// The driver of each running task is expected to work. Otherwise the node cannot tell whether the task still runs.
fn driver_problem(state: &State, node: &Node) -> Option<(Severity, ClusterProblem)> {
    let broken: Vec<_> = node.described.drivers.iter().filter(|(_, driver)| !driver.healthy).collect();
    if broken.is_empty() {
        return None;
    }
    let live = state.allocs_of_node(&node.id).filter(|alloc| !alloc.is_terminal());
    let mut tasks = live.filter_map(|alloc| alloc.task_group()).flat_map(|group| &group.tasks);
    let (name, driver) = tasks.find_map(|task| broken.iter().find(|(name, _)| **name == task.driver))?;
    let text = format!("Tasks use the driver {name}, which does not work: {}", driver.health_description);
    let problem = ClusterProblem { title: "Driver does not work".to_owned(), ..node_problem(node, "unhealthy", text) };
    Some((Severity::UnhealthyDriver, problem))
}

fn uses_mesh(state: &State, node: &Node) -> bool {
    let mut live = state.allocs_of_node(&node.id).filter(|alloc| !alloc.is_terminal());
    state.has_node_ports() || live.any(|alloc| alloc.task_group().is_some_and(|group| group.is_in_mesh()))
}

fn lost_node(node: &Node, status: &str, has: &str, allocs: usize) -> (Severity, &'static str, String) {
    let (severity, load) = match allocs {
        // Lost allocations may have been collected since, so it would be wrong to say that it had none.
        0 => (Severity::LostEmptyNode, "has no allocations".to_owned()),
        _ => (Severity::LostNode, format!("{has} {}", count(allocs, "allocation"))),
    };
    (severity, node.status.as_str(), format!("{status} since {}; it {load}", time(node.status_updated_at)))
}

/// The resource that a node has run out of, if it would take allocations otherwise.
fn shortage(node: &Node, load: NodeLoad) -> Option<String> {
    let capacity = node.capacity();
    let reserved = load.reserved;
    let is_full = |used: u64, all: u64| used > 0 && used.saturating_mul(100) >= all.saturating_mul(FULL_PERCENT);
    let max_allocs = node.described.max_allocs as usize;
    if !node.is_ready() {
        None
    } else if is_full(reserved.memory.0, capacity.memory.0) {
        Some(format!("{} of {} of memory are reserved", reserved.memory.0, capacity.memory))
    } else if is_full(reserved.cpu.0.into(), capacity.cpu.0.into()) {
        Some(format!("{} of {} of CPU are reserved", reserved.cpu.0, capacity.cpu))
    } else if max_allocs > 0 && load.live >= max_allocs {
        Some(format!("It has its maximum of {}", count(max_allocs, "allocation")))
    } else {
        None
    }
}
