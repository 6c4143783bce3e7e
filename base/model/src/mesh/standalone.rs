//! Standalone services: records of the servers that give a name to groups of any job, or to a host outside the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use orch_go_json::GoJson;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{MeshIdentity, MeshOffer, MeshOptions};
use crate::allocation::{ClientStatus, ServiceStatus};
use crate::hash::Fnv;
use crate::job::{Job, TaskGroup};
use crate::load::{ServiceName, ServiceOwner};
use crate::naming::{is_dns_label, is_dns_name};
use crate::node::PortRange;
use crate::service::ServiceRegistration;
use crate::{AllocId, Allocation};

/// Standalone services of one namespace. Each change of an allocation is compared with all of them.
pub const MAX_STANDALONE_SERVICES: usize = 1000;
/// Node ports of one namespace, so that no tenant takes the whole range.
pub const MAX_NODE_PORTS: usize = 100;
/// The range of Kubernetes, in which charts choose their numbers.
pub const DEFAULT_NODE_PORTS: PortRange = PortRange { first: 30_000, last: 32_767 };

const MAX_PORTS: usize = 100;
const MAX_SELECTOR_BYTES: usize = 4 << 10;
const MAX_TAG_BYTES: usize = 16 << 10;

/// A service that belongs to no job. Changing it restarts nothing.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct StandaloneService {
    /// Its name, in lower case.
    pub name: String,
    /// Its namespace; default: that of the request.
    pub namespace: String,
    /// The instances behind it. Either this or `External` is set.
    #[json(omit_empty)]
    pub select: Option<ServiceSelector>,
    /// A host name or address outside the cluster.
    #[json(omit_empty)]
    pub external: String,
    /// Its ports. Routes lead to the first.
    #[json(omit_empty)]
    pub ports: Vec<ServicePort>,
    /// Whether its name answers with the addresses of the ready instances.
    #[json(omit_empty)]
    pub headless: bool,
    /// Its tags, such as the routes of the ingress.
    #[json(omit_empty)]
    pub tags: Vec<String>,
    /// Index of its creation.
    #[json(omit_empty)]
    pub create_index: u64,
    /// Index of its last change.
    #[json(omit_empty)]
    pub modify_index: u64,
}

/// Selects allocations in the mesh, in the namespace of its service. All parts that are set must match.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct ServiceSelector {
    /// Entries in the `meta` of the group, or else of its job.
    #[json(omit_empty)]
    pub meta: BTreeMap<String, String>,
    /// ID of the job.
    #[json(omit_empty)]
    pub job: String,
    /// Name of the group.
    #[json(omit_empty)]
    pub group: String,
    /// Index of one instance. Needs `Job`.
    pub index: Option<u32>,
}

/// A port of a standalone service.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct ServicePort {
    /// Its name in SRV records.
    pub name: String,
    /// The port that callers use.
    pub port: u16,
    /// The port of the instances; default: the same.
    #[json(omit_empty)]
    pub to: u16,
    /// A TCP port that leads to it on every node; 0 for none.
    #[json(omit_empty)]
    pub node_port: u16,
}

/// The properties of an allocation that selectors read. Its node keeps them, to apply the intentions of the services that select it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectableAlloc {
    job: String,
    group: String,
    index: u32,
    meta: BTreeMap<String, String>,
}

impl SelectableAlloc {
    pub fn of(alloc: &Allocation) -> Option<Self> {
        let group = alloc.task_group().filter(|group| is_selectable(&alloc.job, group))?;
        let mut meta = alloc.job.meta.clone();
        meta.extend(group.meta.clone());
        Some(Self { job: alloc.job.id.to_string(), group: group.name.clone(), index: alloc.index, meta })
    }
}

/// Launched and dispatched jobs are left out: intentions know them only by their parent.
fn is_selectable(job: &Job, group: &TaskGroup) -> bool {
    job.parent_id.is_empty() && !job.is_template() && group.has_mesh_address()
}

