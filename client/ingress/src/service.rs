//! The routes of one service, from the tags of its instances.
//!
//! Tags differ between versions, and between instances if they have variables. The newest working instance that declares a
//! route defines it, and all that declare it get its requests.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_ingress_tags::{Action, Declared, ForwardAuth, Middlewares, Operator, Router};
use orch_model::load::ServiceOwner;
use orch_model::service::{ServiceRegistration, usable};
use tokio::time::Instant;

use crate::Config;
use crate::backend::Backend;
use crate::meter::Metered;
use crate::table::{EntryPoints, Route, RouteName, Service};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceKey {
    pub(crate) name: String,
    pub(crate) namespace: String,
    /// Whether these are canaries that do not share the routes of the others.
    pub(crate) is_separate: bool,
}

#[derive(Debug, Default)]
pub(crate) struct KnownService {
    /// The instances that should get requests.
    used: Vec<ServiceRegistration>,
    /// The tags of instances that define routes, newest first. They stay while no instance works.
    defining: Vec<Definition>,
    /// The tags in the jobs of groups that sleep or wake up.
    sleeping: Vec<Definition>,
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

/// A set of tags, with the group that has it.
#[derive(Debug, PartialEq, Eq)]
struct Definition {
    tags: Vec<String>,
    owner: ServiceOwner,
}

impl Definition {
    fn belongs_to(&self, metered: &Metered) -> bool {
        metered.service.covers(&self.owner.job, &self.owner.group)
    }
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
    name: Arc<RouteName>,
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
        self.sleeping.clear();
        for group in &metered {
            let Some(asleep) = &group.service.on_demand else { continue };
            if self.is_gone {
                // The tags of its last instance may be those of an earlier version.
                self.defining.retain(|definition| !definition.belongs_to(group));
            }
            if self.defining.iter().any(|definition| definition.belongs_to(group)) {
                continue;
            }
            // Only an instance has a port.
            let tags = asleep.tags.iter().filter(|tag| !tag.contains(".server.port=${")).cloned().collect();
            self.sleeping.push(Definition { tags, owner: group.service.owner.clone().unwrap_or_default() });
            self.create_index.get_or_insert(asleep.job_create_index);
        }
        if let Some(first) = self.sleeping.first().filter(|_| self.defining.is_empty()) {
            self.middlewares = orch_ingress_tags::middlewares_in(&first.tags);
        }
        self.metered = metered;
    }

    /// Takes effect with [`Self::update_routes`].
    pub(crate) fn set_instances(&mut self, instances: Vec<ServiceRegistration>) {
        self.is_gone = instances.is_empty();
        // By jobs: allocations are replaced, so that a proxy that starts later would decide otherwise.
        self.create_index = self.create_index.or(instances.iter().map(|instance| instance.job_create_index).min());
        self.used = usable(&instances).cloned().collect();
        let is_undefined = self.defining.is_empty() && self.sleeping.is_empty();
        let candidates = if self.used.is_empty() && is_undefined { &instances } else { &self.used };
        // Canaries must be promoted first.
        let has_promoted = candidates.iter().any(|instance| !instance.canary);
        let mut defining: Vec<_> = candidates.iter().filter(|instance| !instance.canary || !has_promoted).collect();
        defining.sort_by_key(|it| Reverse((it.job_create_index, it.job_version, it.create_index)));
        defining.dedup_by(|one, other| {
            (&one.tags, &one.job_id, &one.task_group) == (&other.tags, &other.job_id, &other.task_group)
        });
        if let Some(newest) = defining.first() {
            self.middlewares = orch_ingress_tags::middlewares_in(&newest.tags);
            self.defining = defining
                .iter()
                .map(|instance| Definition { tags: instance.tags.clone(), owner: ServiceOwner::of(instance) })
                .collect();
        }
    }

    /// Has the tags read again, because middlewares that they may name have changed.
    pub(crate) fn forget_declarations(&mut self) {
        self.declarations.clear();
    }

