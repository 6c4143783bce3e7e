//! The identity of a caller or callee. Servers sign it into the certificate of each allocation.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::MeshOptions;
use super::intention::{JOB_PREFIX, MeshName};
use crate::job::{Job, TaskGroup};
use crate::load::fixed_service_blocks;
use crate::{AllocId, Allocation};

/// The name of the ingress in intentions.
pub const INGRESS: &str = "@ingress";

/// Stands for the ingress of a node where the ID of an allocation is expected.
pub const INGRESS_MEMBER: AllocId = AllocId::from_uuid(uuid::Uuid::nil());

/// Services that name a group. A certificate with more would not fit into a handshake.
pub const MAX_GROUP_SERVICES: usize = 100;

/// A group, one of its allocations, or the ingress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshIdentity {
    /// Empty for the ingress.
    pub namespace: String,
    /// For a launched or dispatched job, the ID of its parent.
    pub job: String,
    /// The services whose names are the same in all allocations, in lower case.
    pub services: Vec<String>,
    pub scopes: BTreeSet<String>,
    /// Whether all its services have scopes.
    pub is_scoped: bool,
    /// The address of the allocation.
    pub ip: Option<Ipv4Addr>,
}

impl MeshIdentity {
    pub fn ingress() -> Self {
        Self { services: vec![INGRESS.to_owned()], ..Self::default() }
    }

    pub fn of_group(job: &Job, group: &TaskGroup) -> Self {
        let mut services = Vec::new();
        for (name, _) in fixed_service_blocks(job, group).take(MAX_GROUP_SERVICES) {
            let name = name.to_ascii_lowercase();
            if !services.contains(&name) {
                services.push(name);
            }
        }
        let scopable = group.has_mesh_address().then(|| group.all_services()).into_iter().flatten();
        let scopes: Vec<_> = scopable.map(|(_, service)| MeshOptions::scopes_in(&service.meta)).collect();
        Self {
            namespace: job.namespace.to_string(),
            job: if job.parent_id.is_empty() { job.id.to_string() } else { job.parent_id.clone() },
            services,
            is_scoped: !scopes.is_empty() && scopes.iter().all(|of_service| !of_service.is_empty()),
            scopes: scopes.into_iter().flatten().collect(),
            ip: None,
        }
    }

    /// `None` if the allocation is outside the mesh.
    pub fn of_alloc(alloc: &Allocation) -> Option<Self> {
        let group = alloc.task_group().filter(|group| group.is_in_mesh())?;
        Some(Self { ip: alloc.mesh_ip.map(|ip| ip.addr()), ..Self::of_group(&alloc.job, group) })
    }

    /// The identity at the port of a sidecar. As in Consul, an intention for one service does not open the group's others.
    #[must_use]
    pub fn narrowed_to(&self, services: &[String]) -> Self {
        Self { services: services.to_vec(), ..self.clone() }
    }

    pub fn is_ingress(&self) -> bool {
        self.namespace.is_empty() && self.services == [INGRESS]
    }

    /// Its services, then `job:ID`.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.services.iter().cloned().chain([format!("{JOB_PREFIX}{}", self.job)])
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        name.strip_prefix(JOB_PREFIX).map_or_else(|| self.services.iter().any(|own| own == name), |job| job == self.job)
    }

    /// Its name in metrics and in the graph.
    pub fn label(&self) -> MeshName {
        MeshName { namespace: self.namespace.clone(), name: self.names().next().unwrap_or_default() }
    }

    /// Whether it is in one of the `scopes` of `namespace`.
    pub fn is_in_scope(&self, namespace: &str, scopes: &BTreeSet<String>) -> bool {
        self.namespace == namespace && !self.scopes.is_disjoint(scopes)
    }

    /// The address from which a callee sees it come. Callers without one get the reserved addresses of the range.
    pub fn source_in(&self, range: Ipv4Net) -> Ipv4Addr {
        let reserved = Ipv4Addr::from_bits(range.network().to_bits() + if self.is_ingress() { 1 } else { 2 });
        self.ip.filter(|ip| range.contains(ip)).unwrap_or(reserved)
    }

    /// The identity as the text in a certificate.
    pub fn to_claims(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    pub fn from_claims(claims: &str) -> Option<Self> {
        serde_json::from_str(claims).ok()
    }
}
