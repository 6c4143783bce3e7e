//! The part of a service that one caller sees. Names and routes use the same view, so they always agree.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use orch_catalog::in_namespace;
use orch_model::load::ServiceName;
use orch_model::mesh::{MeshOffer, MeshOptions, MeshRecord, MeshService};
use orch_model::service::{ServiceRegistration, usable};

use super::caller::Caller;
use crate::mesh::member::MemberSpec;

/// Only the nearest groups that offer a name count, so that each project gets its own `db`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Distance {
    OwnJob,
    SharedScope,
    Unscoped,
}

impl Distance {
    /// From `member` to a group of `job` with these scopes; `None` if it is hidden.
    pub(super) fn of(member: &MemberSpec, namespace: &str, job: &str, scopes: &BTreeSet<String>) -> Option<Self> {
        if scopes.is_empty() {
            return Some(Self::Unscoped);
        }
        let distance = if job == member.job_id { Self::OwnJob } else { Self::SharedScope };
        member.identity.is_in_scope(namespace, scopes).then_some(distance)
    }
}

#[derive(Debug)]
pub(super) struct ServiceView<'a> {
    /// `None` if the service is outside the mesh, or its name varies.
    pub(super) service: Option<&'a MeshService>,
    pub(super) offers: Vec<&'a MeshOffer>,
    pub(super) instances: Vec<ServiceRegistration>,
    is_scoped: bool,
}

impl<'a> ServiceView<'a> {
    /// `instances` are those of all namespaces. `former_owners` are the jobs in whose scope the caller has last seen the name.
    pub(super) fn new(
        member: &MemberSpec,
        ServiceName { namespace, name }: &ServiceName,
        record: &'a MeshRecord,
        instances: &[ServiceRegistration],
        former_owners: &BTreeSet<String>,
    ) -> Self {
        let service = if let MeshRecord::Service(service) = record { Some(service) } else { None };
        let namespace = service.map_or(namespace, |service| &service.namespace);
        let caller = &member.identity;
        let is_own = *namespace == caller.namespace && member.own_services.contains(name);
        let distance = |job: &str, scopes: &BTreeSet<String>| {
            let is_stranger = scopes.is_empty() && !former_owners.is_empty() && !former_owners.contains(job);
            if is_stranger { None } else { Distance::of(member, namespace, job, scopes) }
        };
        let offers = service.into_iter().flat_map(|service| &service.offers);
        let offers = offers.filter_map(|offer| Some((distance(&offer.owner.job, &offer.options.scopes)?, offer)));
        let instances = in_namespace(instances, namespace).iter();
        let instances =
            instances.filter_map(|instance| Some((distance(&instance.job_id, &instance.scopes())?, instance)));
        let stopped = service.into_iter().flat_map(|service| &service.stopped);
        let nearest = stopped
            .filter_map(|(job, scopes)| distance(job, scopes))
            .chain(offers.clone().map(|(distance, _)| distance))
            .chain(instances.clone().map(|(distance, _)| distance))
            .chain(is_own.then_some(Distance::OwnJob))
            .min();
        Self {
            service,
            offers: offers.filter(|(distance, _)| Some(*distance) == nearest).map(|(_, offer)| offer).collect(),
            instances: instances
                .filter(|(distance, _)| Some(*distance) == nearest)
                .map(|(_, instance)| instance.clone())
                .collect(),
            is_scoped: nearest.is_some_and(|nearest| nearest < Distance::Unscoped),
        }
    }

    /// The address of the service; `None` if its name answers with the addresses of its instances.
    pub(super) fn own_address(&self) -> Option<Ipv4Addr> {
        let service = self.service?;
        let standalone = if self.is_scoped { None } else { service.standalone.as_ref() };
        // While a job leaves the mesh, its old instances are still reached at the service's address.
        let is_in_mesh = standalone.is_some()
            || !self.offers.is_empty()
            || self.usable().iter().any(|instance| instance.is_in_mesh());
        let is_headless = standalone.is_some_and(|record| record.is_headless)
            || self.offers.iter().any(|offer| offer.options.is_headless);
        if is_in_mesh && !is_headless { service.ip } else { None }
    }

    /// An instance of an older version keeps its aliases.
    pub(super) fn has_alias(&self, alias: &str) -> bool {
        let has_it = |instance: &ServiceRegistration| {
            MeshOptions::aliases_in(&instance.meta).is_ok_and(|aliases| aliases.contains(alias))
        };
        self.offers.iter().any(|offer| offer.options.aliases.contains(alias)) || self.instances.iter().any(has_it)
    }

    /// The instances that should get calls. The names of Compose ignore health, so a scoped service falls back to all.
    pub(super) fn usable(&self) -> Vec<&ServiceRegistration> {
        let usable: Vec<_> = usable(&self.instances).collect();
        if usable.is_empty() && self.is_scoped { self.instances.iter().collect() } else { usable }
    }
}

impl Caller {
    /// A name that has meant a scoped service never comes to mean a stranger's, also when the servers have forgotten its job.
    pub(super) fn view<'a>(
        &self,
        name: &ServiceName,
        record: &'a MeshRecord,
        instances: &[ServiceRegistration],
    ) -> ServiceView<'a> {
        let mut scoped_owners = self.scoped_owners.lock();
        let none = BTreeSet::new();
        let former_owners = scoped_owners.get(name).unwrap_or(&none);
        let view = ServiceView::new(&self.viewpoint(), name, record, instances, former_owners);
        let of_offers = view.offers.iter().map(|offer| offer.owner.job.clone());
        let owners: BTreeSet<_> = of_offers.chain(view.instances.iter().map(|it| it.job_id.clone())).collect();
        if view.is_scoped && !owners.is_empty() {
            scoped_owners.insert(name.clone(), owners);
        } else if !owners.is_empty() {
            // The job has given up its scope.
            scoped_owners.remove(name);
        }
        view
    }
}
