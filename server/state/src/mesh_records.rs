//! Answers the topics that nodes follow about the mesh.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use orch_model::allocation::ClientStatus;
use orch_model::job::Service;
use orch_model::load::ServiceName;
use orch_model::mesh::{
    DottedNames, ENDPOINT_ATTRIBUTE, ExternalRules, MeshAlloc, MeshCluster, MeshIdentity, MeshName, MeshNode,
    MeshOffer, MeshPolicy, MeshRecord, MeshService, MeshTopic, NamedAlloc, StandaloneRecord, StandaloneService,
};
use orch_model::node::NodeStatus;
use orch_model::{AllocId, Allocation, JobKey, Namespace, NodeId, StateIndex};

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
/// The allocations that one host name answers with.
const MAX_NAMED_ALLOCS: usize = 1000;
/// Aliases and subdomains of a namespace, which each of its nodes gets.
pub const MAX_DOTTED_NAMES: usize = 1000;

impl State {
    /// The tables from which the records of the mesh are made.
    pub const MESH_TABLES: [Table; 4] = [Table::Intentions, Table::MeshServices, Table::MeshAllocs, Table::Nodes];

    pub fn mesh_record(&self, topic: &MeshTopic) -> MeshRecord {
        match topic {
            MeshTopic::Service(name) => self.mesh_service(name).map(MeshRecord::Service).unwrap_or_default(),
            MeshTopic::Address(ip) => self.mesh_holder(*ip).unwrap_or_default(),
            MeshTopic::Node(id) => MeshRecord::Node(self.mesh_node(id)),
            MeshTopic::Policy(destination) => MeshRecord::Policy(self.policy_for_callees(destination)),
            MeshTopic::Host(name) => MeshRecord::Hosts(self.named_allocs(name)),
            MeshTopic::DottedNames(namespace) => MeshRecord::DottedNames(self.dotted_names_in_use(namespace)),
            MeshTopic::Cluster => MeshRecord::Cluster(MeshCluster {
                range: self.mesh.settings.range,
                node_ports: self.standalone.node_ports.clone().into_iter().collect(),
            }),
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
                if namespace.is_some_and(|namespace| self.has_had_standalone_services(namespace)) {
                    scopes.push(within(Table::MeshServices, namespace));
                }
            }
            MeshTopic::Host(name) => {
                // The catalogue follows stops and promotions.
                scopes.extend([Scope::Table(Table::MeshAllocs), within(Table::Services, self.asked_namespace(name))]);
            }
            MeshTopic::DottedNames(namespace) => {
                scopes.push(within(Table::Jobs, self.asked_namespace(&ServiceName::new(namespace, ""))));
                scopes.push(Scope::Table(Table::MeshAllocs));
            }
            MeshTopic::Cluster => scopes.push(Scope::Table(Table::MeshServices)),
            MeshTopic::Service(name) => {
                let namespace = self.asked_namespace(name);
                scopes.extend([Table::Intentions, Table::MeshServices].map(|table| within(table, namespace)));
            }
            MeshTopic::Node(id) => scopes.push(Scope::Node(Table::Nodes, *id)),
            MeshTopic::Address(ip) => match self.alloc_at(*ip) {
                Some(alloc) => scopes.extend([
                    within(Table::Intentions, Some(&alloc.job.namespace)),
                    within(Table::StandaloneServices, Some(&alloc.job.namespace)),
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

    /// The groups that a standalone service selects, in jobs that are not stopped.
    pub fn selected_offers(&self, name: &ServiceName) -> Vec<MeshOffer> {
        offers_in(&self.standalone.offers, name).cloned().collect()
    }

    /// The aliases and subdomains of a namespace, without those of the job `except`.
    pub fn dotted_names(&self, namespace: &str, except: Option<&JobKey>) -> DottedNames {
        let mut names = DottedNames::default();
        let Some(namespace) = self.asked_namespace(&ServiceName::new(namespace, "")) else { return names };
        let from = self.mesh.dotted_names.range(JobKey::new(namespace, &"".into())..);
        for (key, of_job) in from.take_while(|(key, _)| key.namespace == *namespace) {
            if except != Some(key) {
                names.extend(of_job);
            }
        }
        names
    }

    /// An allocation keeps its names while a newer version of its job waits, or is on trial.
    fn dotted_names_in_use(&self, namespace: &str) -> DottedNames {
        let mut names = self.dotted_names(namespace, None);
        let Some(namespace) = self.asked_namespace(&ServiceName::new(namespace, "")) else { return names };
        let from = self.mesh.dotted_allocs.range((namespace.clone(), AllocId::from_uuid(uuid::Uuid::nil()))..);
        let mut versions = BTreeSet::new();
        for alloc in from.take_while(|(other, _)| other == namespace).filter_map(|(_, id)| self.alloc(id)) {
            if versions.insert(alloc.job.version_key()) {
                names.extend(&DottedNames::of_job(&alloc.job));
            }
        }
        names
    }

    fn has_had_standalone_services(&self, namespace: &Namespace) -> bool {
        self.namespace_indexes.contains_key(&(Table::StandaloneServices, namespace.clone()))
    }

    /// The rules with exactly this destination. Those of a job include the standalone services that select its groups.
    fn policy_for_callees(&self, destination: &MeshName) -> MeshPolicy {
        let namespace = destination.namespace.as_str();
        let key = destination.job().map(|id| JobKey::new(&namespace.into(), &id.into()));
        let selectors = key.map(|key| self.guarded_selectors(&key)).unwrap_or_default();
        let of_services = selectors.iter().flat_map(|(name, _)| self.intentions_for(MeshName::new(namespace, name)));
        let policy = self.policy_of(self.intentions_for(destination.clone()).chain(of_services));
        MeshPolicy { selectors, ..policy }
    }

    /// Whether the intentions of a standalone service may apply to a job. Only the callee's node knows to which allocations.
    fn is_guarded_by_selector(&self, namespace: &str, job: &str) -> bool {
        !self.guarded_selectors(&JobKey::new(&namespace.into(), &job.into())).is_empty()
    }

    fn named_allocs(&self, asked: &ServiceName) -> Vec<NamedAlloc> {
        let Some(namespace) = self.asked_namespace(asked) else { return Vec::new() };
        let name = ServiceName::new(namespace.as_str(), &asked.name);
        let from = self.mesh.hosts.range((name.clone(), AllocId::from_uuid(uuid::Uuid::nil()))..);
        let allocs = from.take_while(|(other, _)| *other == name).filter_map(|(_, id)| self.alloc(id));
        allocs.filter_map(|alloc| named_alloc(alloc)).take(MAX_NAMED_ALLOCS).collect()
    }

    fn standalone_record(&self, service: &StandaloneService) -> StandaloneRecord {
        let external = (!service.external.is_empty()).then(|| ExternalRules {
            policy: self.mesh_policy(&service.namespace, [service.name.clone()].into()),
            range: self.mesh.settings.range,
        });
        StandaloneRecord { is_headless: service.headless, external }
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
        offers.extend(self.selected_offers(&name));
        let ip = self.mesh_service_ip(&name);
        let stopped: Vec<_> = offers_in(&self.mesh.stopped_offers, &name)
            .map(|offer| (offer.owner.job.clone(), offer.options.scopes.clone()))
            .filter(|(_, scopes)| !scopes.is_empty())
            .collect();
        if ip.is_none() && offers.is_empty() && stopped.is_empty() {
            return None;
        }
        let names: Vec<_> = offers.iter().flat_map(|offer| offer.identity.names()).take(MAX_CALLER_NAMES + 1).collect();
        let is_left_to_callees = names.len() > MAX_CALLER_NAMES
            || offers.iter().any(|offer| self.is_guarded_by_selector(&name.namespace, &offer.owner.job));
        let policy = if is_left_to_callees {
            None
        } else {
            self.policy_for_callers(&name.namespace, names.into_iter().collect())
        };
        for offer in &mut offers {
            // Identities serve only the policy, and a caller that sees an offer is in one of its group's scopes.
            let identity =
                if policy.is_some() { MeshIdentity::clone(&offer.identity) } else { MeshIdentity::default() };
            offer.identity = MeshIdentity { is_scoped: false, scopes: BTreeSet::new(), ..identity }.into();
        }
        let standalone = self.standalone_service(&name).map(|service| self.standalone_record(service));
        Some(MeshService { namespace: name.namespace, ip, offers, stopped, policy, standalone })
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
        let is_left_to_callee = has_sidecar || self.is_guarded_by_selector(&identity.namespace, &identity.job);
        let policy = if is_left_to_callee {
            None
        } else {
            self.policy_for_callers(&identity.namespace, identity.names().collect())
        };
        let endpoint = self.mesh_endpoint(&alloc.node_id);
        let name = alloc.name_in_subdomain();
        Some(MeshRecord::Alloc(MeshAlloc { id: alloc.id, node: alloc.node_id, endpoint, identity, policy, name }))
    }
}

fn named_alloc(alloc: &Allocation) -> Option<NamedAlloc> {
    let identity = MeshIdentity::of_alloc(alloc)?;
    let is_away = matches!(alloc.client_status, ClientStatus::Lost | ClientStatus::Unknown);
    Some(NamedAlloc {
        ip: identity.ip?,
        job: alloc.job.id.to_string(),
        scopes: if identity.is_scoped { identity.scopes } else { BTreeSet::new() },
        subdomain: alloc.subdomain(),
        gives_way: alloc.canary || alloc.desired.is_stop() || is_away,
    })
}
