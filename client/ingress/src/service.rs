//! The routes of one service, from the tags of its instances.
//!
//! Tags differ between versions, and between instances if they have variables. The newest working instance that declares a
//! route defines it, and all that declare it get its requests. The name of a router counts only within its group, so groups
//! share a route only by its rule.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_ingress_tags::{Action, Declared, ForwardAuth, Middlewares, Operator, Router, RouterKind};
use orch_model::load::ServiceOwner;
use orch_model::service::ServiceRegistration;
use orch_model::timeline::GroupId;
use orch_proxy::backend::Backend;
use orch_proxy::dispatch::Candidates;
use orch_proxy::meter::Metered;
use tokio::time::Instant;

use self::group::ServiceGroup;
use crate::table::{EntryPoints, Route, RouteName, Service};
use crate::{Config, mesh};

mod group;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceKey {
    pub(crate) name: String,
    pub(crate) namespace: String,
    /// Whether these are canaries that do not share the routes of the others.
    pub(crate) is_separate: bool,
}

#[derive(Debug, Default)]
pub(crate) struct KnownService {
    groups: BTreeMap<ServiceOwner, ServiceGroup>,
    /// By set of tags.
    declarations: BTreeMap<Vec<String>, Declaration>,
    /// By instance and address.
    backends: BTreeMap<(String, String), Arc<Backend>>,
    pub(crate) middlewares: Middlewares,
    pub(crate) routes: Vec<Route>,
    pub(crate) warnings: BTreeSet<String>,
    pub(crate) create_index: Option<u64>,
    /// Since when no instance is usable.
    pub(crate) idle_since: Option<Instant>,
    /// Whether it has no instances at all. It may be about to get the next one.
    pub(crate) is_gone: bool,
    metered: Vec<Metered>,
}

/// A route with the groups that declare it, each with its own version of the router.
struct SharedRoute {
    route: DeclaredRoute,
    groups: Vec<(ServiceOwner, Arc<Router>)>,
}

#[derive(Debug)]
struct Declaration {
    routes: Vec<DeclaredRoute>,
    warnings: Vec<String>,
}

/// A route without the instances behind it.
#[derive(Debug, Clone)]
struct DeclaredRoute {
    router: Arc<Router>,
    name: RouteName,
    entry_points: EntryPoints,
}

impl KnownService {
    pub(crate) fn gone() -> Self {
        Self { is_gone: true, ..Self::default() }
    }

