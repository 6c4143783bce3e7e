//! Consul's JSON.

use std::collections::BTreeMap;

use orch_model::allocation::ServiceStatus;
use orch_model::service::ServiceRegistration;
use serde::Serialize;

/// An instance in the catalogue.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CatalogEntry<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    node_meta: BTreeMap<String, String>,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_address: &'a str,
    service_port: u16,
    service_tags: &'a [String],
    service_meta: &'a BTreeMap<String, String>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> CatalogEntry<'a> {
    pub(crate) fn of(instance: &'a ServiceRegistration) -> Self {
        Self {
            id: &instance.node_id,
            node: &instance.node_name,
            address: &instance.address,
            datacenter: &instance.datacenter,
            node_meta: BTreeMap::new(),
            service_id: &instance.id,
            service_name: &instance.service_name,
            service_address: &instance.address,
            service_port: instance.port,
            service_tags: &instance.tags,
            service_meta: &instance.meta,
            create_index: instance.create_index,
            modify_index: instance.modify_index,
        }
    }
}

/// An instance with its node and checks.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct HealthEntry<'a> {
    node: Node<'a>,
    service: Service<'a>,
    checks: [HealthCheck<'a>; 1],
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Node<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    meta: BTreeMap<String, String>,
    tagged_addresses: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Service<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    address: &'a str,
    port: u16,
    tags: &'a [String],
    meta: &'a BTreeMap<String, String>,
    weights: Weights,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u32,
    warning: u32,
}

/// The state of an instance, as if it had one check.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct HealthCheck<'a> {
    node: &'a str,
    #[serde(rename = "CheckID")]
    check_id: String,
    name: &'a str,
    pub(crate) status: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
}

impl<'a> HealthEntry<'a> {
    pub(crate) fn of(instance: &'a ServiceRegistration) -> Self {
        let node = Node {
            id: &instance.node_id,
            node: &instance.node_name,
            address: &instance.address,
            datacenter: &instance.datacenter,
            meta: BTreeMap::new(),
            tagged_addresses: BTreeMap::new(),
        };
        let service = Service {
            id: &instance.id,
            service: &instance.service_name,
            address: &instance.address,
            port: instance.port,
            tags: &instance.tags,
            meta: &instance.meta,
            weights: Weights { passing: instance.weight.into(), warning: instance.weight.into() },
        };
        Self { node, service, checks: [HealthCheck::of(instance)] }
    }
}

impl<'a> HealthCheck<'a> {
    pub(crate) fn of(instance: &'a ServiceRegistration) -> Self {
        let status = match instance.status {
            ServiceStatus::Passing => "passing",
            ServiceStatus::Warning => "warning",
            ServiceStatus::Critical | ServiceStatus::Starting => "critical",
        };
        Self {
            node: &instance.node_name,
            check_id: format!("service:{}", instance.id),
            name: "health checks of the allocation",
            status,
            output: "",
            service_id: &instance.id,
            service_name: &instance.service_name,
            service_tags: &instance.tags,
        }
    }
}
