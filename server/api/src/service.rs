//! Services: what nodes ask the servers about them, and the results of health checks.

use std::collections::BTreeMap;
use std::net::IpAddr;

use orch_model::service::{NamespaceServices, ServiceRegistration};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::shape;

shape! {
    /// The latest result of a health check.
    pub struct CheckResult {
        /// ID of the check.
        #[serde(rename = "ID")]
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
}

/// The services that a node follows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct FollowedServices {
    /// By name, with the [version](ServiceVersion::version) that the node has; 0 for none.
    pub names: BTreeMap<String, u64>,
    /// The version of the list of all services that it has, if it follows that.
    pub list: Option<u64>,
    /// Index of the newest answer that it has got, from any server.
    pub index: u64,
}

/// What has changed in the services that a node follows.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ChangedServices {
    /// By name.
    pub services: BTreeMap<String, ServiceVersion>,
    /// The list of all services, if that has changed.
    pub list: Option<ServiceList>,
    /// Index of this answer.
    pub index: u64,
}

/// The instances of the services with a name, in all namespaces.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceVersion {
    /// Changes with the instances.
    pub version: u64,
    pub instances: Vec<ServiceRegistration>,
    /// Allocations whose instances are left out because the node has them, with their modify index.
    pub unchanged: Vec<(String, u64)>,
    /// Whether no job has the service any more, so that it will get no instances.
    pub is_withdrawn: bool,
}

/// The address of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeAddress {
    /// `None` if there is no node of this name.
    pub address: Option<IpAddr>,
}

/// The services of all namespaces.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceList {
    /// Changes with the list.
    pub version: u64,
    pub namespaces: Vec<NamespaceServices>,
}
