//! The catalogue of services: instances as the API, DNS and templates show them.

use std::collections::{BTreeMap, BTreeSet};

use orch_go_json::GoJson;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::allocation::{ServiceInstance, ServiceStatus};
use crate::job::mesh_options::MeshOptions;
use crate::{Allocation, Namespace, StateIndex};

/// The attribute in which a node with ingress tells the servers its default rule.
pub const DEFAULT_RULE_ATTRIBUTE: &str = "orch.ingress.default_rule";

/// The attribute in which a node with ingress lists its entry points, such as `web=http://0.0.0.0:80,dns=udp://[::]:53`.
pub const ENTRY_POINTS_ATTRIBUTE: &str = "orch.ingress.entry_points";

/// The attribute with the names of the middlewares that a node's ingress defines, with commas in between.
pub const MIDDLEWARES_ATTRIBUTE: &str = "orch.ingress.middlewares";

/// An instance of a service.
#[derive(Debug, Clone, PartialEq, Hash, GoJson)]
pub struct ServiceRegistration {
    /// ID of the instance.
    #[json(rename = "ID")]
    pub id: String,
    /// Name of the service.
    pub service_name: String,
    /// Namespace of its job.
    pub namespace: String,
    /// ID of its node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// Name of its node.
    pub node_name: String,
    /// Datacenter of its node.
    pub datacenter: String,
    /// ID of its job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Name of its group.
    #[json(omit_empty)]
    pub task_group: String,
    /// Version of its job.
    pub job_version: u64,
    /// Index of the creation of its job.
    pub job_create_index: u64,
    /// ID of its allocation.
    #[json(rename = "AllocID")]
    pub alloc_id: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Its metadata.
    pub meta: BTreeMap<String, String>,
    /// Address at which it is reachable.
    pub address: String,
    /// Whether the address is on the bridge of its node, where another node may have the same one.
    #[json(omit_empty)]
    pub on_bridge: bool,
    /// Port at which it is reachable; 0 if it has none.
    pub port: u16,
    /// Label of that port, if the instance is in the mesh or belongs to a standalone service.
    #[json(omit_empty)]
    pub port_name: String,
    /// Whether it is the external host of a standalone service, and no allocation.
    #[json(omit_empty)]
    pub external: bool,
    /// Full name of its allocation, if that has a `subdomain`.
    #[json(omit_empty)]
    pub mesh_name: String,
    /// Port in the network of its allocation, if it is in the mesh.
    #[json(omit_empty)]
    pub mesh_port: u16,
    /// Address and port at which its node takes encrypted connections for it.
    #[json(omit_empty)]
    pub mesh_endpoint: String,
    /// Address of its allocation in the mesh.
    #[json(rename = "MeshIP", omit_empty)]
    pub mesh_ip: String,
    /// Whether it has no published port, so that only the mesh and the ingress reach it.
    #[json(omit_empty)]
    pub mesh_only: bool,
    /// Index of its allocation in the group, if that has an address in the mesh.
    #[json(omit_empty)]
    pub mesh_index: u32,
    /// `starting` until it is ready for the first time, then `passing`, `warning` or `critical`.
    pub status: ServiceStatus,
    /// Its weight in SRV records.
    #[json(default = 1)]
    pub weight: u16,
    /// Whether it is a canary that was not promoted yet.
    pub canary: bool,
    /// Whether its tags are the service's `canary_tags`.
    pub canary_tags: bool,
    /// Whether its allocation has proven to work: its deployment found it healthy, or it has none.
    pub proven: bool,
    /// Index of the creation of its allocation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A service of a namespace.
#[derive(Debug, Clone, PartialEq, Hash, GoJson)]
pub struct ServiceStub {
    /// Name of the service.
    pub service_name: String,
    /// Tags of all its instances.
    pub tags: Vec<String>,
}

/// The services of a namespace.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NamespaceServices {
    /// Name of the namespace.
    pub namespace: String,
    /// Its services that have instances.
    pub services: Vec<ServiceStub>,
}

/// A host name in the routes of a job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoutedHost {
    /// A name or wildcard that a rule spells out.
    Literal(String),
    /// The names that each proxy's `default_rule` gives this service, in lower case.
    OfService(String),
}

/// A host name with the only namespace whose routes get its requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldHost {
    /// The host name.
    pub host: RoutedHost,
    /// Its holder.
    pub namespace: Namespace,
    /// Index of the first job version with which the holder named it.
    pub since: StateIndex,
}

impl ServiceRegistration {
    /// The instance as others see it, apart from what belongs to its node.
    pub fn of(instance: &ServiceInstance<'_>) -> Self {
        let alloc = instance.alloc;
        let mesh = instance.report.mesh;
        let mesh_ip = mesh.and(alloc.mesh_ip);
        let label = &instance.service.port_label;
        let has_port_name = mesh_ip.is_some() && label.parse::<u16>().is_err();
        Self {
            id: instance.id(),
            service_name: instance.name(),
            tags: instance.tags(),
            meta: instance.meta(),
            address: instance.report.address.clone(),
            on_bridge: instance.is_on_bridge(),
            port: instance.report.port,
            port_name: if has_port_name { label.clone() } else { String::new() },
            mesh_name: alloc.name_in_subdomain().unwrap_or_default(),
            mesh_port: mesh.map_or(0, |mesh| mesh.port),
            mesh_endpoint: mesh.and_then(|mesh| mesh.endpoint).map(|endpoint| endpoint.to_string()).unwrap_or_default(),
            mesh_ip: mesh_ip.map(|ip| ip.addr().to_string()).unwrap_or_default(),
            mesh_only: mesh.is_some_and(|mesh| mesh.is_private),
            mesh_index: mesh_ip.map_or(0, |_| alloc.index),
            status: instance.status(),
            weight: instance.weight(),
            canary_tags: instance.has_canary_tags(),
            proven: instance.is_proven(),
            ..Self::of_alloc(alloc)
        }
    }

