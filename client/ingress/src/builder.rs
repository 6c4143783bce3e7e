//! Makes tables of routes from the instances of services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_ingress_tags::{Operator, canonical_entry_point};
use orch_model::load::ServiceName;
use orch_model::service::{HeldHost, ServiceRegistration};
use orch_proxy::dispatch::HOLD_TIMEOUT;
use orch_proxy::meter::MeteredServices;
use tokio::time::Instant;

use crate::Config;
use crate::hosts::{HostOwners, holders};
use crate::service::{KnownService, ServiceKey};
use crate::table::{Holders, Route, Table, remove_foreign_streams};

/// Tags that make canaries a service of their own.
const SEPARATE_CANARY: [&str; 2] = ["traefik.nomad.canary=true", "traefik.consulcatalog.canary=true"];

/// Builds tables, and remembers what a new one takes over.
#[derive(Debug)]
pub(crate) struct TableBuilder {
    config: Arc<Config>,
    /// The settings for each namespace, with the middlewares that its services share.
    operators: BTreeMap<String, Operator>,
    services: BTreeMap<ServiceKey, KnownService>,
    holders: Holders,
    host_owners: HostOwners,
    metered: MeteredServices,
    /// Services whose entry in `metered` has changed since the last update.
    remetered: BTreeSet<ServiceName>,
}

