//! Services and their health checks.

use std::collections::BTreeMap;

use orch_go_json::GoJson;

use super::{ConsulConnect, ConsulProxy, ConsulUpstream, ServiceProvider, WorkloadIdentity};
use crate::time::Nanos;

/// A service that a group or task provides.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Service {
    /// Name of the service; default: `<job>-<group>[-<task>]`. May contain variables.
    pub name: String,
    /// Task that provides a service of a group.
    pub task_name: String,
    /// Label of a port of the network, or a port number.
    pub port_label: String,
    /// Which address to register: `auto` (default), `host`, `driver`, `alloc` or `alloc_ipv6`.
    pub address_mode: String,
    /// Address to register instead. Only with address mode `auto`.
    pub address: String,
    /// Whether other clients may change the tags. Consul only.
    pub enable_tag_override: bool,
    /// Tags.
    pub tags: Vec<String>,
    /// Tags to use instead while the allocation is a canary.
    pub canary_tags: Vec<String>,
    /// Health checks.
    pub checks: Vec<ServiceCheck>,
    /// Default for the checks. Absent from stored jobs, whose checks have it.
    #[json(omit_empty)]
    pub check_restart: Option<CheckRestart>,
    /// Consul service mesh.
    pub connect: Option<ConsulConnect>,
    /// Metadata. Consul only.
    pub meta: BTreeMap<String, String>,
    /// Metadata to use instead while the allocation is a canary. Consul only.
    pub canary_meta: BTreeMap<String, String>,
    /// DNS weights. Consul only.
    pub weights: Option<ServiceWeights>,
    /// Additional addresses, by tag. Consul only.
    pub tagged_addresses: BTreeMap<String, String>,
    /// Namespace in which the service is registered.
    pub namespace: String,
    /// Treatment of failing checks during an update: `require_healthy` (default), `ignore_warnings` or `ignore`.
    pub on_update: String,
    /// Where the service is registered: `consul` (default) or `nomad`, for the cluster itself.
    pub provider: String,
    /// Name of the Consul cluster.
    pub cluster: String,
    /// Workload identity that registers the service.
    pub identity: Option<WorkloadIdentity>,
    /// Consul service kind of a gateway.
    pub kind: String,
}

/// A health check of a service.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ServiceCheck {
    /// Name of the check, unique in the service.
    pub name: String,
    /// `tcp` or `http`; with provider `consul` also `grpc` or `script`.
    pub r#type: String,
    /// Command of a `script` check.
    pub command: String,
    /// Arguments of the command.
    pub args: Vec<String>,
    /// Path of an `http` check.
    pub path: String,
    /// `http` (default) or `https`.
    pub protocol: String,
    /// Label of a port, or a port number; default: the port of the service.
    pub port_label: String,
    /// Whether to expose the path through the sidecar proxy. Consul only.
    pub expose: bool,
    /// Which address to check: `host` (default), `driver`, `alloc` or `alloc_ipv6`.
    pub address_mode: String,
    /// Time between two checks.
    pub interval: Nanos,
    /// Time after which a check without a response fails.
    pub timeout: Nanos,
    /// Status before the first result: `passing`, `warning` or `critical`.
    pub initial_status: String,
    /// Notes for people. Consul only.
    pub notes: String,
    /// Server name for TLS. Consul only.
    #[json(rename = "TLSServerName")]
    pub tls_server_name: String,
    /// Whether to skip the verification of TLS certificates.
    #[json(rename = "TLSSkipVerify")]
    pub tls_skip_verify: bool,
    /// HTTP method; default: `GET`.
    pub method: String,
    /// HTTP headers.
    pub header: BTreeMap<String, Vec<String>>,
    /// When failures restart the task.
    pub check_restart: Option<CheckRestart>,
    /// Service name of a `grpc` check.
    #[json(rename = "GRPCService")]
    pub grpc_service: String,
    /// Whether a `grpc` check uses TLS.
    #[json(rename = "GRPCUseTLS")]
    pub grpc_use_tls: bool,
    /// Task in which a `script` check runs.
    pub task_name: String,
    /// Consecutive successes before the check is passing. Consul only.
    pub success_before_passing: i64,
    /// Consecutive failures before the check is critical. Consul only.
    pub failures_before_critical: i64,
    /// Consecutive failures before the check is warning. Consul only.
    pub failures_before_warning: i64,
    /// HTTP request body.
    pub body: String,
    /// Treatment of a failure during an update; default: as the service.
    pub on_update: String,
}

/// When failures of a check restart the task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CheckRestart {
    /// Consecutive failures that cause a restart; 0 for never.
    pub limit: i64,
    /// Time after a start of the task in which failures are ignored.
    #[json(default = Nanos::from_secs(1))]
    pub grace: Nanos,
    /// Whether the status `warning` is not a failure.
    pub ignore_warnings: bool,
}

/// DNS weights of a service, by status.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ServiceWeights {
    /// Weight while the checks are passing.
    #[json(default = 1)]
    pub passing: i64,
    /// Weight while a check is warning.
    #[json(default = 1)]
    pub warning: i64,
}

impl ServiceCheck {
    /// Whether the check is a command in a task, and so needs no port.
    pub fn runs_command(&self) -> bool {
        matches!(self.r#type.as_str(), "script" | "exec")
    }
}

impl Service {
    /// Whether the service asks for a sidecar proxy.
    pub fn has_sidecar(&self) -> bool {
        self.connect.as_ref().is_some_and(|connect| connect.sidecar_service.is_some())
    }

    /// The settings of that proxy.
    pub fn sidecar_proxy(&self) -> Option<&ConsulProxy> {
        self.connect.as_ref()?.sidecar_service.as_ref()?.proxy.as_ref()
    }

    /// The services that its tasks reach at local ports.
    pub fn upstreams(&self) -> &[ConsulUpstream] {
        self.sidecar_proxy().map_or(&[], |proxy| &proxy.upstreams)
    }

    /// The port inside the group's network, if the service has a sidecar and no port of the host.
    pub fn unpublished_port(&self) -> Option<u16> {
        let local = || u16::try_from(self.sidecar_proxy()?.local_service_port).ok();
        let port = if self.port_label.is_empty() { local() } else { self.port_label.parse().ok() };
        port.filter(|port| *port > 0 && self.has_sidecar())
    }

    /// The label of the port at which others reach it. Admission adds one for an [unpublished port](Self::unpublished_port).
    pub fn published_label(&self) -> String {
        self.unpublished_port().map_or_else(|| self.port_label.clone(), |port| format!("connect_{port}"))
    }

    /// The provider, Consul by default; `None` if it is unknown.
    pub fn provider(&self) -> Option<ServiceProvider> {
        if self.provider.is_empty() { Some(ServiceProvider::Consul) } else { ServiceProvider::parse(&self.provider) }
    }
}
