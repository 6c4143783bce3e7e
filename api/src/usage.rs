//! CPU and memory in use, and the requests that ingress proxies have carried.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The period that traffic is counted over.
pub const TRAFFIC_SECONDS: u32 = 60;

/// What an allocation uses, or all allocations of a job or node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct UsageRow {
    /// ID of the allocation, job or node.
    #[json(rename = "ID")]
    pub id: String,
    /// Its namespace; empty for a node.
    pub namespace: String,
    /// CPU in MHz.
    #[json(rename = "CPU")]
    pub cpu: u64,
    /// Memory in MiB, rounded up; without the page cache, where the driver can tell it apart.
    #[json(rename = "MemoryMB")]
    pub memory_mb: u64,
    /// For a node: the size in MiB of the disk that has its allocations; 0 if that is not known.
    #[json(rename = "DiskMB", omit_empty)]
    pub disk_mb: u64,
    /// The part of it that is free.
    #[json(rename = "DiskFreeMB", omit_empty)]
    pub disk_free_mb: u64,
}

/// The requests of the last minute to a service or one of its routes, at all ingress proxies.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TrafficRow {
    /// Namespace of the service.
    pub namespace: String,
    /// Name of the service.
    pub service: String,
    /// Name of the router in the service's tags; empty in the row for the whole service.
    pub route: String,
    /// Requests per second. A TCP connection counts as one request.
    pub requests_per_second: f64,
    /// Requests per second that ended with a status from 500.
    pub errors_per_second: f64,
    /// Median time from a request to the last byte of its response, in milliseconds.
    pub median_ms: f64,
    /// 99th percentile of that time.
    pub p99_ms: f64,
}

/// A node's answer to a server that collects usage and traffic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeUsageReport {
    /// Its running allocations.
    pub allocations: Vec<MeasuredAlloc>,
    /// The requests of the last minute; a route may be listed several times.
    pub routes: Vec<RouteRequests>,
    /// Size and free room of the disk that has its allocations, in bytes.
    pub disk: Option<(u64, u64)>,
}

/// What the running tasks of an allocation use.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeasuredAlloc {
    /// ID of the allocation.
    pub id: String,
    /// CPU in MHz.
    pub mhz: u64,
    /// Memory in bytes.
    pub bytes: u64,
}

/// Requests to one route.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRequests {
    /// Namespace of the service.
    pub namespace: String,
    /// Name of the service.
    pub service: String,
    /// Name of the router.
    pub route: String,
    /// Number of requests that ended with a status from 500.
    pub errors: u64,
    /// All requests, as pairs of a duration in microseconds and the number of requests that took it.
    pub durations: Vec<(u64, u64)>,
}

/// A server's question for the past usage of jobs on a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct UsageHistoryQuery {
    /// IDs of the jobs by namespace.
    pub jobs: BTreeMap<String, Vec<String>>,
}