    /// Whether it has no instances, and requests start none.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_gone && !self.metered.iter().any(Metered::is_on_demand)
    }

    /// While a group sleeps, the tags in its job define its routes. Takes effect with [`Self::update_routes`].
    pub(crate) fn set_metered(&mut self, metered: Vec<Metered>) {
        for sleeper in &metered {
            let Some(asleep) = &sleeper.service.on_demand else { continue };
            if !self.groups.keys().any(|owner| sleeper.service.covers(&owner.job, &owner.group)) {
                self.groups.insert(sleeper.service.owner.clone().unwrap_or_default(), ServiceGroup::default());
            }
            self.create_index.get_or_insert(asleep.job_create_index);
        }
        for (owner, group) in &mut self.groups {
            let own = metered.iter().filter(|meter| meter.service.covers(&owner.job, &owner.group));
            group.set_on_demand(&own.filter_map(|meter| meter.service.on_demand.as_ref()).collect::<Vec<_>>());
        }
        self.groups.retain(|_, group| group.is_defined());
        self.metered = metered;
    }

    /// Takes effect with [`Self::update_routes`].
    pub(crate) fn set_instances(&mut self, instances: Vec<ServiceRegistration>, now: Instant) {
        self.is_gone = instances.is_empty();
        // By jobs: allocations are replaced, so that a proxy that starts later would decide otherwise.
        self.create_index = self.create_index.or(instances.iter().map(|instance| instance.job_create_index).min());
        let mut by_group: BTreeMap<_, _> = self.groups.keys().map(|owner| (owner.clone(), Vec::new())).collect();
        for instance in instances {
            by_group.entry(ServiceOwner::of(&instance)).or_default().push(instance);
        }
        for (owner, instances) in by_group {
            self.groups.entry(owner).or_default().set_instances(&instances, now);
        }
    }

    /// When the routes of a group without instances end.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.groups.values().filter_map(|group| group.expires).min()
    }

    /// Forgets the groups that have been without instances for too long, and reads the middlewares of the others.
    pub(crate) fn update_groups(&mut self, now: Instant) {
        self.groups.retain(|_, group| group.expires.is_none_or(|at| now < at));
        let newest = self.ranked_groups().into_iter().rev().filter_map(|(_, group)| group.definitions().first());
        self.middlewares = newest.flat_map(|tags| orch_ingress_tags::middlewares_in(tags)).collect();
    }

    /// Highest rank first.
    fn ranked_groups(&self) -> Vec<(&ServiceOwner, &ServiceGroup)> {
        let mut groups: Vec<_> = self.groups.iter().collect();
        groups.sort_by_cached_key(|(_, group)| Reverse(group.rank()));
        groups
    }

    /// Has the tags read again, because middlewares that they may name have changed.
    pub(crate) fn forget_declarations(&mut self) {
        self.declarations.clear();
    }

    pub(crate) fn update_routes(&mut self, key: &ServiceKey, config: &Config, operator: &Operator, now: Instant) {
        let mut known = std::mem::take(&mut self.declarations);
        self.warnings.clear();
        for group in self.groups.values() {
            for tags in group.definitions().iter().chain(group.used.iter().map(|instance| &instance.tags)) {
                if !self.declarations.contains_key(tags) {
                    let declaration = known.remove(tags).unwrap_or_else(|| declare(key, tags, config, operator));
                    self.declarations.insert(tags.clone(), declaration);
                }
            }
            self.warnings
                .extend(group.definitions().iter().flat_map(|tags| &self.declarations[tags].warnings).cloned());
        }
        let former_backends = std::mem::take(&mut self.backends);
        let mut idle_routes = std::mem::take(&mut self.routes);
        idle_routes.retain(|route| route.service.candidates.backends.is_empty());
        let has_working_group = self.groups.values().any(|group| !group.used.is_empty());
        for shared in self.shared_routes() {
            let backends = self.route_backends(&shared, &former_backends, config);
            let awaited = self.awaited_at(&shared).cloned();
            let DeclaredRoute { router, name, entry_points } = shared.route;
            let group = shared.groups.first().map(|(owner, _)| GroupId {
                namespace: key.namespace.clone(),
                job: owner.job.clone(),
                created: self.groups[owner].job_create_index,
                name: owner.group.clone(),
            });
            let defining = shared.groups.first().map_or(&[][..], |(owner, _)| &self.groups[owner].used);
            let may_be_in_mesh = defining.is_empty() || defining.iter().any(mesh::needs_relay);
            let name = Arc::new(RouteName { group: group.unwrap_or_default(), may_be_in_mesh, ..name });
            let idle_since = backends.is_empty().then(|| {
                let former = idle_routes.iter().find(|former| former.router.has_rule_of(&router));
                former.and_then(|former| former.service.candidates.idle_since).unwrap_or(now)
            });
            let is_down = shared.groups.iter().all(|(owner, _)| self.groups[owner].used.is_empty());
            let service = Arc::new(Service {
                target: router.target.clone(),
                create_index: self.create_index.unwrap_or(0),
                is_last_resort: is_down && has_working_group && !awaited.as_ref().is_some_and(Metered::is_on_demand),
                candidates: Candidates { backends, idle_since, awaited },
            });
            self.routes.push(Route { router, name, service, entry_points });
        }
        self.idle_since = self.backends.is_empty().then(|| self.idle_since.unwrap_or(now));
    }

    /// The newest version of each route of each group. Routes with the same rule are merged.
    fn shared_routes(&self) -> Vec<SharedRoute> {
        let mut shared: Vec<SharedRoute> = Vec::new();
        for (owner, group) in self.ranked_groups() {
            let mut own: Vec<&DeclaredRoute> = Vec::new();
            for tags in group.definitions() {
                let is_new =
                    |route: &&DeclaredRoute| own.iter().all(|newer| !newer.router.is_version_of(&route.router));
                own.extend(self.declarations[tags].routes.iter().filter(is_new).collect::<Vec<_>>());
            }
            // Two routers of one group stay apart: they may differ in their priority.
            let earlier_groups_routes = shared.len();
            for route in own {
                let member = (owner.clone(), Arc::clone(&route.router));
                let mut is_new = true;
                for same in shared[..earlier_groups_routes]
                    .iter_mut()
                    .filter(|earlier| earlier.route.router.has_rule_of(&route.router))
                {
                    is_new = false;
                    if same.groups.last().is_none_or(|(last, _)| last != owner) {
                        same.groups.push(member.clone());
                    }
                }
                if is_new {
                    shared.push(SharedRoute { route: route.clone(), groups: vec![member] });
                }
            }
        }
        shared
    }

    /// The metered group that the requests of a route wait for.
    fn awaited_at(&self, shared: &SharedRoute) -> Option<&Metered> {
        let meter_of =
            |owner: &ServiceOwner| self.metered.iter().find(|meter| meter.service.covers(&owner.job, &owner.group));
        Metered::awaited(shared.groups.iter().filter_map(|(owner, _)| meter_of(owner)))
    }

    /// The instances that declare a route. Backends that are `known` keep their state.
    fn route_backends(
        &mut self,
        shared: &SharedRoute,
        known: &BTreeMap<(String, String), Arc<Backend>>,
        config: &Config,
    ) -> Vec<Arc<Backend>> {
        let mut backends = Vec::new();
        let instances = shared
            .groups
            .iter()
            .flat_map(|(owner, router)| self.groups[owner].used.iter().map(move |position| (position, router)));
        // The failing instances of one group are no fallback while another group has a ready one.
        let has_ready = instances.clone().any(|(instance, _)| instance.status.is_ready());
        for (instance, router) in instances.filter(|(instance, _)| instance.status.is_ready() || !has_ready) {
            let versions = self.declarations[&instance.tags]
                .routes
                .iter()
                .filter(|declared| declared.router.is_version_of(router));
            let Some(own) = versions.max_by_key(|candidate| candidate.router.name == shared.route.router.name) else {
                continue;
            };
            let port = own.router.target.port;
            let way = if own.router.kind != RouterKind::Udp {
                mesh::way_to(instance, port, &config.addresses)
            } else if instance.mesh_only || instance.external {
                Err("a UDP route needs a published port".to_owned())
            } else {
                let address = config.addresses.address_of(&instance.address, port.unwrap_or(instance.port));
                address.map(|address| (address.to_string(), None))
            };
            let (address, dialer) = match way {
                Ok(way) => way,
                Err(problem) => {
                    self.warnings.insert(format!("an instance gets no requests, because {problem}"));
                    continue;
                }
            };
            let key = (instance.id.clone(), address.clone());
            // Canaries change their share when they are promoted.
            let new = Backend::new(instance, address, &self.metered).with_dialer(dialer);
            let backend =
                known.get(&key).filter(|backend| backend.is_equivalent(&new)).cloned().unwrap_or_else(|| Arc::new(new));
            backends.push(Arc::clone(self.backends.entry(key).or_insert(backend)));
        }
        backends
    }
}

