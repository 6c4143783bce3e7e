//! The records that servers send to nodes about the mesh.
//!
//! A node follows a topic as it follows a service, under a name that no service can have. So records share the subscriptions
//! of services, and their copy on disk.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::identity::MeshIdentity;
use super::policy::MeshPolicy;
use super::{Ipv4Net, MeshName, MeshOptions};
use crate::job::{Job, Service, TaskGroup};
use crate::load::{ServiceName, ServiceOwner, fixed_service_blocks};
use crate::{AllocId, NodeId};

const TOPIC_PREFIX: char = '@';

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MeshTopic {
    /// Answered by [`MeshRecord::Service`].
    Service(ServiceName),
    /// Answered by [`MeshRecord::ServiceAddress`] or [`MeshRecord::Alloc`].
    Address(Ipv4Addr),
    /// The rules with exactly this destination, which all groups of a node share. Answered by [`MeshRecord::Policy`].
    Policy(MeshName),
    /// Answered by [`MeshRecord::Node`].
    Node(NodeId),
    /// The allocations of a namespace with a short host name. Answered by [`MeshRecord::Hosts`].
    Host(ServiceName),
    /// Of a namespace. Answered by [`MeshRecord::DottedNames`].
    DottedNames(String),
    /// Every node follows it. Answered by [`MeshRecord::Cluster`].
    Cluster,
}

impl MeshTopic {
    /// The name under which the topic is followed.
    pub fn key(&self) -> String {
        format!("{TOPIC_PREFIX}{}", serde_json::to_string(self).unwrap_or_default())
    }

    pub fn from_key(key: &str) -> Option<Self> {
        serde_json::from_str(key.strip_prefix(TOPIC_PREFIX)?).ok()
    }

    pub fn is_key(name: &str) -> bool {
        name.starts_with(TOPIC_PREFIX)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MeshRecord {
    /// The mesh has no such name or address.
    #[default]
    Missing,
    Service(MeshService),
    ServiceAddress(ServiceName),
    Alloc(MeshAlloc),
    Policy(MeshPolicy),
    Node(MeshNode),
    Hosts(Vec<NamedAlloc>),
    DottedNames(DottedNames),
    Cluster(MeshCluster),
}

/// An allocation with a host name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedAlloc {
    pub ip: Ipv4Addr,
    pub job: String,
    /// The scopes whose groups see it; empty if all do.
    pub scopes: BTreeSet<String>,
    pub subdomain: String,
    /// Whether it has the name only while no other has: it is a canary, is being stopped, or its node is away.
    pub gives_way: bool,
}

/// The names with dots that a namespace has. With them, a node need not ask the servers about each name of the internet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DottedNames {
    /// Each of `orch_aliases`, with the names of its services.
    pub aliases: BTreeMap<String, BTreeSet<String>>,
    pub subdomains: BTreeSet<String>,
}

impl DottedNames {
    pub fn of_job(job: &Job) -> Self {
        let mut names = Self::default();
        for group in job.task_groups.iter().filter(|group| group.has_mesh_address()) {
            let with_subdomain = group.networks.iter().filter(|network| !network.subdomain.is_empty());
            names.subdomains.extend(with_subdomain.map(|network| network.subdomain.to_ascii_lowercase()));
            for (name, service) in offered_blocks(job, group) {
                for alias in MeshOptions::aliases_in(&service.meta).unwrap_or_default() {
                    names.aliases.entry(alias).or_default().insert(name.clone());
                }
            }
        }
        names
    }

    pub fn count(&self) -> usize {
        self.aliases.values().map(BTreeSet::len).sum::<usize>() + self.subdomains.len()
    }

    pub fn extend(&mut self, other: &Self) {
        self.subdomains.extend(other.subdomains.iter().cloned());
        for (alias, services) in &other.aliases {
            self.aliases.entry(alias.clone()).or_default().extend(services.iter().cloned());
        }
    }
}

/// The part of the mesh that concerns every node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshCluster {
    pub range: Ipv4Net,
    pub node_ports: BTreeMap<u16, NodePort>,
}

/// The port of a standalone service to which a port of every node leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePort {
    pub service: ServiceName,
    pub port: u16,
}

/// A node as the other ends of its links see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshNode {
    /// Whether the servers have lost it. Other nodes may still reach it.
    pub is_down: bool,
    /// Whether it has a `heartbeat_interval`.
    pub saves_traffic: bool,
}

/// A service as its jobs declare it. Its instances are followed by its name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshService {
    /// May differ in case from the topic's, because DNS does not distinguish it.
    pub namespace: String,
    pub ip: Option<Ipv4Addr>,
    /// Empty if its jobs are stopped.
    pub offers: Vec<MeshOffer>,
    /// Stopped jobs, with the scopes in which they had the service. Their callers must not fall back to a stranger's.
    pub stopped: Vec<(String, BTreeSet<String>)>,
    /// The rules for the groups of all offers; `None` if only their nodes get them, as when they are many.
    pub policy: Option<MeshPolicy>,
    /// Set if a standalone service has the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standalone: Option<StandaloneRecord>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandaloneRecord {
    pub is_headless: bool,
    pub external: Option<ExternalRules>,
}

