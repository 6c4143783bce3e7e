//! Consul's service mesh: sidecar proxies and gateways.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{LogConfig, Resources, VolumeMount, WorkloadIdentity};
use crate::time::Nanos;

/// Role of a service in the mesh: exactly one of `Native`, `SidecarService` and `Gateway` is set.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulConnect {
    /// Whether the task implements the mesh protocol itself.
    pub native: bool,
    /// Sidecar proxy that connects the task to the mesh.
    pub sidecar_service: Option<ConsulSidecarService>,
    /// Changes to the task that runs the proxy.
    pub sidecar_task: Option<SidecarTask>,
    /// Gateway.
    pub gateway: Option<ConsulGateway>,
}

/// The service of a sidecar proxy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulSidecarService {
    pub tags: Vec<String>,
    pub port: String,
    pub proxy: Option<ConsulProxy>,
    #[json(rename = "DisableDefaultTCPCheck")]
    pub disable_default_tcp_check: bool,
    pub meta: BTreeMap<String, String>,
}

/// Changes to the task that runs a proxy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct SidecarTask {
    pub name: String,
    pub driver: String,
    pub user: String,
    pub config: BTreeMap<String, Value>,
    pub env: BTreeMap<String, String>,
    pub resources: Option<Resources>,
    pub meta: BTreeMap<String, String>,
    pub kill_timeout: Option<Nanos>,
    pub log_config: Option<LogConfig>,
    pub shutdown_delay: Option<Nanos>,
    pub kill_signal: String,
    pub volume_mounts: Vec<VolumeMount>,
    pub identities: Vec<WorkloadIdentity>,
}

/// Configuration of a sidecar proxy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulProxy {
    pub local_service_address: String,
    pub local_service_port: i64,
    pub upstreams: Vec<ConsulUpstream>,
    pub expose: Option<ConsulExposeConfig>,
    pub transparent_proxy: Option<ConsulTransparentProxy>,
    pub config: BTreeMap<String, Value>,
}

/// A service that the task reaches through its proxy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulUpstream {
    pub destination_name: String,
    pub destination_namespace: String,
    pub destination_partition: String,
    pub destination_peer: String,
    pub destination_type: String,
    pub local_bind_port: i64,
    pub datacenter: String,
    pub local_bind_address: String,
    pub local_bind_socket_path: String,
    pub local_bind_socket_mode: String,
    pub mesh_gateway: ConsulMeshGateway,
    pub config: BTreeMap<String, Value>,
}

/// Mesh gateway for an upstream in another datacenter.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulMeshGateway {
    pub mode: String,
}

/// Paths that are reachable from outside the mesh.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulExposeConfig {
    pub paths: Vec<ConsulExposePath>,
}

/// A path that is reachable from outside the mesh.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulExposePath {
    pub path: String,
    pub protocol: String,
    pub local_path_port: i64,
    pub listener_port: String,
}

/// Redirection of the task's traffic through the proxy.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulTransparentProxy {
    #[json(rename = "UID")]
    pub uid: String,
    pub outbound_port: i64,
    pub exclude_inbound_ports: Vec<String>,
    pub exclude_outbound_ports: Vec<i64>,
    #[json(rename = "ExcludeOutboundCIDRs")]
    pub exclude_outbound_cidrs: Vec<String>,
    #[json(rename = "ExcludeUIDs")]
    pub exclude_uids: Vec<String>,
    #[json(rename = "NoDNS")]
    pub no_dns: bool,
}

/// A gateway: exactly one of `Ingress`, `Terminating` and `Mesh` is set.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulGateway {
    pub proxy: Option<ConsulGatewayProxy>,
    pub ingress: Option<ConsulIngressConfigEntry>,
    pub terminating: Option<ConsulTerminatingConfigEntry>,
    pub mesh: Option<ConsulMeshConfigEntry>,
}

/// Configuration of the proxy of a gateway.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulGatewayProxy {
    pub connect_timeout: Option<Nanos>,
    pub envoy_gateway_bind_tagged_addresses: bool,
    pub envoy_gateway_bind_addresses: BTreeMap<String, ConsulGatewayBindAddress>,
    pub envoy_gateway_no_default_bind: bool,
    #[json(rename = "EnvoyDNSDiscoveryType")]
    pub envoy_dns_discovery_type: String,
    pub config: BTreeMap<String, Value>,
}

/// A listen address of a gateway.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulGatewayBindAddress {
    pub name: String,
    pub address: String,
    pub port: i64,
}

/// An ingress gateway, for requests from outside the mesh.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulIngressConfigEntry {
    #[json(rename = "TLS")]
    pub tls: Option<ConsulGatewayTlsConfig>,
    pub listeners: Vec<ConsulIngressListener>,
}

/// TLS configuration of a gateway's listeners.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulGatewayTlsConfig {
    pub enabled: bool,
    #[json(rename = "TLSMinVersion")]
    pub tls_min_version: String,
    #[json(rename = "TLSMaxVersion")]
    pub tls_max_version: String,
    pub cipher_suites: Vec<String>,
    #[json(rename = "SDS")]
    pub sds: Option<ConsulGatewayTlsSdsConfig>,
}

/// Source of a gateway's certificates (Envoy's secret discovery service).
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulGatewayTlsSdsConfig {
    pub cluster_name: String,
    pub cert_resource: String,
}

/// A listener of an ingress gateway.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulIngressListener {
    pub port: i64,
    pub protocol: String,
    pub services: Vec<ConsulIngressService>,
}

/// A service behind an ingress gateway.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulIngressService {
    pub name: String,
    pub hosts: Vec<String>,
    #[json(rename = "TLS")]
    pub tls: Option<ConsulGatewayTlsConfig>,
    pub request_headers: Option<ConsulHttpHeaderModifiers>,
    pub response_headers: Option<ConsulHttpHeaderModifiers>,
    pub max_connections: Option<i64>,
    pub max_pending_requests: Option<i64>,
    pub max_concurrent_requests: Option<i64>,
}

/// Changes to the HTTP headers that pass a gateway.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulHttpHeaderModifiers {
    pub add: BTreeMap<String, String>,
    pub set: BTreeMap<String, String>,
    pub remove: Vec<String>,
}

/// A terminating gateway, for requests to services outside the mesh.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulTerminatingConfigEntry {
    pub services: Vec<ConsulLinkedService>,
}

/// A service outside the mesh.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ConsulLinkedService {
    pub name: String,
    #[json(rename = "CAFile")]
    pub ca_file: String,
    pub cert_file: String,
    pub key_file: String,
    #[json(rename = "SNI")]
    pub sni: String,
}

impl ConsulUpstream {
    /// Where tasks connect; `None` if address or port are invalid.
    pub fn local_address(&self) -> Option<SocketAddr> {
        let ip = if self.local_bind_address.is_empty() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            self.local_bind_address.parse().ok()?
        };
        u16::try_from(self.local_bind_port).ok().filter(|port| *port > 0).map(|port| SocketAddr::new(ip, port))
    }
}

/// A mesh gateway. It has no settings.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ConsulMeshConfigEntry {}
