//! What the scheduler would do if nodes were lost, drained or added, or jobs changed.

use std::sync::Arc;

use orch_go_json::GoJson;
use orch_model::Job;

use crate::why::ExcludedNodes;

/// Changes that happen together.
///
/// Nodes are named by selectors: `datacenter=NAME`, `pool=NAME`, `class=NAME`, `meta.KEY=VALUE`, or the name, ID or
/// prefix of the ID of one node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SimulationRequest {
    /// Selectors of nodes that fail.
    pub lose: Vec<String>,
    /// Selectors of nodes that are drained.
    pub drain: Vec<String>,
    /// Nodes that join.
    pub add: Vec<AddedNodes>,
    /// New jobs, and new versions of jobs.
    pub jobs: Vec<Arc<Job>>,
}

/// New nodes that are like an existing one.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AddedNodes {
    /// Selector of the model. Of several nodes, the most common kind is taken.
    pub like: String,
    /// Number of nodes.
    pub count: u64,
}

/// The state of the cluster once the scheduler has reacted to all changes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SimulationResult {
    /// Number of nodes that fail.
    pub lost_nodes: u64,
    /// Number of nodes that are drained.
    pub drained_nodes: u64,
    /// Number of nodes that join.
    pub added_nodes: u64,
    /// Allocations without a node in the end, in all namespaces.
    pub no_room: u64,
    /// The affected groups that the caller may read, those without room first.
    pub groups: Vec<SimulatedGroup>,
    /// Number of affected groups that the caller may not read.
    pub hidden_groups: u64,
    /// The nodes that take work now.
    pub before: ClusterLoad,
    /// The nodes that take work in the end.
    pub after: ClusterLoad,
    /// Index of the state that the simulation began with.
    pub index: u64,
}

/// Capacity and reservations of the ready, eligible nodes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClusterLoad {
    /// Number of nodes.
    pub nodes: u64,
    /// Their CPU, in MHz.
    #[json(rename = "CPU")]
    pub cpu: u64,
    /// The part of it that allocations reserve.
    #[json(rename = "ReservedCPU")]
    pub reserved_cpu: u64,
    /// Their memory, in MiB.
    #[json(rename = "MemoryMB")]
    pub memory_mb: u64,
    /// The part of it that allocations reserve.
    #[json(rename = "ReservedMemoryMB")]
    pub reserved_memory_mb: u64,
}

/// What happens to the allocations of a group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SimulatedGroup {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Name of the group.
    pub group: String,
    /// Replaced on another node.
    pub moved: u64,
    /// Replaced or changed in place by a new version.
    pub updated: u64,
    /// New instances, and queued instances that get a node.
    pub started: u64,
    /// Ended without a replacement.
    pub stopped: u64,
    /// Evicted for more important jobs, whether or not they run elsewhere afterwards.
    pub evicted: u64,
    /// Still on a lost or drained node: they have no room, are batch work, or wait for their node to return.
    pub stranded: u64,
    /// Without a node in the end.
    pub no_room: u64,
    /// Without a node already now.
    pub no_room_before: u64,
    /// If allocations have no node: the nodes that cannot run them, by reason.
    pub excluded: Vec<ExcludedNodes>,
    /// Number of nodes that get new allocations.
    pub node_count: u64,
    /// The names of at most 20 of them.
    pub nodes: Vec<String>,
}
