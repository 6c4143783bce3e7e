//! The table of the mesh: its settings, and the addresses of services and allocations.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use orch_model::allocation::ClientStatus;
use orch_model::load::ServiceName;
use orch_model::mesh::{DottedNames, Ipv4Net, MAX_SERVICE_ADDRESSES, MeshSettings, offered_services, offers_of};
use orch_model::{AllocId, Allocation, Job, Timestamp};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::mesh_addresses::{Holder, ServiceAddress};
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::rules::{RULES_WITH_MESH, RULES_WITH_STANDALONE_SERVICES};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn mesh_settings(&self) -> MeshSettings {
        self.mesh.settings
    }

    pub fn mesh_service_ip(&self, name: &ServiceName) -> Option<Ipv4Addr> {
        self.mesh.services.get(name).map(|address| address.ip)
    }

    /// The number of services in a namespace that have an address, including those whose jobs have just ended.
    pub fn mesh_service_count(&self, namespace: &str) -> usize {
        let from = self.mesh.services.range(ServiceName::new(namespace, "")..);
        from.take_while(|(name, _)| name.namespace == namespace).count()
    }

    /// Whether an allocation with an address may be running, so that the range cannot change.
    pub fn is_mesh_range_in_use(&self) -> bool {
        self.mesh.holders.values().any(|holder| match holder {
            Holder::Alloc(id) => self.alloc(id).is_some_and(|alloc| may_run(alloc)),
            Holder::Service(_) => false,
        })
    }

    /// Whether [`MaintainMesh`](crate::commands::MaintainMesh) would free the address of a service, or give an address that
    /// has become free to a service that found the range full.
    pub fn has_expired_mesh_addresses(&self, now: Timestamp) -> bool {
        let waiting = self.wanted_service_names().filter(|name| !self.mesh.services.contains_key(*name));
        let namespaces: BTreeSet<_> = waiting.map(|name| name.namespace.as_str()).collect();
        let has_room = |namespace: &str| self.mesh_service_count(namespace) < MAX_SERVICE_ADDRESSES;
        self.mesh.services.values().any(|address| address.has_expired(now))
            || namespaces.into_iter().any(has_room) && !self.mesh.is_full()
    }

    /// The services that should have an address. A name may come several times.
    fn wanted_service_names(&self) -> impl Iterator<Item = &ServiceName> {
        self.mesh.offers.keys().map(|(name, _)| name).chain(self.standalone.by_name.keys())
    }

    fn wants_address(&self, name: &ServiceName) -> bool {
        self.mesh.is_offered(name) || self.standalone_service(name).is_some()
    }
}

/// A lost allocation may still run, and be taken back when its node returns.
pub(crate) fn may_run(alloc: &Allocation) -> bool {
    !alloc.is_client_terminal() || alloc.client_status == ClientStatus::Lost
}

/// The entry of an allocation in the index of host names.
fn host_entry(alloc: &Allocation) -> Option<(ServiceName, AllocId)> {
    if alloc.mesh_ip.is_none() || !may_run(alloc) {
        return None;
    }
    Some((ServiceName::new(alloc.job.namespace.as_str(), &alloc.host_label()?), alloc.id))
}

fn offered_names(job: &Job) -> BTreeSet<ServiceName> {
    let names = if job.is_template() { BTreeSet::new() } else { offered_services(job) };
    names.into_iter().map(|name| ServiceName::new(job.namespace.as_str(), &name)).collect()
}

