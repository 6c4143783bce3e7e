//! The past of a job or node: curves, and the versions that were deployed meanwhile.

use orch_go_json::GoJson;
use orch_model::deployment::DeploymentStatus;

use crate::json::Time;

/// The past of a job or node, as the sum of what nodes have kept.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct Stats {
    /// When the first point of each curve begins.
    pub start: Time,
    /// Seconds from one point to the next.
    pub step_seconds: u32,
    /// For a job, the sum of its groups; for a node, the whole machine.
    pub total: Curves,
    /// For a node, the used MiB of the disk that has its allocations, with the points of `Total`.
    #[json(rename = "DiskMB")]
    pub disk_mb: Vec<Option<f64>>,
    /// The groups of a job, by name.
    pub groups: Vec<GroupCurves>,
    /// The versions of a job that were submitted in this time, oldest first.
    pub changes: Vec<JobChange>,
    /// Nodes whose part is not in the curves, or not in all points.
    pub missing: Vec<MissingNode>,
}

/// Curves of equal length. A point is `null` if no node has measured it.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct Curves {
    /// Mean CPU usage in MHz.
    #[json(rename = "CPU")]
    pub cpu: Vec<Option<f64>>,
    /// Mean memory in MiB, without the page cache that the kernel can drop.
    #[json(rename = "MemoryMB")]
    pub memory_mb: Vec<Option<f64>>,
    /// Number of restarts of tasks.
    pub restarts: Vec<Option<f64>>,
    /// Requests per second through the ingress and the mesh.
    pub requests: Vec<Option<f64>>,
    /// Requests per second that ended with a status from 500.
    pub errors: Vec<Option<f64>>,
    /// Median latency in milliseconds; also `null` without requests.
    pub median_ms: Vec<Option<f64>>,
    /// 95th percentile of the latency.
    pub p95_ms: Vec<Option<f64>>,
}

/// The past of one group.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct GroupCurves {
    /// Name of the group.
    pub name: String,
    /// The sum of its allocations.
    pub curves: Curves,
    /// Its requests through the ingress in the last five minutes of this time, by the version that has answered.
    pub versions: Vec<VersionTraffic>,
}

/// The requests that one version of a job has answered.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VersionTraffic {
    /// Version of the job.
    pub version: u64,
    /// Number of requests.
    pub requests: u64,
    /// Number of requests with a 5xx status.
    pub errors: u64,
    /// Median latency in milliseconds.
    pub median_ms: f64,
    /// 95th percentile of the latency.
    pub p95_ms: f64,
}

/// A node whose part of the curves is unknown.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct MissingNode {
    /// ID of the node.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
    /// The rest of a sentence that begins with the node, such as `is down`.
    pub reason: String,
}

/// A version of a job, and what it has changed.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobChange {
    /// The version.
    pub version: u64,
    /// When it was submitted.
    pub time: Time,
    /// Its difference from the version before in a few words, such as `notes:1 → notes:2`.
    pub summary: String,
    /// The subject of its commit, if it is the version that a source has written last.
    #[json(omit_empty)]
    pub commit_subject: String,
    /// Status of its deployment; `null` if it had none, or that was garbage collected.
    pub status: Option<DeploymentStatus>,
    /// Why that deployment has failed, or "".
    pub failure: String,
}