/// No node stands before an external host, so the caller's node applies these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalRules {
    pub policy: MeshPolicy,
    /// The range of the mesh, into which its name must not lead.
    pub range: Ipv4Net,
}

/// A `service` block of a group in the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshOffer {
    pub owner: ServiceOwner,
    /// The callee, as intentions see it. The offers of a group share it.
    pub identity: Arc<MeshIdentity>,
    /// The port inside; 0 if it has none, or if each allocation has another.
    pub port: u16,
    /// If so, any port of the service's address leads to the service's port.
    pub has_sidecar: bool,
    /// Whether callers report its traffic, for the autoscaler or the analysis of canaries.
    pub is_metered: bool,
    pub options: MeshOptions,
}

/// An allocation with an address in the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshAlloc {
    pub id: AllocId,
    pub node: NodeId,
    pub endpoint: Option<SocketAddr>,
    pub identity: MeshIdentity,
    /// As for a service. Also `None` if the group has a sidecar: only its node knows which service is at a port.
    pub policy: Option<MeshPolicy>,
    /// Its full name, unless that follows from its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The names of the services that a job has in the mesh, in lower case.
pub fn offered_services(job: &Job) -> BTreeSet<String> {
    job.task_groups.iter().flat_map(|group| offered_blocks(job, group)).map(|(name, _)| name).collect()
}

/// Those of [`offered_services`] that are in one of `scopes`.
pub fn services_in_scopes(job: &Job, scopes: &BTreeSet<String>) -> BTreeSet<String> {
    let groups = job.task_groups.iter().filter(|group| !scopes.is_empty() && group.has_mesh_address());
    let blocks = groups.flat_map(|group| offered_blocks(job, group));
    let scoped = blocks.filter(|(_, service)| !MeshOptions::scopes_in(&service.meta).is_disjoint(scopes));
    scoped.map(|(name, _)| name).collect()
}

/// The scoped services of a group with one instance, if their address does nothing but lead to it.
pub fn sole_services(job: &Job, group: &TaskGroup) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    if group.count != 1 || job.runs_on_every_node() || !group.has_mesh_address() {
        return names;
    }
    for (name, service) in offered_blocks(job, group) {
        let options = MeshOptions::parse(service).unwrap_or_default();
        if !options.scopes.is_empty() && options.ports.is_empty() && !service.has_sidecar() {
            names.insert(name);
        }
    }
    names
}

/// The offers of a job, by the names of their services in lower case.
pub fn offers_of(job: &Job) -> BTreeMap<String, Vec<MeshOffer>> {
    let mut offers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for group in &job.task_groups {
        let identity = LazyCell::new(|| Arc::new(MeshIdentity::of_group(job, group)));
        let has_address = group.has_mesh_address();
        for (name, service) in offered_blocks(job, group) {
            let has_sidecar = service.has_sidecar() && !service.published_label().is_empty();
            let options = MeshOptions::parse(service).unwrap_or_default();
            let offer = MeshOffer {
                owner: ServiceOwner::new(job.id.as_str(), &group.name),
                identity: if has_sidecar {
                    Arc::new(identity.narrowed_to(std::slice::from_ref(&name)))
                } else {
                    Arc::clone(&identity)
                },
                port: fixed_port(group, service).unwrap_or(0),
                has_sidecar,
                is_metered: group.is_autoscaled() || group.canary_analysis().is_some(),
                options: if has_address {
                    options
                } else {
                    MeshOptions { http: options.http, ..MeshOptions::default() }
                },
            };
            offers.entry(name).or_default().push(offer);
        }
    }
    offers
}

fn offered_blocks<'a>(job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = (String, &'a Service)> {
    let has_address = group.has_mesh_address();
    let blocks = group.is_in_mesh().then(|| fixed_service_blocks(job, group)).into_iter().flatten();
    // An `address` stands for a program elsewhere.
    let offered =
        blocks.filter(move |(_, service)| service.address.is_empty() && (has_address || service.has_sidecar()));
    offered.map(|(name, service)| (name.to_ascii_lowercase(), service))
}

fn fixed_port(group: &TaskGroup, service: &Service) -> Option<u16> {
    match group.networks.iter().flat_map(|network| network.ports()).find(|port| port.label == service.port_label) {
        Some(port) => u16::try_from(if port.to > 0 { port.to } else { port.value }).ok(),
        None => service.port_label.parse().ok().or(service.unpublished_port()),
    }
}
