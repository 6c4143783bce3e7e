//! An address in the mesh has one holder, which keeps it.
//!
//! A node may still run an allocation that garbage collection has removed. So an address is assigned again only
//! after all other addresses have been in use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use orch_model::load::ServiceName;
use orch_model::mesh::{RESERVED_ADDRESSES, offered_services};
use orch_model::{AllocId, StateIndex};
use orch_state::State;

use super::Change;
use crate::coverage::Coverage;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Service(ServiceName),
    Alloc(AllocId),
}

#[derive(Debug, Default)]
pub(super) struct MeshAddresses {
    /// All services that jobs or users have declared. No run lasts for the day after which their addresses expire.
    services: BTreeSet<ServiceName>,
    holders: BTreeMap<Ipv4Addr, Holder>,
    /// The latest assignment of each address, since the range was set.
    assigned_at: BTreeMap<Ipv4Addr, StateIndex>,
    last_held: BTreeMap<Ipv4Addr, StateIndex>,
}

impl MeshAddresses {
    pub(super) fn check(&mut self, change: &Change<'_>, coverage: &mut Coverage) {
        let state = change.after;
        let holders = self.holders_in(state);
        let is_same_range = change.before.mesh_settings().range == state.mesh_settings().range;
        if !is_same_range {
            self.assigned_at.clear();
        }
        for (ip, former) in &self.holders {
            let may_lose_it = match former {
                Holder::Service(_) => !is_same_range,
                // In a full range, a service that has waited gets it at once.
                Holder::Alloc(id) => state.alloc(id).is_none(),
            };
            assert!(may_lose_it || holders.get(ip) == Some(former), "{former:?} lost {ip} to {:?}", holders.get(ip));
        }
        let held = self.holders.keys().chain(holders.keys());
        self.last_held.extend(held.map(|ip| (*ip, state.last_index())));
        for (ip, holder) in &holders {
            if self.holders.get(ip) != Some(holder) {
                self.check_assignment(*ip, state, coverage);
            }
        }
        self.holders = holders;
    }

    fn check_assignment(&mut self, ip: Ipv4Addr, state: &State, coverage: &mut Coverage) {
        // The first reserved address is that of the network, which is no host.
        let assignable = || state.mesh_settings().range.hosts().skip(RESERVED_ADDRESSES as usize - 1);
        assert!(assignable().any(|other| other == ip), "{ip} is reserved, or outside the range");
        if let Some(former) = self.assigned_at.insert(ip, state.last_index()) {
            coverage.add("reused mesh address", 1);
            let unused = assignable().find(|other| self.last_held.get(other).is_none_or(|held| *held < former));
            assert_eq!(unused, None, "{ip} is assigned again, although another address was never in use meanwhile");
        }
    }

    fn holders_in(&mut self, state: &State) -> BTreeMap<Ipv4Addr, Holder> {
        for job in state.jobs().map(|row| &row.job).filter(|job| job.modify_index == state.last_index()) {
            self.services
                .extend(offered_services(job).iter().map(|name| ServiceName::new(job.namespace.as_str(), name)));
        }
        self.services.extend(state.standalone_services().map(|service| service.key()));
        let of_service = |name: &ServiceName| Some((state.mesh_service_ip(name)?, Holder::Service(name.clone())));
        let of_allocs = state.allocs().filter_map(|alloc| Some((alloc.mesh_ip?.addr(), Holder::Alloc(alloc.id))));
        let mut holders = BTreeMap::new();
        for (ip, holder) in self.services.iter().filter_map(of_service).chain(of_allocs) {
            assert_eq!(holders.insert(ip, holder), None, "{ip} has two holders");
        }
        holders
    }
}