impl ServiceSelector {
    /// Whether it matches a group, which may be outside the mesh. `meta` has the nearest level first.
    fn matches(&self, job: &str, group: &str, meta: &[&BTreeMap<String, String>]) -> bool {
        let has_entry = |(key, value)| meta.iter().find_map(|level| level.get(key)) == Some(value);
        (self.job.is_empty() || self.job == job)
            && (self.group.is_empty() || self.group == group)
            && self.meta.iter().all(has_entry)
    }

    /// Whether it would select a group if that were in the mesh.
    pub fn describes(&self, job: &Job, group: &TaskGroup) -> bool {
        self.matches(job.id.as_str(), &group.name, &[&group.meta, &job.meta])
    }

    /// The groups of `job` of which it selects some or all instances.
    pub fn groups<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a TaskGroup> {
        job.task_groups.iter().filter(move |group| is_selectable(job, group) && self.describes(job, group))
    }

    pub fn selects(&self, alloc: &Allocation) -> bool {
        let Some(group) = alloc.task_group() else { return false };
        alloc.mesh_ip.is_some()
            && self.index.is_none_or(|index| index == alloc.index)
            && is_selectable(&alloc.job, group)
            && self.describes(&alloc.job, group)
    }

    /// [`Self::selects`] on a node.
    pub fn selects_own(&self, alloc: &SelectableAlloc) -> bool {
        self.index.is_none_or(|index| index == alloc.index) && self.matches(&alloc.job, &alloc.group, &[&alloc.meta])
    }

    fn check(&self) -> Result<(), String> {
        if self.meta.is_empty() && self.job.is_empty() {
            return Err("`select` needs `meta` or `job`".to_owned());
        }
        if self.index.is_some() && self.job.is_empty() {
            return Err("`index` in `select` needs `job`".to_owned());
        }
        let of_meta: usize = self.meta.iter().map(|(key, value)| key.len() + value.len() + 1).sum();
        if of_meta + self.job.len() + self.group.len() > MAX_SELECTOR_BYTES {
            return Err(format!("`select` has at most {MAX_SELECTOR_BYTES} bytes"));
        }
        Ok(())
    }
}

impl fmt::Display for ServiceSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<_> = self.meta.iter().map(|(key, value)| format!("meta.{key}={value}")).collect();
        for (key, value) in [("job", &self.job), ("group", &self.group)] {
            if !value.is_empty() {
                parts.push(format!("{key}={value}"));
            }
        }
        parts.extend(self.index.map(|index| format!("index={index}")));
        f.write_str(&parts.join(", "))
    }
}

impl fmt::Display for ServicePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} to {}", self.name, self.port, self.to)?;
        if self.node_port > 0 {
            write!(f, ", node port {}", self.node_port)?;
        }
        Ok(())
    }
}

impl StandaloneService {
    pub fn key(&self) -> ServiceName {
        ServiceName::new(&self.namespace, &self.name)
    }

    /// Whether this stored service is the [canonical](Self::canonical) one.
    pub fn is_stored_form_of(&self, canonical: &Self) -> bool {
        Self { create_index: 0, modify_index: 0, ..self.clone() } == *canonical
    }

    /// Fills in the defaults, and checks all that does not depend on the cluster.
    pub fn canonical(mut self) -> Result<Self, String> {
        self.name.make_ascii_lowercase();
        (self.create_index, self.modify_index) = (0, 0);
        for port in &mut self.ports {
            port.name.make_ascii_lowercase();
            if port.to == 0 {
                port.to = port.port;
            }
        }
        if !is_dns_label(&self.name) {
            return Err("`name` must have up to 63 letters, digits and `-`".to_owned());
        }
        match (&self.select, self.external.is_empty()) {
            (Some(selector), true) => selector.check()?,
            (None, false) => self.check_external()?,
            (Some(_), false) | (None, true) => return Err("a service needs either `select` or `external`".to_owned()),
        }
        self.check_ports()?;
        if self.tags.iter().map(|tag| tag.len() + 1).sum::<usize>() > MAX_TAG_BYTES {
            return Err(format!("`tags` have at most {MAX_TAG_BYTES} bytes"));
        }
        if self.ports.is_empty() && orch_ingress_tags::ask_for_ingress(&self.tags) {
            return Err("a service with routes needs a `port` block".to_owned());
        }
        Ok(self)
    }