    /// The fields that all instances in an allocation share.
    pub(crate) fn of_alloc(alloc: &Allocation) -> Self {
        Self {
            namespace: alloc.job.namespace.to_string(),
            node_id: alloc.node_id.to_string(),
            job_id: alloc.job.id.to_string(),
            task_group: alloc.group_name().to_owned(),
            job_version: alloc.job.version,
            job_create_index: alloc.job.create_index.0,
            alloc_id: alloc.id.to_string(),
            canary: alloc.canary,
            create_index: alloc.create_index.0,
            modify_index: alloc.services_index.0,
            ..Self::default()
        }
    }

    /// The port of its service's address that leads to its `port` inside.
    pub fn called_port(&self, port: u16) -> u16 {
        let mapped = MeshOptions::ports_in(&self.meta).unwrap_or_default();
        mapped.into_iter().find(|(_, to)| *to == port).map_or(port, |(from, _)| from)
    }

    /// Whether relays call it over links.
    pub fn is_in_mesh(&self) -> bool {
        self.mesh_port > 0 || !self.mesh_ip.is_empty()
    }

    /// The scopes whose groups see it; empty if all do.
    pub fn scopes(&self) -> BTreeSet<String> {
        if self.mesh_ip.is_empty() { BTreeSet::new() } else { MeshOptions::scopes_in(&self.meta) }
    }

    /// Whether only its own node may know it.
    pub fn is_node_local(&self) -> bool {
        !self.mesh_ip.is_empty() && MeshOptions::is_local_in(&self.meta)
    }
}

/// The instances that should get requests.
///
/// If none is ready, instances that were ready before are used as long as they are proven: a broken check must not take
/// a service down, but an update that does not work gets no requests. The tag `orch.fallback=false` switches that off.
pub fn usable(instances: &[ServiceRegistration]) -> impl Iterator<Item = &ServiceRegistration> {
    let has_ready = instances.iter().any(|instance| instance.status.is_ready());
    instances.iter().filter(move |instance| match instance.status {
        ServiceStatus::Passing | ServiceStatus::Warning => true,
        ServiceStatus::Critical => {
            !has_ready && instance.proven && !orch_ingress_tags::forbids_fallback(&instance.tags)
        }
        ServiceStatus::Starting => false,
    })
}

/// Chooses `count` of the instances by `key`.
///
/// Rendezvous hashing as in Nomad, so that both choose the same: an instance that appears or disappears changes no other
/// choice.
pub fn choose(mut instances: Vec<ServiceRegistration>, count: usize, key: &str) -> Vec<ServiceRegistration> {
    instances.sort_by_cached_key(|instance| {
        let mut hash = Sha256::new();
        hash.update(u64::from(instance.port).to_be_bytes());
        for text in [&instance.alloc_id, &instance.id, &instance.namespace, &instance.address, &instance.service_name] {
            hash.update(text);
        }
        instance.tags.iter().for_each(|tag| hash.update(tag));
        hash.update(key);
        hash.finalize()
    });
    instances.truncate(count);
    instances
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instances(statuses: &[(ServiceStatus, bool)]) -> Vec<ServiceRegistration> {
        let instance = |(number, (status, proven)): (usize, &(ServiceStatus, bool))| ServiceRegistration {
            id: number.to_string(),
            status: *status,
            proven: *proven,
            ..ServiceRegistration::default()
        };
        statuses.iter().enumerate().map(instance).collect()
    }

    #[test]
    fn critical_instances_get_requests_only_if_none_is_ready_and_they_are_proven() {
        use ServiceStatus::{Critical, Passing, Starting, Warning};
        for (statuses, expected) in [
            (vec![(Passing, false), (Critical, true), (Warning, true), (Starting, true)], vec!["0", "2"]),
            (vec![(Critical, true), (Critical, false), (Starting, true)], vec!["0"]),
            (vec![(Starting, true)], vec![]),
        ] {
            let instances = instances(&statuses);
            let used: Vec<_> = usable(&instances).map(|instance| instance.id.as_str()).collect();
            assert_eq!(used, expected, "{statuses:?}");
        }
    }

    #[test]
    fn a_tag_keeps_requests_from_critical_instances() {
        for (status, tag, count) in [
            (ServiceStatus::Critical, "orch.fallback=false", 0),
            (ServiceStatus::Critical, "orch.fallback=true", 1),
            (ServiceStatus::Passing, "orch.fallback=false", 1),
        ] {
            let mut all = instances(&[(status, true)]);
            all[0].tags.push(tag.to_owned());
            assert_eq!(usable(&all).count(), count, "{status:?} {tag}");
        }
    }

    #[test]
    fn a_new_instance_does_not_change_the_choice_among_the_others() {
        let all = instances(&[(ServiceStatus::Passing, true); 9]);
        for key in ["a", "b", "c", "d"] {
            let chosen = choose(all.clone(), 1, key);
            let others = all.iter().filter(|instance| **instance != chosen[0]).take(5).cloned();
            let fewer: Vec<_> = others.chain(chosen.iter().cloned()).collect();
            assert_eq!(choose(fewer, 1, key), chosen);
        }
        assert_eq!(choose(all.clone(), 20, "a").len(), 9);
    }
}
