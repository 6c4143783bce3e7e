//! Requests to the servers that take more than one command, and their results.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::evaluation::{DesiredUpdates, Explanation};
use orch_model::ids::Secret;
use orch_model::{Allocation, Evaluation, HostVolume, HostVolumeId, Job, Namespace, StateIndex};

use crate::local::Disposal;

/// The result of writing a dynamic host volume.
#[derive(Debug, Clone, PartialEq)]
pub struct HostVolumeWritten {
    pub volume: Arc<HostVolume>,
    /// The index of the write.
    pub index: StateIndex,
}

/// A dynamic host volume to delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteHostVolume {
    pub id: HostVolumeId,
    pub namespace: Namespace,
    /// Delete it even if it is claimed or its node does not respond.
    pub force: bool,
    pub disposal: Disposal,
}

/// Result of joining servers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Joined {
    /// Number of addresses that answered as servers of this region.
    pub joined: usize,
    /// One error message per failed address.
    pub errors: Vec<String>,
}

/// Result of a job plan.
#[derive(Debug, Clone, Default)]
pub struct DryRun {
    /// Index of the state that the plan is based on.
    pub index: StateIndex,
    /// The stored version of the job.
    pub stored: Option<Arc<Job>>,
    /// Planned changes per group.
    pub updates: BTreeMap<String, DesiredUpdates>,
    /// Placement failures per group.
    pub failed: BTreeMap<String, Explanation>,
    /// Allocations of other jobs that would be evicted.
    pub preempted: Vec<Arc<Allocation>>,
    /// Evaluations that registering the job would create.
    pub created_evals: Vec<Evaluation>,
    /// The dependencies that are not met yet, per group.
    pub waits_for: BTreeMap<String, Vec<String>>,
}

/// Files in a server's data directory that prove that their reader or writer operates the server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclBootstrapFiles {
    /// With it, the first ACL token is given to callers on other machines, too.
    pub secret: Option<Secret<String>>,
    /// Index of the earlier bootstrap that may be repeated.
    pub reset: Option<StateIndex>,
}

/// A backup of the state.
#[derive(Debug)]
pub struct Backup {
    /// Positioned at the start.
    pub file: std::fs::File,
    pub size: u64,
    pub sha256: [u8; 32],
    /// Index of the newest entry that it contains.
    pub index: StateIndex,
}

/// The new leader for a transfer of leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeadershipTarget {
    /// Any other server.
    Any,
    /// The server with this Raft id.
    Id(String),
    /// The server with this RPC address.
    Address(String),
}