/// Reads the routes in a set of tags.
fn declare(key: &ServiceKey, tags: &[String], config: &Config, operator: &Operator) -> Declaration {
    let Declared { routers, mut warnings, .. } = orch_ingress_tags::read(&key.name, tags, operator);
    let mut routes = Vec::new();
    for mut router in routers {
        router.unsupported = router.unsupported.or_else(|| {
            router.actions.iter().find_map(|action| {
                let Action::ForwardAuth(ForwardAuth { address, .. }) = action else { return None };
                config
                    .check_auth_server(&address.parse().ok()?)
                    .err()
                    .map(|problem| format!("of `forwardauth`: {problem}"))
            })
        });
        if let Some(name) = router.target.transport.as_ref().filter(|name| !config.transports.contains_key(*name)) {
            // Going on without it could skip a verification that the tags ask for.
            router
                .unsupported
                .get_or_insert(format!("`ingress` has no block `servers_transport {name:?}` on this node"));
        }
        if let Some(reason) = &router.unsupported {
            warnings.push(format!("the route {:?} answers 503, because {reason}", router.name));
        }
        let entry_points = config.named_entry_points(&router);
        if entry_points == EntryPoints(0) {
            let route = &router.name;
            let names = router.entry_points.join(", ");
            warnings.push(format!("the route {route:?} is not served here: no entry point is named {names}"));
        }
        let with_tls = config.entry_points_where(|entry_point| entry_point.is_tls);
        if router.is_tls && entry_points.0 & with_tls.0 == 0 && entry_points != EntryPoints(0) {
            warnings.push(format!("the route {:?} is not served here: none of its entry points has TLS", router.name));
        }
        let namespace = key.namespace.clone();
        let service = key.name.clone();
        let route = router.name.clone();
        let name = RouteName {
            namespace,
            service,
            route,
            rule: router.rule_text.clone(),
            group: GroupId::default(),
            may_be_in_mesh: false,
        };
        routes.push(DeclaredRoute { router: Arc::new(router), name, entry_points });
    }
    Declaration { routes, warnings }
}

impl Config {
    /// The entry points that a route names; all if it names none.
    fn named_entry_points(&self, router: &Router) -> EntryPoints {
        if router.entry_points.is_empty() {
            return EntryPoints::ALL;
        }
        self.entry_points_where(|entry_point| router.names_entry_point(&entry_point.name, entry_point.address.port()))
    }

    pub(crate) fn entry_points_where(&self, is_wanted: impl Fn(&crate::EntryPoint) -> bool) -> EntryPoints {
        let wanted = self.entry_points.iter().enumerate().filter(|(_, entry_point)| is_wanted(entry_point));
        EntryPoints(wanted.fold(0, |bits, (position, _)| bits | 1 << position))
    }
}
