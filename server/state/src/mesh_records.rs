//! Answers the topics that nodes follow about the mesh.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use orch_model::job::Service;
use orch_model::load::ServiceName;
use orch_model::mesh::{
    ENDPOINT_ATTRIBUTE, MeshAlloc, MeshIdentity, MeshName, MeshNode, MeshOffer, MeshPolicy, MeshRecord, MeshService,
    MeshTopic,
};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Namespace, NodeId, StateIndex};

use crate::mesh_addresses::{Holder, offers_in};
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tables::mesh::may_run;

/// Limits of the rules that callers get with each name or address. Without them, the lookups of one tenant could fill the
/// memory of a node.
const MAX_CALLER_INTENTIONS: usize = 100;
const MAX_CALLER_NAME_BYTES: usize = 8 << 10;
/// The names of all groups with a service.
const MAX_CALLER_NAMES: usize = 200;

impl State {
    /// The tables from which the records of the mesh are made.
    pub const MESH_TABLES: [Table; 4] = [Table::Intentions, Table::MeshServices, Table::MeshAllocs, Table::Nodes];

    pub fn mesh_record(&self, topic: &MeshTopic) -> MeshRecord {
        match topic {
            MeshTopic::Service(name) => self.mesh_service(name).map(MeshRecord::Service).unwrap_or_default(),
            MeshTopic::Address(ip) => self.mesh_holder(*ip).unwrap_or_default(),
            MeshTopic::Node(id) => MeshRecord::Node(self.mesh_node(id)),
            MeshTopic::Policy(destination) => {
                MeshRecord::Policy(self.policy_of(self.intentions_for(destination.clone())))
            }
        }
    }

    /// An index that rises whenever the record of the topic may have changed.
    ///
    /// Records with rules are costly to make, so the writes of other namespaces leave their indexes alone.
    pub fn mesh_record_index(&self, topic: &MeshTopic) -> StateIndex {
        let within = |table, namespace: Option<&Namespace>| {
            namespace.map_or(Scope::Table(table), |namespace| Scope::Namespace(table, namespace.clone()))
        };
        let mut scopes = vec![Scope::Table(Table::Namespaces)];
        match topic {
            MeshTopic::Policy(MeshName { namespace, .. }) => {
                let namespace = self.namespace(&namespace.as_str().into()).map(|namespace| &namespace.name);
                scopes.push(within(Table::Intentions, namespace));
            }
            MeshTopic::Service(name) => {
                let namespace = self.asked_namespace(name);
                scopes.extend([Table::Intentions, Table::MeshServices].map(|table| within(table, namespace)));
            }
            MeshTopic::Node(id) => scopes.push(Scope::Node(Table::Nodes, *id)),
            MeshTopic::Address(ip) => match self.alloc_at(*ip) {
                Some(alloc) => scopes.extend([
                    within(Table::Intentions, Some(&alloc.job.namespace)),
                    Scope::Alloc(alloc.id),
                    Scope::Node(Table::Nodes, alloc.node_id),
                ]),
                None => scopes.extend(Self::MESH_TABLES.map(Scope::Table)),
            },
        }
        scopes.iter().map(|scope| self.scope_index(scope)).max().unwrap_or_default()
    }

    /// The blocks that declare a service in the mesh, in jobs that are not stopped.
    pub fn mesh_offers(&self, name: &ServiceName) -> Vec<MeshOffer> {
        offers_in(&self.mesh.offers, name).cloned().collect()
    }

    /// Where a node takes links.
    pub fn mesh_endpoint(&self, node: &NodeId) -> Option<SocketAddr> {
        self.node(node)?.described.attributes.get(ENDPOINT_ATTRIBUTE)?.parse().ok()
    }

    fn mesh_node(&self, id: &NodeId) -> MeshNode {
        let Some(node) = self.node(id) else { return MeshNode { is_down: true, saves_traffic: false } };
        MeshNode {
            is_down: matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected),
            saves_traffic: node.described.heartbeat_interval().is_some(),
        }
    }

    /// DNS does not distinguish case.
    fn asked_namespace(&self, asked: &ServiceName) -> Option<&Namespace> {
        let alike =
            || self.namespaces().find(|namespace| namespace.name.as_str().eq_ignore_ascii_case(&asked.namespace));
        self.namespace(&asked.namespace.as_str().into()).or_else(alike).map(|namespace| &namespace.name)
    }

    fn alloc_at(&self, ip: Ipv4Addr) -> Option<&Allocation> {
        let Holder::Alloc(id) = self.mesh.holders.get(&ip)? else { return None };
        self.alloc(id).map(|alloc| &**alloc).filter(|alloc| may_run(alloc))
    }

    fn mesh_service(&self, asked: &ServiceName) -> Option<MeshService> {
        let name = ServiceName::new(self.asked_namespace(asked)?.as_str(), &asked.name);
        let mut offers = self.mesh_offers(&name);
        let ip = self.mesh_service_ip(&name);
        let stopped: Vec<_> = offers_in(&self.mesh.stopped_offers, &name)
            .map(|offer| (offer.owner.job.clone(), offer.options.scopes.clone()))
            .filter(|(_, scopes)| !scopes.is_empty())
            .collect();
        if ip.is_none() && offers.is_empty() && stopped.is_empty() {
            return None;
        }
        let names: Vec<_> = offers.iter().flat_map(|offer| offer.identity.names()).take(MAX_CALLER_NAMES + 1).collect();
        let is_small = names.len() <= MAX_CALLER_NAMES;
        let policy = self.policy_for_callers(&name.namespace, names.into_iter().collect()).filter(|_| is_small);
        for offer in &mut offers {
            // Identities serve only the policy, and a caller that sees an offer is in one of its group's scopes.
            let identity =
                if policy.is_some() { MeshIdentity::clone(&offer.identity) } else { MeshIdentity::default() };
            offer.identity = MeshIdentity { is_scoped: false, scopes: BTreeSet::new(), ..identity }.into();
        }
        Some(MeshService { namespace: name.namespace, ip, offers, stopped, policy })
    }

    fn policy_for_callers(&self, namespace: &str, names: BTreeSet<String>) -> Option<MeshPolicy> {
        let destinations = names.iter().map(String::as_str).chain([MeshName::ANY]);
        let mut stored = destinations.flat_map(|name| self.intentions_for(MeshName::new(namespace, name)));
        let first = stored.by_ref().take(MAX_CALLER_INTENTIONS).flat_map(|rule| [&rule.source, &rule.destination]);
        let bytes: usize = first.map(|name| name.namespace.len() + name.name.len()).sum();
        (bytes <= MAX_CALLER_NAME_BYTES && stored.next().is_none()).then(|| self.mesh_policy(namespace, names.clone()))
    }

    fn mesh_holder(&self, ip: Ipv4Addr) -> Option<MeshRecord> {
        if let Holder::Service(name) = self.mesh.holders.get(&ip)? {
            return Some(MeshRecord::ServiceAddress(name.clone()));
        }
        let alloc = self.alloc_at(ip)?;
        let identity = MeshIdentity::of_alloc(alloc)?;
        let has_sidecar = alloc.task_group()?.services.iter().any(Service::has_sidecar);
        let policy = self.policy_for_callers(&identity.namespace, identity.names().collect()).filter(|_| !has_sidecar);
        let endpoint = self.mesh_endpoint(&alloc.node_id);
        Some(MeshRecord::Alloc(MeshAlloc { id: alloc.id, node: alloc.node_id, endpoint, identity, policy }))
    }
}