impl Tx<'_> {
    /// Updates the services of the mesh for a job that was added, changed or removed.
    pub(crate) fn index_mesh_services(&mut self, old: Option<&Job>, new: Option<&Job>) {
        let mut names = new.map(offered_names).unwrap_or_default();
        if let Some(old) = old {
            self.state.mesh.dotted_names.remove(&old.key());
            for name in offered_names(old) {
                self.state.mesh.index_for(old).remove(&(name.clone(), old.id.clone()));
                names.insert(name);
            }
        }
        if let Some(new) = new {
            add_own_offers(self.state, new);
        }
        if let Some(job) = new.or(old) {
            self.index_selected_groups(&job.key(), new);
        }
        self.settle_addresses_of(names.iter());
    }

    /// Frees the addresses that have expired or are outside the range, and gives each offered service one.
    pub(crate) fn settle_mesh_services(&mut self) {
        let before = self.state.clone();
        let mesh = &before.mesh;
        for (name, address) in &mesh.services {
            let is_abandoned = address.has_expired(self.now) && !before.wants_address(name);
            if is_abandoned || !mesh.assignable().contains(&address.ip) {
                self.state.mesh.remove_service(name);
            }
        }
        let names: BTreeSet<_> = mesh.services.keys().chain(before.wanted_service_names()).collect();
        self.settle_addresses_of(names.into_iter());
    }

    /// `names` must be sorted, so that the addresses of each namespace are counted once.
    pub(super) fn settle_addresses_of<'n>(&mut self, names: impl Iterator<Item = &'n ServiceName>) {
        if self.state.meta.version < RULES_WITH_MESH {
            return;
        }
        let mut room: Option<(&str, usize)> = None;
        for name in names {
            let is_offered = self.state.wants_address(name);
            if let Some(address) = self.state.mesh.services.get_mut(name) {
                address.idle_since = address.idle_since.or(Some(self.now)).filter(|_| !is_offered);
            } else if is_offered {
                let left = match room {
                    Some((namespace, left)) if namespace == name.namespace => left,
                    Some(_) | None => {
                        MAX_SERVICE_ADDRESSES.saturating_sub(self.state.mesh_service_count(&name.namespace))
                    }
                };
                room = Some((&name.namespace, left.saturating_sub(1)));
                if left > 0
                    && let Some(ip) = self.state.mesh.assign(Holder::Service(name.clone()))
                {
                    self.state.mesh.put_service(name.clone(), ServiceAddress { ip, idle_since: None });
                }
            }
            let ip = self.state.mesh_service_ip(name).map_or(0, Ipv4Addr::to_bits);
            self.digest.name(DigestTag::Mesh, &name.name, &[ip.into(), is_offered.into()]);
            self.touch(Table::MeshServices, Some(&name.namespace.as_str().into()));
        }
    }

    /// Frees the address of a removed allocation, and wakes the followers of a changed one.
    pub(crate) fn index_mesh_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        let shown = |alloc: &Allocation| Some((alloc.mesh_ip?, alloc.job.job_modify_index, may_run(alloc)));
        if old.and_then(shown) == new.and_then(shown) {
            return;
        }
        if let Some(ip) = old.and_then(|old| old.mesh_ip).filter(|_| new.is_none()) {
            self.state.mesh.holders.remove(&ip.addr());
        }
        if let Some(entry) = old.and_then(host_entry) {
            self.state.mesh.hosts.remove(&entry);
        }
        if let Some(old) = old {
            self.state.mesh.dotted_allocs.remove(&(old.job.namespace.clone(), old.id));
        }
        if let Some(new) = new {
            add_names(self.state, new);
        }
        self.touch(Table::MeshAllocs, None);
    }

    pub(crate) fn assign_mesh_ip(&mut self, alloc: AllocId) -> Option<Ipv4Net> {
        let ip = self.state.mesh.assign(Holder::Alloc(alloc))?;
        self.digest.id(DigestTag::Mesh, alloc.as_uuid(), &[ip.to_bits().into()]);
        Ipv4Net::new(ip, self.state.mesh.settings.range.prefix_len()).ok()
    }

    /// The range changes only while it is not in use.
    pub(crate) fn put_mesh_settings(&mut self, mut settings: MeshSettings) {
        let former = self.state.mesh.settings;
        if settings.range != former.range && self.state.is_mesh_range_in_use() {
            settings.range = former.range;
        }
        self.state.mesh.settings = settings;
        let MeshSettings { range, isolates_namespaces, closes_sidecar_ports, node_ports: _ } = settings;
        if range != former.range && self.state.meta.version >= RULES_WITH_STANDALONE_SERVICES {
            // Every node follows the range.
            self.touch(Table::MeshServices, None);
        }
        let fields = [range.addr().to_bits().into(), isolates_namespaces.into(), closes_sidecar_ports.into()];
        self.digest.number(DigestTag::Mesh, &fields);
        if isolates_namespaces != former.isolates_namespaces {
            // It is part of each policy.
            self.touch(Table::Intentions, None);
            for namespace in self.state.namespaces.clone().keys() {
                self.touch(Table::Intentions, Some(namespace));
            }
            if isolates_namespaces {
                self.allow_present_upstreams();
            }
        }
    }
}