impl TableBuilder {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        let metered = BTreeMap::new();
        let remetered = BTreeSet::new();
        Self {
            operators: BTreeMap::new(),
            config,
            services: BTreeMap::new(),
            holders: Holders::new(),
            host_owners: HostOwners::default(),
            metered,
            remetered,
        }
    }

    pub(crate) fn set_held_hosts(&mut self, held_hosts: Vec<HeldHost>) {
        self.holders = holders(held_hosts, self.config.default_rule.as_deref());
    }

    /// Takes effect with [`Self::update`].
    pub(crate) fn set_metered(&mut self, metered: &MeteredServices) {
        let former = std::mem::replace(&mut self.metered, metered.clone());
        let names = former.keys().chain(metered.keys());
        self.remetered.extend(names.filter(|name| former.get(name) != metered.get(name)).cloned());
    }

    /// Gives services their meters, and a sleeping one its routes. Extends the services whose routes have `changed`.
    fn apply_metered(&mut self, changed: &mut BTreeSet<ServiceKey>) {
        let remetered = std::mem::take(&mut self.remetered);
        let name_of = |key: &ServiceKey| ServiceName::new(&key.namespace, &key.name);
        for metered in remetered
            .iter()
            .filter_map(|name| self.metered.get(name))
            .flatten()
            .filter(|service| service.is_on_demand())
        {
            let name = metered.service.name.clone();
            let namespace = metered.service.namespace.clone();
            self.services.entry(ServiceKey { name, namespace, is_separate: false }).or_insert_with(KnownService::gone);
        }
        if !remetered.is_empty() {
            changed.extend(self.services.keys().filter(|key| remetered.contains(&name_of(key))).cloned());
        }
        for key in changed.iter().filter(|key| !key.is_separate) {
            let Some(service) = self.services.get_mut(key) else { continue };
            let was_asleep = service.is_gone && !service.is_abandoned();
            service.set_metered(self.metered.get(&name_of(key)).cloned().unwrap_or_default());
            // Its job was stopped, so no request should wait for it.
            if was_asleep && service.is_abandoned() {
                self.services.remove(key);
            }
        }
    }

    /// Replaces the instances of these services, and without `is_complete` leaves all others as they are.
    pub(crate) fn update(&mut self, changed: BTreeMap<String, Vec<ServiceRegistration>>, is_complete: bool) {
        let now = Instant::now();
        let mut found: BTreeMap<ServiceKey, Vec<ServiceRegistration>> = BTreeMap::new();
        let is_changed = |key: &ServiceKey| is_complete || changed.contains_key(&key.name);
        for key in self.services.keys().filter(|key| is_changed(key)) {
            found.entry(key.clone()).or_default();
        }
        for instance in changed.into_values().flatten() {
            let key = ServiceKey {
                name: instance.service_name.clone(),
                namespace: instance.namespace.clone(),
                is_separate: instance.canary_tags
                    || instance.tags.iter().any(|tag| SEPARATE_CANARY.contains(&tag.trim())),
            };
            found.entry(key).or_default().push(instance);
        }
        let mut changed: BTreeSet<_> = found.keys().cloned().collect();
        for (key, instances) in found {
            self.services.entry(key).or_default().set_instances(instances, now);
        }
        self.apply_metered(&mut changed);
        self.update_routes(&changed, now);
    }

    fn update_routes(&mut self, changed: &BTreeSet<ServiceKey>, now: Instant) {
        for key in changed {
            self.services.get_mut(key).into_iter().for_each(|service| service.update_groups(now));
        }
        let stale = self.share_middlewares();
        for (key, service) in &mut self.services {
            if stale.contains(&key.namespace) {
                service.forget_declarations();
            } else if !changed.contains(key) {
                continue;
            }
            service.update_routes(key, &self.config, &self.operators[&key.namespace], now);
        }
    }

    /// Collects the middlewares in the tags of each namespace. Returns the namespaces in which they have changed.
    fn share_middlewares(&mut self) -> BTreeSet<String> {
        let mut operators = BTreeMap::new();
        let mut services: Vec<_> = self.services.iter().collect();
        services.sort_by_key(|(key, service)| (key.is_separate, service.create_index));
        for (key, service) in services {
            let operator: &mut Operator =
                operators.entry(key.namespace.clone()).or_insert_with(|| self.config.operator());
            for (name, options) in &service.middlewares {
                operator.shared.entry(name.clone()).or_insert_with(|| options.clone());
            }
        }
        let former = std::mem::replace(&mut self.operators, operators);
        let changed = self.operators.iter().filter(|(namespace, operator)| former.get(*namespace) != Some(operator));
        changed.map(|(namespace, _)| namespace.clone()).collect()
    }

    /// Forgets services that will get no instances any more, so that no request waits for them.
    pub(crate) fn remove(&mut self, withdrawn: &BTreeSet<String>) {
        self.services.retain(|key, service| !(service.is_abandoned() && withdrawn.contains(&key.name)));
    }

    /// Makes a table. Returns it with warnings about tags and addresses.
    pub(crate) fn build(&mut self) -> (Table, BTreeSet<String>) {
        let now = Instant::now();
        self.services.retain(|_, service| {
            !service.is_abandoned() || service.idle_since.is_some_and(|since| now < since + HOLD_TIMEOUT)
        });
        let expired = self.services.iter().filter(|(_, service)| service.next_expiry().is_some_and(|at| at <= now));
        let expired: BTreeSet<_> = expired.map(|(key, _)| key.clone()).collect();
        if !expired.is_empty() {
            self.update_routes(&expired, now);
        }
        let mut routes: Vec<_> = self.services.values().flat_map(|service| &service.routes).cloned().collect();
        let mut warnings: BTreeSet<_> =
            self.host_owners.remove_foreign(&mut routes, &self.holders).into_iter().collect();
        let plain = self.config.entry_points_where(|entry_point| !entry_point.is_tls && !entry_point.is_udp);
        let web = self.config.entry_points_where(|entry_point| {
            canonical_entry_point(&entry_point.name) == "web" || entry_point.address.port() == 80
        });
        warnings.extend(remove_foreign_streams(&mut routes, &self.holders, plain, web));
        warnings.extend(duplicates(&routes));
        for (key, service) in &self.services {
            warnings.extend(service.warnings.iter().map(|warning| format!("service {:?}: {warning}", key.name)));
        }
        (Table::new(routes).with_holders(&self.holders), warnings)
    }

    /// When a service or one of its groups is given up, which needs a new table.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let gone = self.services.values().filter(|service| service.is_abandoned());
        let ends = gone.filter_map(|service| service.idle_since).map(|since| since + HOLD_TIMEOUT);
        ends.chain(self.services.values().filter_map(KnownService::next_expiry)).min()
    }
}

/// Names routes that never get a request, because another service has the same rule.
fn duplicates(routes: &[Route]) -> Vec<String> {
    let mut owners: BTreeMap<(&str, u64), &Route> = BTreeMap::new();
    let mut warnings = Vec::new();
    for route in routes.iter().filter(|route| !route.router.rule_text.is_empty()) {
        let key = (route.router.rule_text.as_str(), route.entry_points.0);
        let Some(other) = owners.get(&key).copied() else {
            owners.insert(key, route);
            continue;
        };
        if (&other.name.namespace, &other.name.service) != (&route.name.namespace, &route.name.service) {
            let is_older = other.service.create_index <= route.service.create_index;
            let (first, second) = if is_older { (other, route) } else { (route, other) };
            let name = &second.name.service;
            let rule = &second.router.rule_text;
            let owner = &first.name.service;
            warnings.push(format!(
                "service {name:?}: gets no requests for {rule}, because the older service {owner:?} has the same rule"
            ));
            owners.insert(key, first);
        }
    }
    warnings
}

#[cfg(test)]
mod tests;