    pub(crate) fn update_routes(&mut self, key: &ServiceKey, config: &Config, operator: &Operator, now: Instant) {
        let mut known = std::mem::take(&mut self.declarations);
        let defining = self.defining.iter().chain(&self.sleeping).map(|definition| &definition.tags);
        for tags in defining.clone().chain(self.used.iter().map(|instance| &instance.tags)) {
            if !self.declarations.contains_key(tags) {
                self.declarations
                    .insert(tags.clone(), known.remove(tags).unwrap_or_else(|| declare(key, tags, config, operator)));
            }
        }
        self.warnings.clear();
        let mut declared: Vec<DeclaredRoute> = Vec::new();
        for Declaration { routes, warnings } in defining.map(|tags| &self.declarations[tags]) {
            self.warnings.extend(warnings.iter().cloned());
            let is_new =
                |route: &&DeclaredRoute| declared.iter().all(|newer| !newer.router.is_version_of(&route.router));
            declared.extend(routes.iter().filter(is_new).cloned().collect::<Vec<_>>());
        }
        let former = std::mem::take(&mut self.backends);
        let backends: Vec<_> = declared.iter().map(|route| self.backends_of(&route.router, &former, config)).collect();
        self.idle_since = backends.iter().all(Vec::is_empty).then(|| self.idle_since.unwrap_or(now));
        let (idle_since, create_index) = (self.idle_since, self.create_index.unwrap_or(0));
        let route = |(DeclaredRoute { router, name, entry_points }, backends)| {
            let service = Arc::new(Service {
                target: router.target.clone(),
                backends,
                idle_since,
                create_index,
                awaited: self.awaited_at(&router).cloned(),
            });
            Route { router, name, service, entry_points }
        };
        self.routes = declared.into_iter().zip(backends).map(route).collect();
    }

    /// The metered group that the requests of a route wait for.
    fn awaited_at(&self, router: &Router) -> Option<&Metered> {
        if self.metered.is_empty() {
            return None;
        }
        let declares = |definition: &&Definition| {
            self.declarations[&definition.tags].routes.iter().any(|route| route.router.is_version_of(router))
        };
        let declaring = self.defining.iter().chain(&self.sleeping).filter(declares);
        Metered::awaited(
            declaring.filter_map(|definition| self.metered.iter().find(|group| definition.belongs_to(group))),
        )
    }

    /// The instances that declare a route. Those that are `known` keep their state.
    fn backends_of(
        &mut self,
        router: &Router,
        known: &BTreeMap<(String, String), Arc<Backend>>,
        config: &Config,
    ) -> Vec<Arc<Backend>> {
        let mut backends = Vec::new();
        for instance in &self.used {
            let versions = self.declarations[&instance.tags].routes.iter().filter(|it| it.router.is_version_of(router));
            let Some(own) = versions.max_by_key(|it| it.router.name == router.name) else { continue };
            let address =
                match config.addresses.address_of(&instance.address, own.router.target.port.unwrap_or(instance.port)) {
                    Ok(address) => address.to_string(),
                    Err(problem) => {
                        self.warnings.insert(format!("an instance gets no requests, because {problem}"));
                        continue;
                    }
                };
            let key = (instance.id.clone(), address.clone());
            // Canaries change their share when they are promoted.
            let new = Backend::new(instance, address, &self.metered);
            let backend =
                known.get(&key).filter(|backend| backend.is_like(&new)).cloned().unwrap_or_else(|| Arc::new(new));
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
                    .check_authority(&address.parse().ok()?)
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
        if let Some(step) = &router.unsupported {
            warnings.push(format!("the route {:?} answers 503, because {step}", router.name));
        }
        let entry_points = config.entry_points_of(&router);
        if entry_points == EntryPoints(0) {
            let (route, names) = (&router.name, router.entry_points.join(", "));
            warnings.push(format!("the route {route:?} is not served here: no entry point is named {names}"));
        }
        let with_tls = config.entry_points_where(|entry_point| entry_point.is_tls);
        if router.is_tls && entry_points.0 & with_tls.0 == 0 && entry_points != EntryPoints(0) {
            warnings.push(format!("the route {:?} is not served here: none of its entry points has TLS", router.name));
        }
        let (namespace, service) = (key.namespace.clone(), key.name.clone());
        let name = Arc::new(RouteName { namespace, service, route: router.name.clone() });
        routes.push(DeclaredRoute { router: Arc::new(router), name, entry_points });
    }
    Declaration { routes, warnings }
}

impl Config {
    /// The entry points that a route names; all if it names none.
    fn entry_points_of(&self, router: &Router) -> EntryPoints {
        if router.entry_points.is_empty() {
            return EntryPoints::ALL;
        }
        let is_named = |entry_point: &crate::EntryPoint| {
            router.entry_points.iter().any(|name| match name.strip_prefix(':') {
                Some(port) => port.parse() == Ok(entry_point.address.port()),
                None => canonical(name) == canonical(&entry_point.name),
            })
        };
        self.entry_points_where(is_named)
    }

    pub(crate) fn entry_points_where(&self, is_wanted: impl Fn(&crate::EntryPoint) -> bool) -> EntryPoints {
        let wanted = self.entry_points.iter().enumerate().filter(|(_, entry_point)| is_wanted(entry_point));
        EntryPoints(wanted.fold(0, |bits, (position, _)| bits | 1 << position))
    }
}

/// Two pairs of names are used for the same.
pub(crate) fn canonical(entry_point: &str) -> &str {
    match entry_point {
        "http" => "web",
        "https" => "websecure",
        other => other,
    }
}