/// Adds a job that was read from a snapshot.
pub(crate) fn add_job(state: &mut State, job: &Job) {
    add_own_offers(state, job);
    super::standalone_services::index_job(state, &job.key(), Some(job));
}

fn add_own_offers(state: &mut State, job: &Job) {
    if job.is_template() {
        return;
    }
    let names = DottedNames::of_job(job);
    if names.count() > 0 {
        state.mesh.dotted_names.insert(job.key(), names.into());
    }
    for (name, offers) in offers_of(job) {
        let key = (ServiceName::new(job.namespace.as_str(), &name), job.id.clone());
        state.mesh.index_for(job).insert(key, offers.into());
    }
}

/// Adds an allocation that was read from a snapshot.
pub(crate) fn add_alloc(state: &mut State, alloc: &Allocation) {
    state.mesh.holders.extend(alloc.mesh_ip.map(|ip| (ip.addr(), Holder::Alloc(alloc.id))));
    add_names(state, alloc);
}

fn add_names(state: &mut State, alloc: &Allocation) {
    state.mesh.hosts.extend(host_entry(alloc));
    if alloc.mesh_ip.is_none() || !may_run(alloc) {
        return;
    }
    let Some(group) = alloc.task_group() else { return };
    let has_aliases = group.all_services().any(|(_, service)| service.meta.contains_key("orch_aliases"));
    if has_aliases || !alloc.subdomain().is_empty() {
        state.mesh.dotted_allocs.insert((alloc.job.namespace.clone(), alloc.id));
    }
}

/// No address has two holders, and the indexes equal those that are computed from jobs and allocations.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let mut rebuilt = State::default();
    state.jobs().for_each(|row| add_job(&mut rebuilt, &row.job));
    let of_allocs = state.allocs().filter_map(|alloc| Some((alloc.mesh_ip?.addr(), Holder::Alloc(alloc.id))));
    let of_services = state.mesh.services.iter().map(|(name, address)| (address.ip, Holder::Service(name.clone())));
    for (ip, holder) in of_allocs.chain(of_services) {
        if let Some(other) = rebuilt.mesh.holders.insert(ip, holder.clone()) {
            breaches.push(format!("the mesh address {ip} is held by {other:?} and {holder:?}"));
        }
    }
    state.allocs().for_each(|alloc| add_names(&mut rebuilt, alloc));
    let [kept, made] = [&state.mesh, &rebuilt.mesh].map(|mesh| {
        (&mesh.holders, &mesh.offers, &mesh.stopped_offers, &mesh.hosts, &mesh.dotted_names, &mesh.dotted_allocs)
    });
    if kept != made {
        breaches.push(format!("the indexes of the mesh are {kept:?}, but should be {made:?}"));
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    let counter = (state.mesh.settings, state.mesh.counter);
    // Servers with older rules cannot read the record.
    if counter != Default::default() {
        writer.put(RecordTag::MeshCounter, &counter)?;
    }
    state.mesh.services.iter().try_for_each(|service| writer.put(RecordTag::MeshService, &service))
}

pub(crate) fn load_counter(loader: &mut SnapshotLoader, (settings, counter): (MeshSettings, u64)) {
    loader.state.mesh.settings = settings;
    loader.state.mesh.counter = counter;
}

pub(crate) fn load_service(loader: &mut SnapshotLoader, (name, address): (ServiceName, ServiceAddress)) {
    loader.state.mesh.put_service(name, address);
}
