//! The addresses of the mesh, their holders, and the indexes of the services that have them.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use orch_model::load::ServiceName;
use orch_model::mesh::{DottedNames, MeshOffer, MeshSettings, NodePort, RESERVED_ADDRESSES, StandaloneService};
use orch_model::{AllocId, Job, JobId, JobKey, Namespace, Nanos, Timestamp};
use serde::{Deserialize, Serialize};

/// How long a service keeps its address after its last job. Programs such as nginx resolve a name only once.
const KEPT_FOR: Nanos = Nanos::from_secs(24 * 3600);

/// Filled when a job is written, so that the record of one service costs nothing for the job's others.
pub(crate) type OfferIndex = OrdMap<(ServiceName, JobId), Arc<[MeshOffer]>>;

#[derive(Debug, Clone, Default)]
pub(crate) struct MeshAddresses {
    pub(crate) settings: MeshSettings,
    /// Runs over the range again and again, so that a freed address is the last to be used.
    pub(crate) counter: u64,
    pub(crate) services: OrdMap<ServiceName, ServiceAddress>,
    /// Of the jobs that are not stopped; derived.
    pub(crate) offers: OfferIndex,
    /// The same for stopped jobs.
    pub(crate) stopped_offers: OfferIndex,
    /// Derived. An allocation holds its address until it is collected, because a lost one may return.
    pub(crate) holders: OrdMap<Ipv4Addr, Holder>,
    /// The allocations that may run, by namespace and short host name; derived.
    pub(crate) hosts: OrdSet<(ServiceName, AllocId)>,
    /// Of the jobs that have any; derived.
    pub(crate) dotted_names: OrdMap<JobKey, Arc<DottedNames>>,
    /// The allocations that may run and have such names, which may be those of an older version; derived.
    pub(crate) dotted_allocs: OrdSet<(Namespace, AllocId)>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StandaloneServices {
    pub(crate) by_name: OrdMap<ServiceName, Arc<StandaloneService>>,
    /// Derived.
    pub(crate) node_ports: OrdMap<u16, NodePort>,
    /// The selected groups of the jobs that are not stopped; derived.
    pub(crate) offers: OfferIndex,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceAddress {
    pub(crate) ip: Ipv4Addr,
    /// Since when no job offers the service.
    pub(crate) idle_since: Option<Timestamp>,
}

impl ServiceAddress {
    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.idle_since.is_some_and(|since| now.since(since) >= KEPT_FOR)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Holder {
    Service(ServiceName),
    Alloc(AllocId),
}

impl MeshAddresses {
    /// The range without the reserved addresses and the last one.
    pub(crate) fn assignable(&self) -> Range<Ipv4Addr> {
        let range = self.settings.range;
        Ipv4Addr::from_bits(range.network().to_bits().saturating_add(RESERVED_ADDRESSES))..range.broadcast()
    }

    /// The number of [assignable](Self::assignable) addresses.
    pub(crate) fn capacity(&self) -> u64 {
        self.settings.range.hostmask().to_bits().saturating_sub(RESERVED_ADDRESSES).into()
    }

    pub(crate) fn is_full(&self) -> bool {
        let Range { start, end } = self.assignable();
        let fills_range = |held: usize| u64::try_from(held).is_ok_and(|held| held >= self.capacity());
        // Ended allocations may still hold addresses of a former range.
        let outside = || self.holders.range(..start).count() + self.holders.range(end..).count();
        fills_range(self.holders.len()) && fills_range(self.holders.len().saturating_sub(outside()))
    }

    /// Gives `holder` the next free address; `None` if the range is full.
    pub(crate) fn assign(&mut self, holder: Holder) -> Option<Ipv4Addr> {
        let capacity = self.capacity();
        if self.is_full() {
            return None;
        }
        let first = self.assignable().start.to_bits();
        loop {
            let ip = Ipv4Addr::from_bits(first + u32::try_from(self.counter % capacity).ok()?);
            self.counter += 1;
            if !self.holders.contains_key(&ip) {
                self.holders.insert(ip, holder);
                return Some(ip);
            }
        }
    }

    pub(crate) fn put_service(&mut self, name: ServiceName, address: ServiceAddress) {
        self.holders.insert(address.ip, Holder::Service(name.clone()));
        self.services.insert(name, address);
    }

    pub(crate) fn remove_service(&mut self, name: &ServiceName) {
        if let Some(address) = self.services.remove(name) {
            self.holders.remove(&address.ip);
        }
    }

    pub(crate) fn is_offered(&self, name: &ServiceName) -> bool {
        offers_in(&self.offers, name).next().is_some()
    }

    /// The index in which the offers of a job are.
    pub(crate) fn index_for(&mut self, job: &Job) -> &mut OfferIndex {
        if job.stop { &mut self.stopped_offers } else { &mut self.offers }
    }
}

pub(crate) fn offers_in<'a>(index: &'a OfferIndex, name: &ServiceName) -> impl Iterator<Item = &'a MeshOffer> {
    let from = index.range((name.clone(), JobId::new(""))..);
    from.take_while(move |((other, _), _)| other == name).flat_map(|(_, offers)| offers.iter())
}
