//! The responding agent, and the servers of its region.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::Time;

/// A server of the cluster.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AgentMember {
    /// Its name, `<node>.<region>`.
    pub name: String,
    /// Its address.
    pub addr: String,
    /// Its port.
    pub port: u16,
    /// Tags: `role`, `region`, `dc`, `build`, `id`, `rpc_addr` and others.
    pub tags: BTreeMap<String, String>,
    /// `alive`, `failed` or `left`.
    pub status: String,
    /// Oldest supported protocol version.
    pub protocol_min: u8,
    /// Newest supported protocol version.
    pub protocol_max: u8,
    /// Protocol version in use.
    pub protocol_cur: u8,
    /// Oldest supported version of the delegate protocol.
    pub delegate_min: u8,
    /// Newest supported version of the delegate protocol.
    pub delegate_max: u8,
    /// Version of the delegate protocol in use.
    pub delegate_cur: u8,
}

/// The servers that a server knows.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AgentMembers {
    /// Name of the responding server.
    pub server_name: String,
    /// Its region.
    pub server_region: String,
    /// Its datacenter.
    #[json(rename = "ServerDC")]
    pub server_dc: String,
    /// The servers.
    pub members: Vec<AgentMember>,
}

/// The responding agent: its configuration, itself as a member, and counters as text.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentSelf {
    /// The configuration, without secrets.
    pub config: Value,
    /// Itself, if it is a server.
    pub member: AgentMember,
    /// Counters by group and name.
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
}

/// Result of joining servers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JoinResponse {
    /// Number of servers that were joined.
    pub num_joined: usize,
    /// Errors of the others; empty if all joined.
    pub error: String,
    /// Warnings about the request.
    pub warning: String,
}

/// Health of an agent. Parts that do not run are omitted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct AgentHealth {
    /// The client part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<PartHealth>,
    /// The server part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<PartHealth>,
}

/// Health of the client or server part of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PartHealth {
    /// Whether it is healthy.
    pub ok: bool,
    /// The reason, or `ok`.
    pub message: String,
}

impl PartHealth {
    /// A healthy part.
    pub fn well() -> Self {
        Self { ok: true, message: "ok".into() }
    }

    /// An unhealthy part; `message` is the reason.
    pub fn unwell(message: impl Into<String>) -> Self {
        Self { ok: false, message: message.into() }
    }
}

/// The workers that run the scheduler on a server.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SchedulerWorkers {
    /// Name and region of the server.
    pub server_id: String,
    /// Its workers.
    pub schedulers: Vec<SchedulerWorker>,
}

/// A worker, which schedules one evaluation at a time.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SchedulerWorker {
    /// Its number, in the form of a UUID.
    pub id: String,
    /// The types of jobs that it schedules: all.
    pub enabled_schedulers: Vec<String>,
    /// When its server started.
    pub started: Time,
    /// `Started` on the leader, otherwise `Paused`.
    pub status: String,
    /// `Scheduling`, `WaitingToDequeue` or `Paused`.
    pub workload_status: String,
}

/// The number of a server's scheduler workers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SchedulerWorkerConfig {
    /// Name and region of the server; ignored in a request.
    pub server_id: String,
    /// Number of workers.
    pub num_schedulers: usize,
    /// The types of jobs that they schedule: all. A request may leave it out.
    pub enabled_schedulers: Option<Vec<String>>,
}

/// Facts about the machine of an agent.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostData {
    /// Architecture, host name and kernel.
    #[json(rename = "OS")]
    pub os: String,
    /// Each address of each interface.
    pub network: Vec<BTreeMap<String, String>>,
    /// The content of `/etc/resolv.conf`.
    pub resolv_conf: String,
    /// The content of `/etc/hosts`.
    pub hosts: String,
    /// The agent's environment. Most values are redacted.
    pub environment: BTreeMap<String, String>,
    /// Local file systems, by their mount points.
    pub disk: BTreeMap<String, DiskUsage>,
}

/// Size and use of a file system.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DiskUsage {
    /// Its size in MiB.
    #[json(rename = "DiskMB")]
    pub disk_mb: u64,
    /// The part that is not available, in MiB.
    #[json(rename = "UsedMB")]
    pub used_mb: u64,
}

/// [`HostData`] of the agent that a request has named.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostDataResponse {
    /// The ID of its node, or the name and region of its server.
    #[json(rename = "AgentID")]
    pub agent_id: String,
    /// The facts.
    pub host_data: HostData,
}
