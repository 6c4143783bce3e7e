//! The state of a cluster at a glance: its problems, the health of its jobs, and how full its nodes are.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::allocation::ClientStatus;
use orch_model::node::NodeStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::why::{Cause, JobHealth};

/// The state of a cluster. All numbers count only the jobs and allocations that the caller may read.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Overview {
    /// At most 50 problems, the worst first.
    pub problems: Vec<ClusterProblem>,
    /// Number of further problems.
    pub more_problems: u64,
    /// Number of jobs by health, without dispatched and launched ones.
    pub jobs: BTreeMap<JobHealth, u64>,
    /// Number of running allocations.
    pub allocations: u64,
    /// Whose requests the cluster serves: `open`, `private` or `secured`.
    pub access: String,
    /// Those of `fleet`, `mesh`, `queue` and `sources` that the cluster has a use for. The web UI tucks the others away.
    pub features: Vec<String>,
    /// All nodes by name; `null` if the caller may not read them, or has not asked for them.
    pub nodes: Option<Vec<NodeOverview>>,
}

/// Something that may need a person.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClusterProblem {
    /// The kind of object that has the problem.
    pub kind: ProblemSubject,
    /// Namespace of the job, or "".
    pub namespace: String,
    /// ID of the job, also for a deployment, or of the node.
    #[json(rename = "ID")]
    pub id: String,
    /// Name of the job or node; for the cluster, what has the problem, such as `source shop`.
    pub name: String,
    /// The health of the job; `down`, `disconnected`, `draining` or `full` for a node; `no_leader` for the cluster.
    pub state: String,
    /// The kind of the problem, as notifiers name it, such as `JobUnhealthy`.
    pub code: String,
    /// The cause in a few words, such as `Out of memory`.
    pub title: String,
    /// The path of the page of the web UI that shows more, below `/ui/`.
    pub page: String,
    /// The problem of a task or service that `text` is about; `null` if it is about something else.
    pub cause: Option<Cause>,
    /// The cause, as a sentence without a full stop.
    pub text: String,
    /// A command that shows more, or that ends the problem; may be empty.
    pub command: String,
    /// What that command does, if it ends the problem.
    #[json(omit_empty)]
    pub remedy: Option<crate::why::Remedy>,
    /// ID of the newest allocation with this problem, or "".
    pub allocation: String,
    /// Name of the task with this problem, or "".
    pub task: String,
}

/// The kind of object that has a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProblemSubject {
    /// A job is failing, degraded or waiting.
    #[default]
    Job,
    /// The deployment of a job is paused, waits for its promotion, or has failed and reverted the job.
    Deployment,
    /// A node is down, disconnected, draining or full.
    Node,
    /// Anything else: the leader, the replication from a region, backups, a certificate, a source or a notifier.
    Cluster,
}

orch_go_json::plain_fields!(ProblemSubject);

/// A node with its allocations.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeOverview {
    /// ID of the node.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its datacenter.
    pub datacenter: String,
    /// Its node pool.
    pub node_pool: String,
    /// Status.
    pub status: NodeStatus,
    /// Whether it is being drained.
    pub draining: bool,
    /// Whether new allocations may be placed on it while it is ready.
    pub eligible: bool,
    /// Version of its agent.
    pub version: String,
    /// Address of its agent's HTTP API.
    pub address: String,
    /// CPU capacity for allocations, in MHz.
    #[json(rename = "CPU")]
    pub cpu: u64,
    /// Memory for allocations, in MiB.
    #[json(rename = "MemoryMB")]
    pub memory_mb: u64,
    /// CPU that allocations have reserved, whichever namespace the request names.
    #[json(rename = "ReservedCPU")]
    pub reserved_cpu: u64,
    /// Memory that allocations have reserved, whichever namespace the request names.
    #[json(rename = "ReservedMemoryMB")]
    pub reserved_memory_mb: u64,
    /// Number of allocations that hold resources on it, in the namespace of the request.
    pub allocations: u64,
    /// These allocations; `null` if all nodes together have more than 2,000.
    pub tiles: Option<Vec<AllocTile>>,
}

/// An allocation on the map of a cluster.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocTile {
    /// ID of the allocation.
    #[json(rename = "ID")]
    pub id: String,
    /// ID of its job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Name of its group.
    pub group: String,
    /// Its namespace.
    pub namespace: String,
    /// Status on its node.
    pub status: ClientStatus,
    /// Its reserved memory, in MiB.
    #[json(rename = "MemoryMB")]
    pub memory_mb: u64,
}
