//! Why jobs and allocations are in their present state.

use orch_go_json::GoJson;

use crate::allocation::AllocMetric;
use crate::json::Time;

/// Why a job is in its present state.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobReasons {
    /// The most important reason of all groups.
    pub summary: Reason,
    /// The groups, in the order of the job.
    pub groups: Vec<GroupReasons>,
}

/// Why a group is in its present state.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct GroupReasons {
    /// Name of the group.
    pub name: String,
    /// Number of allocations that should run.
    pub desired: u64,
    /// Number of running allocations.
    pub running: u64,
    /// Number of allocations that have no node.
    pub unplaced: u64,
    /// All reasons, the most important one first.
    pub reasons: Vec<Reason>,
    /// If allocations have no node: the nodes that cannot run them, by reason.
    pub excluded: Vec<ExcludedNodes>,
    /// If allocations have no node: single changes that would help, the most effective one first.
    pub near_misses: Vec<NearMiss>,
    /// The latest placement of the group, with the scores of the best nodes; `null` if it is no longer known.
    pub placement: Option<AllocMetric>,
}

/// Why an allocation is in its present state, and on its node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocReasons {
    /// The most important reason.
    pub summary: Reason,
    /// All reasons, the most important one first.
    pub reasons: Vec<Reason>,
    /// The nodes that could not run it when it was placed, by reason.
    pub excluded: Vec<ExcludedNodes>,
    /// Its placement, with the scores of the best nodes. Its own node comes first.
    pub placement: Option<AllocMetric>,
}

/// A reason, as a sentence without a full stop.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Reason {
    /// The sentence.
    pub text: String,
    /// When this changes at the latest; `null` if no time is set.
    pub until: Time,
}

/// Nodes that cannot run an allocation for the same reason.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ExcludedNodes {
    /// The reason.
    pub reason: String,
    /// Number of nodes.
    pub nodes: u64,
}

/// A change that would let another allocation run on some nodes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NearMiss {
    /// The change, such as `with 120 MiB less memory`.
    pub change: String,
    /// Number of nodes.
    pub nodes: u64,
}
