//! Decides which namespace gets the requests for a host name.

use std::collections::{BTreeMap, BTreeSet};

use orch_ingress_tags::default_hosts;
use orch_model::service::{HeldHost, RoutedHost};

use crate::table::{Holders, Route};

/// Spells out the names of the default rule. If that gives a name two holders, the earlier one has it.
pub(crate) fn holders(mut held_hosts: Vec<HeldHost>, default_rule: Option<&str>) -> Holders {
    held_hosts.sort_by_key(|held| held.since);
    let mut holders = Holders::new();
    for held in held_hosts {
        let names = match &held.host {
            RoutedHost::Literal(name) => vec![name.clone()],
            RoutedHost::OfService(service) => default_rule.map(|rule| default_hosts(rule, service)).unwrap_or_default(),
        };
        for name in names.into_iter().filter(|name| name != "*") {
            holders.entry(name).or_insert_with(|| held.clone());
        }
    }
    holders
}

/// A service that has had a host.
#[derive(Debug)]
struct Owner {
    namespace: String,
    service: String,
}

impl Owner {
    fn of(route: &Route) -> Self {
        Self { namespace: route.name.namespace.clone(), service: route.name.service.clone() }
    }
}

/// The owners of host names without a holder: the servers are older, or a name has a variable that differs between allocations.
/// Such a name belongs to the namespace that has used it for longest.
///
/// A free host goes to the namespace of the oldest job. An owner that has lost all its instances gets the host back when it
/// returns, so that a crash does not hand the host over for good.
#[derive(Debug, Default)]
pub(crate) struct HostOwners {
    /// For each host in use: the owners that are away, earliest first, and then the present one.
    owners: BTreeMap<String, Vec<Owner>>,
}

impl HostOwners {
    /// Removes the routes for hosts of other namespaces, and returns a warning for each.
    pub(crate) fn remove_foreign(&mut self, routes: &mut Vec<Route>, holders: &Holders) -> Vec<String> {
        self.update(routes);
        let mut warnings = Vec::new();
        routes.retain(|Route { router, name, .. }| {
            let present_owner = |host: &str| match holders.get(host) {
                Some(held) => Some(held.namespace.as_str()),
                None => Some(self.owners.get(host)?.last()?.namespace.as_str()),
            };
            let is_foreign = |host: &&str| present_owner(host).is_some_and(|owner| owner != name.namespace);
            let foreign = router.rule.hosts().into_iter().find(is_foreign);
            warnings.extend(foreign.map(|host| {
                let service = &name.service;
                format!("service {service:?}: a route is not served, because another namespace uses the host {host:?}")
            }));
            foreign.is_none()
        });
        warnings
    }

    fn update(&mut self, routes: &[Route]) {
        let mut claims: BTreeMap<&str, Vec<&Route>> = BTreeMap::new();
        for route in routes {
            for host in route.router.rule.hosts().into_iter().filter(|host| *host != "*") {
                claims.entry(host).or_default().push(route);
            }
        }
        let present: BTreeSet<(&str, &str)> =
            routes.iter().map(|route| (route.name.namespace.as_str(), route.name.service.as_str())).collect();
        let mut former = std::mem::take(&mut self.owners);
        for (host, claimants) in claims {
            let (host, mut owners) = former.remove_entry(host).unwrap_or_else(|| (host.to_owned(), Vec::new()));
            let rank = |route: &Route| owners.iter().position(|owner| owner.namespace == route.name.namespace);
            let order = |route: &&Route| (rank(route).unwrap_or(usize::MAX), route.service.create_index);
            let Some(winner) = claimants.into_iter().min_by_key(order) else { continue };
            owners.truncate(rank(winner).unwrap_or(usize::MAX));
            // A service that runs without the host has given it up.
            owners.retain(|owner| !present.contains(&(owner.namespace.as_str(), owner.service.as_str())));
            owners.push(Owner::of(winner));
            self.owners.insert(host, owners);
        }
    }
}