    fn check_external(&self) -> Result<(), String> {
        if self.headless {
            return Err("`headless` needs `select`: an external service has no instances".to_owned());
        }
        match self.external.parse() {
            Ok(address) if is_outside_address(address) => Ok(()),
            Ok(address) => {
                Err(format!("`external` must not be a loopback, link-local or multicast address: {address}"))
            }
            Err(_) if is_dns_name(self.external.strip_suffix('.').unwrap_or(&self.external)) => Ok(()),
            Err(_) => Err("`external` must be a host name or an address, without scheme and port".to_owned()),
        }
    }

    fn check_ports(&self) -> Result<(), String> {
        if self.ports.len() > MAX_PORTS {
            return Err(format!("a service has at most {MAX_PORTS} ports"));
        }
        let mut names = BTreeSet::new();
        let mut numbers = BTreeSet::new();
        let mut node_ports = BTreeSet::new();
        for ServicePort { name, port, node_port, .. } in &self.ports {
            if !is_dns_label(name) {
                return Err("the name of a port must have up to 63 letters, digits and `-`".to_owned());
            }
            if *port == 0 {
                return Err(format!("port {name:?} needs a `port` from 1 to 65535"));
            }
            if !names.insert(name) || !numbers.insert(port) || (*node_port > 0 && !node_ports.insert(node_port)) {
                return Err(format!("port {name:?} has the name, `port` or `node_port` of another"));
            }
        }
        Ok(())
    }

    /// The ports that are open on every node.
    pub fn node_ports(&self) -> impl Iterator<Item = &ServicePort> {
        self.ports.iter().filter(|port| port.node_port > 0)
    }

    pub fn selects(&self, alloc: &Allocation) -> bool {
        self.select.as_ref().is_some_and(|selector| selector.selects(alloc))
    }

    /// One offer for each selected group of `job` and each port.
    pub fn offers_of(&self, job: &Job) -> Vec<MeshOffer> {
        let ports = self.ports.iter().map(|port| (port.port, port.to)).collect();
        let options = MeshOptions { ports, is_headless: self.headless, ..MeshOptions::default() };
        let mut offers = Vec::new();
        for group in self.select.iter().flat_map(|selector| selector.groups(job)) {
            let offer = MeshOffer {
                owner: ServiceOwner::new(job.id.as_str(), &group.name),
                identity: MeshIdentity::of_group(job, group).into(),
                options: options.clone(),
                ..MeshOffer::default()
            };
            if self.ports.is_empty() {
                offers.push(offer.clone());
            }
            offers.extend(self.ports.iter().map(|port| MeshOffer { port: port.to, ..offer.clone() }));
        }
        offers
    }

    /// The instances that a selected allocation has, apart from what belongs to its node.
    pub fn instances_in(&self, alloc: &Allocation) -> Vec<ServiceRegistration> {
        let Some(ip) = alloc.mesh_ip else { return Vec::new() };
        if !alloc.lists_services() || !self.selects(alloc) {
            return Vec::new();
        }
        let reports = || alloc.services.iter().flat_map(|reported| &reported.services);
        let has_failed = reports().any(|report| report.status == ServiceStatus::Critical);
        let status = if alloc.is_ready() {
            ServiceStatus::Passing
        } else if has_failed || alloc.client_status == ClientStatus::Unknown {
            ServiceStatus::Critical
        } else {
            ServiceStatus::Starting
        };
        self.for_each_port(&ServiceRegistration {
            address: ip.addr().to_string(),
            mesh_ip: ip.addr().to_string(),
            mesh_only: true,
            mesh_index: alloc.index,
            mesh_name: alloc.name_in_subdomain().unwrap_or_default(),
            status,
            proven: reports().all(|report| !report.is_restarting)
                && (alloc.deployment_id.is_none() || alloc.is_healthy()),
            ..ServiceRegistration::of_alloc(alloc)
        })
    }

