//! The `gateway` block: gateways of Consul's service mesh.

use std::collections::BTreeMap;

use orch_hcl::BodyWriter;
use orch_model::job::{
    ConsulGateway, ConsulGatewayBindAddress, ConsulGatewayProxy, ConsulGatewayTlsConfig, ConsulGatewayTlsSdsConfig,
    ConsulHttpHeaderModifiers, ConsulIngressConfigEntry, ConsulIngressListener, ConsulIngressService,
    ConsulLinkedService, ConsulMeshConfigEntry, ConsulTerminatingConfigEntry,
};

use super::{Block, Body, Field, Label, Or, block};

block!(ConsulGateway { proxy: "proxy", ingress: "ingress", terminating: "terminating", mesh: "mesh" });

impl Block for ConsulMeshConfigEntry {
    fn read_keys(_: &mut Body<'_, '_>) -> Self {
        Self {}
    }

    fn write_keys(&self, _: &mut BodyWriter) {}
}

block!(ConsulGatewayProxy {
    connect_timeout: "connect_timeout",
    envoy_gateway_bind_tagged_addresses: "envoy_gateway_bind_tagged_addresses",
    envoy_gateway_no_default_bind: "envoy_gateway_no_default_bind",
    envoy_dns_discovery_type: "envoy_dns_discovery_type",
    envoy_gateway_bind_addresses: "envoy_gateway_bind_addresses",
    config: "config"
});

impl Field for BTreeMap<String, ConsulGatewayBindAddress> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        let addresses = body.labelled(key, "name").into_iter().map(ConsulGatewayBindAddress::read_block);
        Some(addresses.map(|address| (address.name.clone(), address)).collect())
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        self.values().for_each(|address| address.write(key, out));
    }
}

block!(ConsulGatewayBindAddress { name: Label, address: "address", port: "port" });

block!(ConsulIngressConfigEntry { tls: "tls", listeners: "listener" });

block!(ConsulIngressListener { port: "port", protocol: Or("protocol", "tcp"), services: "service" });

block!(ConsulIngressService {
    name: "name",
    hosts: "hosts",
    max_connections: "max_connections",
    max_pending_requests: "max_pending_requests",
    max_concurrent_requests: "max_concurrent_requests",
    tls: "tls",
    request_headers: "request_headers",
    response_headers: "response_headers"
});

block!(ConsulHttpHeaderModifiers { remove: "remove", add: "add", set: "set" });

block!(ConsulGatewayTlsConfig {
    enabled: "enabled",
    tls_min_version: "tls_min_version",
    tls_max_version: "tls_max_version",
    cipher_suites: "cipher_suites",
    sds: "sds"
});

block!(ConsulGatewayTlsSdsConfig { cluster_name: "cluster_name", cert_resource: "cert_resource" });

block!(ConsulTerminatingConfigEntry { services: "service" });

block!(ConsulLinkedService {
    name: "name",
    ca_file: "ca_file",
    cert_file: "cert_file",
    key_file: "key_file",
    sni: "sni"
});
