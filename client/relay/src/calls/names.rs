//! Resolves the names of the mesh for one caller.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;
use orch_dns::{MeshDirectory, MeshHost, MeshZone, Unavailable, instance_label};
use orch_model::load::ServiceName;
use orch_model::mesh::{
    DottedNames, MeshRecord, MeshTopic, NamedAlloc, name_in_services, name_of_address, normal_label,
};
use orch_model::service::ServiceRegistration;

use super::caller::{Caller, FIRST_ANSWER};
use super::view::{Distance, ServiceView};

/// The addresses of a service that a name asks for.
#[derive(Debug, Clone, Copy)]
enum Selection<'a> {
    /// `db`
    Service,
    /// One of its `orch_aliases`.
    Alias(&'a str),
    /// `tasks.db`
    AllInstances,
    /// `JOB-0.db`
    Instance { job: &'a str, index: u32 },
}

#[async_trait]
impl MeshDirectory for Caller {
    fn namespace(&self) -> String {
        self.viewpoint().identity.namespace.clone()
    }

    fn is_in_range(&self, address: Ipv4Addr) -> bool {
        self.member.spec().address.is_some_and(|range| range.contains(&address))
    }

    fn is_internal(&self) -> bool {
        self.member.spec().is_internal
    }

    async fn resolve(&self, host: &MeshHost) -> Result<Vec<IpAddr>, Unavailable> {
        if host.name.is_empty() {
            return Ok(Vec::new());
        }
        if host.zone == MeshZone::Allocations {
            return self.resolve_address_name(host).await;
        }
        match host.name.split_once('.') {
            None => self.resolve_label(host).await,
            Some(labels) => self.resolve_dotted(host, labels).await,
        }
    }

    fn service_targets(&self, host: &MeshHost) -> Vec<(String, u16)> {
        // Members that become ready only together find each other by `tasks.db`.
        let of_all = host.name.strip_prefix("tasks.");
        let service = of_all.unwrap_or(&host.name);
        if host.zone == MeshZone::Allocations || service.contains('.') {
            return Vec::new();
        }
        let name = ServiceName::new(&host.namespace, service);
        let Some((record, instances)) = self.record(&MeshTopic::Service(name.clone())).zip(self.instances(&name.name))
        else {
            return Vec::new();
        };
        let view = self.view(&name, &record, &instances);
        let has_own_address = of_all.is_none() && view.own_address().is_some();
        let mut listed = if has_own_address || of_all.is_some() {
            view.instances.iter().collect()
        } else {
            without_canaries(view.usable())
        };
        // Ports without names answer to any.
        if let Some(asked) = &host.port_name
            && listed.iter().any(|instance| !instance.port_name.is_empty())
        {
            listed.retain(|instance| normal_label(&instance.port_name) == *asked);
        }
        let mut targets = BTreeSet::new();
        for instance in listed {
            let port = if instance.is_in_mesh() { instance.mesh_port } else { instance.port };
            if port == 0 {
                continue;
            }
            targets.insert(if has_own_address {
                (name_in_services(&name.name, &name.namespace), instance.called_port(port))
            } else {
                (host_of(instance), port)
            });
        }
        targets.into_iter().collect()
    }

    async fn name_of(&self, address: Ipv4Addr) -> Option<String> {
        match &*self.record_soon(&MeshTopic::Address(address)).await? {
            MeshRecord::Alloc(alloc) => {
                Some(alloc.name.clone().unwrap_or_else(|| name_of_address(address, &alloc.identity.namespace)))
            }
            MeshRecord::ServiceAddress(service) => Some(name_in_services(&service.name, &service.namespace)),
            _ => None,
        }
    }
}

impl Caller {
    /// `10-112-0-5.NAMESPACE.pod.cluster.local`
    async fn resolve_address_name(&self, host: &MeshHost) -> Result<Vec<IpAddr>, Unavailable> {
        let Ok(ip) = host.name.replace('-', ".").parse() else { return Ok(Vec::new()) };
        let Some(record) = self.record_soon(&MeshTopic::Address(ip)).await else {
            // Without a server, the name still says where it leads.
            return Ok(if self.is_in_range(ip) { vec![ip.into()] } else { Vec::new() });
        };
        let exists = matches!(&*record, MeshRecord::Alloc(alloc) if alloc.identity.namespace.eq_ignore_ascii_case(&host.namespace));
        Ok(if exists { vec![ip.into()] } else { Vec::new() })
    }

    /// A service comes first: a task `postgres` must reach the service `postgres`. A host name comes last.
    async fn resolve_label(&self, host: &MeshHost) -> Result<Vec<IpAddr>, Unavailable> {
        let name = ServiceName::new(&host.namespace, &host.name);
        let of_service = self.resolve_service(&name, Selection::Service).await;
        if of_service.as_ref().is_ok_and(|addresses| !addresses.is_empty()) {
            return of_service;
        }
        let spec = self.viewpoint();
        let is_task = host.namespace == spec.identity.namespace
            && spec.task_names.iter().any(|task| normal_label(task) == host.name);
        if is_task && let Some(own) = spec.identity.ip {
            return Ok(vec![own.into()]);
        }
        of_service?;
        // A name that has meant a scoped service must not come to mean a stranger's host.
        if self.scoped_owners.lock().contains_key(&name) || spec.own_services.contains(&name.name) {
            return Ok(Vec::new());
        }
        Ok(self.resolve_host(name, None).await)
    }

    async fn resolve_dotted(&self, host: &MeshHost, (first, rest): (&str, &str)) -> Result<Vec<IpAddr>, Unavailable> {
        let in_namespace = |name: &str| ServiceName::new(&host.namespace, name);
        let record = self.record_soon(&MeshTopic::DottedNames(host.namespace.clone())).await.unwrap_or_default();
        let none = DottedNames::default();
        let names = if let MeshRecord::DottedNames(names) = &*record { names } else { &none };
        for service in names.aliases.get(&host.name).into_iter().flatten() {
            let addresses = self.resolve_service(&in_namespace(service), Selection::Alias(&host.name)).await?;
            if !addresses.is_empty() {
                return Ok(addresses);
            }
        }
        if names.subdomains.contains(rest) {
            let addresses = self.resolve_host(in_namespace(first), Some(rest)).await;
            if !addresses.is_empty() {
                return Ok(addresses);
            }
        }
        let selection = match instance_label(first) {
            _ if rest.contains('.') => return Ok(Vec::new()),
            Some((job, index)) => Selection::Instance { job, index },
            None if first == "tasks" => Selection::AllInstances,
            None => return Ok(Vec::new()),
        };
        self.resolve_service(&in_namespace(rest), selection).await
    }

    /// The allocations with a host name. As for a service, only the nearest count.
    async fn resolve_host(&self, name: ServiceName, subdomain: Option<&str>) -> Vec<IpAddr> {
        let record = self.record_soon(&MeshTopic::Host(name.clone())).await.unwrap_or_default();
        let MeshRecord::Hosts(allocs) = &*record else { return Vec::new() };
        let spec = self.viewpoint();
        let rank = |alloc: &NamedAlloc| {
            if subdomain.is_some_and(|asked| asked != alloc.subdomain) {
                return None;
            }
            let is_other_job = alloc.job != spec.job_id;
            Some((Distance::of(&spec, &name.namespace, &alloc.job, &alloc.scopes)?, is_other_job, alloc.gives_way))
        };
        let Some(best) = allocs.iter().filter_map(rank).min() else { return Vec::new() };
        allocs.iter().filter(|alloc| rank(alloc) == Some(best)).map(|alloc| alloc.ip.into()).collect()
    }

    async fn resolve_service(&self, name: &ServiceName, selection: Selection<'_>) -> Result<Vec<IpAddr>, Unavailable> {
        self.context.wait_for(FIRST_ANSWER, || self.service_addresses(name, selection)).await.ok_or(Unavailable)
    }

    /// `None` until the service is known.
    fn service_addresses(&self, name: &ServiceName, selection: Selection<'_>) -> Option<Vec<IpAddr>> {
        let (record, instances) = self.record(&MeshTopic::Service(name.clone())).zip(self.instances(&name.name))?;
        let view = self.view(name, &record, &instances);
        let selected = match selection {
            Selection::Alias(alias) if !view.has_alias(alias) => Vec::new(),
            Selection::Service | Selection::Alias(_) => {
                if let Some(ip) = self.own_address_for(name, &view).or(view.own_address()) {
                    // The connection follows, so its record is asked for now.
                    self.record(&MeshTopic::Address(ip));
                    return Some(vec![ip.into()]);
                }
                without_canaries(view.usable())
            }
            Selection::AllInstances => view.instances.iter().collect(),
            Selection::Instance { job, index } => {
                let is_named = |instance: &&ServiceRegistration| {
                    !instance.mesh_ip.is_empty()
                        && instance.mesh_index == index
                        && normal_label(&instance.job_id) == job
                };
                // A canary has the index of the instance that it will replace.
                let named = view.instances.iter().filter(is_named);
                named.max_by_key(|instance| (!instance.canary, instance.create_index)).into_iter().collect()
            }
        };
        let address =
            |instance: &ServiceRegistration| instance.mesh_ip.parse().or_else(|_| instance.address.parse()).ok();
        let allocs = selected.into_iter().filter(|instance| !instance.external);
        let mut addresses: Vec<IpAddr> = allocs.filter_map(address).collect();
        addresses.sort_unstable();
        addresses.dedup();
        Some(addresses)
    }

    /// As in Compose, the only instance of a scoped service finds itself under its name, so that it can listen there.
    fn own_address_for(&self, name: &ServiceName, view: &ServiceView<'_>) -> Option<Ipv4Addr> {
        let spec = self.viewpoint();
        if name.namespace != spec.identity.namespace || !spec.sole_services.contains(&name.name) {
            return None;
        }
        let is_shared = view.offers.windows(2).any(|pair| pair[0].owner != pair[1].owner);
        if is_shared { None } else { spec.identity.ip }
    }
}

/// The full name of an instance in the mesh, or else its address.
fn host_of(instance: &ServiceRegistration) -> String {
    match instance.mesh_ip.parse() {
        Ok(_) if !instance.mesh_name.is_empty() => instance.mesh_name.clone(),
        Ok(ip) => name_of_address(ip, &instance.namespace),
        Err(_) => instance.address.clone(),
    }
}

/// A list of addresses cannot give canaries a share, so it has those of the mesh only if it has no others.
fn without_canaries(mut instances: Vec<&ServiceRegistration>) -> Vec<&ServiceRegistration> {
    let is_canary = |instance: &&ServiceRegistration| instance.canary && instance.is_in_mesh();
    if !instances.iter().all(is_canary) {
        instances.retain(|instance| !is_canary(instance));
    }
    instances
}
