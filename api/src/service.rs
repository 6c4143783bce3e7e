//! Services: the results of health checks, and the addresses of nodes for DNS.

use std::net::IpAddr;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A service with the numbers of its instances.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ServiceSummary {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub service_name: String,
    /// Tags of all its instances.
    pub tags: Vec<String>,
    /// Number of instances.
    pub instances: u64,
    /// Number of instances whose status is `passing` or `warning`.
    pub ready: u64,
    /// IDs of the jobs of its instances.
    pub jobs: Vec<String>,
    /// Address of a ready instance, or else of any.
    pub address: String,
    /// Port of that instance.
    pub port: u16,
}

/// The latest result of a health check.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CheckResult {
    /// ID of the check.
    #[json(rename = "ID")]
    pub id: String,
    /// `healthiness`, or `readiness` if deployments ignore failures of the check.
    pub mode: String,
    /// `success`, `failure`, or `pending` before the first result.
    pub status: String,
    /// Status of the HTTP response; 0 for other checks.
    pub status_code: u64,
    /// What the service has answered, or the error.
    pub output: String,
    /// Time of the result, in seconds since the epoch.
    pub timestamp: i64,
    /// The group.
    pub group: String,
    /// The task; empty if the service is the group's.
    pub task: String,
    /// Name of the service.
    pub service: String,
    /// Name of the check.
    pub check: String,
}

/// The address of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeAddress {
    /// `None` if there is no node of this name.
    pub address: Option<IpAddr>,
}

/// A way by which visitors reach a job: a route of the ingress, or a port of its allocations.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct ServiceRoute {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Name of the group.
    pub group: String,
    /// Name of the service; empty for a port.
    pub service: String,
    /// Name of the router in the service's tags, or the label of the port.
    pub name: String,
    /// The router's rule as it is written; empty for the default rule of the ingress, and for a port.
    pub rule: String,
    /// Where to send requests. Those of TCP and UDP begin with `tcp://` and `udp://`.
    #[json(rename = "URLs")]
    pub urls: Vec<String>,
    /// `ready`; `asleep` if a request starts an instance; `down` without a ready instance; `unserved` if no proxy takes it;
    /// `contested` if another namespace may get its requests.
    pub status: String,
    /// Why it is unserved or has no URL, or "".
    pub note: String,
}

pub use orch_model::mesh::{ServicePort, ServiceSelector, StandaloneService};

/// The answer to the write of a standalone service.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
#[json(never_null)]
pub struct AppliedService {
    /// Reasons why it may not do what its author expects.
    pub warnings: Vec<String>,
}
