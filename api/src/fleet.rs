//! The fleet at a glance, and the stages of rollouts.

use orch_go_json::GoJson;

/// Counts of the nodes of a cluster.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct FleetSummary {
    /// All selected nodes.
    pub total: NodeCounts,
    /// By node pool.
    pub pools: Vec<NodeCounts>,
    /// By the version of their agent.
    pub agent_versions: Vec<NodeCounts>,
    /// The key of node metadata that `Labels` counts by; empty if none was asked for.
    pub label: String,
    /// By their value of `Label`. Nodes without it have an empty name.
    pub labels: Vec<NodeCounts>,
    /// The keys of node metadata.
    pub label_keys: Vec<String>,
    /// By the time since a server has heard of them, most recent first.
    pub last_contact: Vec<NodeCounts>,
    /// The nodes with the most traffic to servers, at most 10.
    pub top_traffic: Vec<NodeTraffic>,
    /// The groups whose instances stay on their nodes, of the jobs that the caller may read.
    pub rollouts: Vec<GroupProgress>,
    /// Servers that did not say when they last heard of their nodes.
    pub silent_servers: Vec<String>,
}

/// Nodes that have something in common.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeCounts {
    /// The pool, version, value or time that they share.
    pub name: String,
    /// Nodes with the status `ready`.
    pub ready: u64,
    /// All other nodes.
    pub away: u64,
    /// The sum of their `Bytes`, as in `NodeTraffic`. Nodes that are away do not count.
    pub bytes: u64,
    /// The sum of their `BytesPerDay`.
    pub bytes_per_day: u64,
}

/// The traffic between a node and the servers.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeTraffic {
    /// ID of the node.
    #[json(rename = "ID")]
    pub id: String,
    /// Name of the node.
    pub name: String,
    /// Bytes in both directions since its agent started, with the headers of TLS, TCP and IP.
    pub bytes: u64,
    /// The same as a rate; 0 in the agent's first hour, when connecting would dominate it.
    pub bytes_per_day: u64,
}

/// The last contact with a node, as the server with its session knows it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeContact {
    /// ID of the node.
    #[json(rename = "ID")]
    pub id: String,
    /// Seconds since the server has heard of it.
    pub silent_seconds: u64,
    /// As in `NodeTraffic`.
    pub bytes: u64,
    /// The time in which its agent has counted those bytes.
    pub metered_seconds: u64,
}

/// How far the current version of a job has come in one group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct GroupProgress {
    /// The job's namespace.
    pub namespace: String,
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The current version of the job.
    pub job_version: u64,
    /// The group.
    pub task_group: String,
    /// Status of the latest deployment of that version; empty if it has none.
    pub deployment_status: String,
    /// The key of node metadata that divides the stages; empty if there is only one.
    pub stage_label: String,
    /// The stages, in their order.
    pub stages: Vec<StageProgress>,
    /// Instances by the version of their newest allocation, newest first.
    pub versions: Vec<VersionCount>,
}

/// The instances of one stage of a rollout.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct StageProgress {
    /// The value of the label; empty for the last stage, which has all other nodes.
    pub name: String,
    /// They have become healthy in the current version.
    pub done: u64,
    /// They have failed in it.
    pub failed: u64,
    /// They get it when their node returns.
    pub away: u64,
    /// They have it, and are not healthy yet.
    pub updating: u64,
    /// Their turn has not come.
    pub waiting: u64,
}

/// The instances that have one version of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VersionCount {
    /// The version.
    pub version: u64,
    /// Number of instances.
    pub instances: u64,
}