    /// The ID under which the external host is listed, in place of an allocation's.
    pub fn external_id(&self) -> AllocId {
        let mut hash = Fnv::new();
        hash.text(&self.namespace);
        hash.text(&self.name);
        AllocId::from_uuid(Uuid::from_u128(hash.value().into()))
    }

    /// Empty unless the service is external. Nothing checks the host, so it always passes.
    pub fn external_instances(&self) -> Vec<ServiceRegistration> {
        if self.external.is_empty() {
            return Vec::new();
        }
        self.for_each_port(&ServiceRegistration {
            namespace: self.namespace.clone(),
            alloc_id: self.external_id().to_string(),
            address: self.external.clone(),
            external: true,
            status: ServiceStatus::Passing,
            proven: true,
            job_create_index: self.create_index,
            create_index: self.create_index,
            ..ServiceRegistration::default()
        })
    }

    fn for_each_port(&self, common: &ServiceRegistration) -> Vec<ServiceRegistration> {
        let mut meta = BTreeMap::new();
        if !self.ports.is_empty() {
            let pairs: Vec<_> = self.ports.iter().map(|port| format!("{}:{}", port.port, port.to)).collect();
            meta.insert("orch_ports".to_owned(), pairs.join(","));
        }
        let no_port = [ServicePort::default()];
        let ports = if self.ports.is_empty() { &no_port[..] } else { &self.ports };
        let mut instances = Vec::new();
        for (position, port) in ports.iter().enumerate() {
            instances.push(ServiceRegistration {
                id: format!("_orch-service-{}-{}-{}", common.alloc_id, self.name, port.name),
                service_name: self.name.clone(),
                // The ingress would otherwise spread the requests of a route over all ports.
                tags: if position == 0 { self.tags.clone() } else { Vec::new() },
                meta: meta.clone(),
                port: port.to,
                port_name: port.name.clone(),
                mesh_port: if common.external { 0 } else { port.to },
                modify_index: common.modify_index.max(self.modify_index),
                ..common.clone()
            });
        }
        instances
    }
}

/// Whether an address can be that of another machine. The others lead to the node itself, or to a cloud's metadata.
pub fn is_outside_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_local = match address {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0,
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn external(host: &str) -> StandaloneService {
        StandaloneService { name: "DB".into(), external: host.into(), ..StandaloneService::default() }
    }

    fn port(name: &str, port: u16, node_port: u16) -> ServicePort {
        ServicePort { name: name.into(), port, to: 0, node_port }
    }

    #[test]
    fn an_external_host_is_a_name_or_the_address_of_another_machine() {
        for host in ["db.example.com", "db.example.com.", "192.0.2.1", "2001:db8::1"] {
            assert_eq!(external(host).canonical().unwrap().name, "db", "{host}");
        }
        for host in ["", "127.0.0.1", "::ffff:127.0.0.1", "169.254.0.1", "fe80::1", "0.0.0.0", "db:80", "http://db"] {
            assert!(external(host).canonical().is_err(), "{host}");
        }
    }

    #[test]
    fn ports_differ_in_name_and_numbers_and_lead_to_the_same_number_by_default() {
        let with = |ports| StandaloneService { ports, ..external("db.test") }.canonical();
        assert_eq!(with(vec![port("a", 80, 0), port("b", 81, 0)]).unwrap().ports[1].to, 81);
        for second in [port("A", 81, 0), port("b", 80, 0), port("b", 81, 30_000), port("b", 0, 0), port("", 81, 0)] {
            assert!(with(vec![port("a", 80, 30_000), second.clone()]).is_err(), "{second:?}");
        }
    }

    #[test]
    fn the_meta_of_a_group_comes_before_that_of_its_job() {
        let meta = |color: &str| BTreeMap::from([("color".to_owned(), color.to_owned())]);
        let job = Job { meta: meta("blue"), ..Job::default() };
        let selector = ServiceSelector { meta: meta("blue"), ..ServiceSelector::default() };
        assert!(selector.describes(&job, &TaskGroup::default()));
        assert!(!selector.describes(&job, &TaskGroup { meta: meta("green"), ..TaskGroup::default() }));
    }
}
