//! All routes: which service gets a request.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_ingress_tags::{Router, RouterKind, Subject, Target};
use tokio::time::Instant;

use crate::FastMap;
use crate::backend::Backend;

/// How long requests wait for a service without instances, such as one whose only instance is replaced.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The routes, ready to be asked.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The first that matches gets the request.
    routes: Vec<Route>,
    /// Positions of routes that need this host.
    of_host: FastMap<String, Vec<usize>>,
    /// Positions of all others.
    of_any_host: Vec<usize>,
}

/// A route to a service.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) router: Arc<Router>,
    pub(crate) name: Arc<RouteName>,
    pub(crate) service: Arc<Service>,
    /// The entry points that it serves, by position in the configuration.
    pub(crate) entry_points: EntryPoints,
}

/// A set of entry points: one bit each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryPoints(pub(crate) u64);

impl EntryPoints {
    pub(crate) const ALL: Self = Self(u64::MAX);

    pub(crate) fn contains(self, position: usize) -> bool {
        self.0 >> position & 1 == 1
    }
}

/// Identifies a route in logs and metrics.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RouteName {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) route: String,
}

/// A service with the instances that should get requests.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) target: Target,
    pub(crate) backends: Vec<Arc<Backend>>,
    /// Since when there is none.
    pub(crate) idle_since: Option<Instant>,
    pub(crate) create_index: u64,
}

impl Service {
    /// Until when a request of this time waits for an instance.
    pub(crate) fn patient_until(&self, began: Instant) -> Instant {
        self.idle_since.unwrap_or(began).min(began) + PATIENCE
    }
}

impl Table {
    pub(crate) fn new(mut routes: Vec<Route>) -> Self {
        // Routes with TLS first: one without must not get encrypted requests past their middlewares. Of equal rules, the
        // older service keeps its own.
        routes.sort_by_key(|route| (!route.router.is_tls, Reverse(route.router.priority), route.service.create_index));
        let mut of_host: FastMap<String, Vec<usize>> = FastMap::default();
        let mut of_any_host = Vec::new();
        for (position, route) in routes.iter().enumerate() {
            match route.router.rule.required_hosts() {
                Some(mut hosts) => {
                    hosts.sort_unstable();
                    hosts.dedup();
                    hosts.into_iter().for_each(|host| of_host.entry(host.to_owned()).or_default().push(position));
                }
                None => of_any_host.push(position),
            }
        }
        Self { routes, of_host, of_any_host }
    }

    /// The route for a request that came by an entry point.
    pub(crate) fn find<'t>(&'t self, entry_point: usize, is_tls: bool, subject: &Subject<'_>) -> Option<&'t Route> {
        self.matching(entry_point, is_tls, subject).find(|route| route.router.kind == RouterKind::Http)
    }

    /// The route for a connection that is passed on without looking at requests.
    pub(crate) fn find_stream<'t>(
        &'t self,
        entry_point: usize,
        is_tls: bool,
        subject: &Subject<'_>,
    ) -> Option<&'t Route> {
        self.matching(entry_point, is_tls, subject).find(|route| matches!(route.router.kind, RouterKind::Tcp { .. }))
    }

    /// The route for datagrams.
    pub(crate) fn find_datagrams(&self, entry_point: usize) -> Option<&Route> {
        let of_entry_point = |route: &&Route| route.entry_points.contains(entry_point);
        self.routes.iter().filter(of_entry_point).find(|route| route.router.kind == RouterKind::Udp)
    }

    /// Whether connections to this entry point may have to be passed on as they are.
    pub(crate) fn has_streams(&self, entry_point: usize) -> bool {
        let is_stream = |route: &Route| matches!(route.router.kind, RouterKind::Tcp { .. });
        self.routes.iter().any(|route| is_stream(route) && route.entry_points.contains(entry_point))
    }

    /// The routes that match, in their order. Encrypted connections can use every route, others only those that do not ask for
    /// encryption.
    fn matching<'t, 's>(
        &'t self,
        entry_point: usize,
        is_tls: bool,
        subject: &'s Subject<'s>,
    ) -> impl Iterator<Item = &'t Route> + use<'t, 's> {
        let mut of_host = self.of_host.get(subject.host).map_or(&[][..], Vec::as_slice).iter().copied().peekable();
        let mut of_any = self.of_any_host.iter().copied().peekable();
        let in_order = std::iter::from_fn(move || match (of_host.peek(), of_any.peek()) {
            (Some(first), Some(second)) if first < second => of_host.next(),
            (Some(_), None) => of_host.next(),
            (_, _) => of_any.next(),
        });
        in_order.filter_map(|position| self.routes.get(position)).filter(move |route| {
            (is_tls || !route.router.is_tls)
                && route.entry_points.contains(entry_point)
                && route.router.rule.matches(subject)
        })
    }
}

/// A host name belongs to the namespace that has used it for longest: others could take its requests away.
///
/// `owners` has the namespace of each host. One keeps it as long as it uses it; a free one goes to that of the oldest job.
pub(crate) fn remove_foreign_hosts(routes: &mut Vec<Route>, owners: &mut BTreeMap<String, String>) -> Vec<String> {
    let mut claims = Vec::new();
    for Route { router, service, name, .. } in &*routes {
        for host in router.rule.hosts().into_iter().filter(|host| *host != "*") {
            claims.push((host, owners.get(host) != Some(&name.namespace), service.create_index, &name.namespace));
        }
    }
    claims.sort_unstable();
    claims.dedup_by_key(|(host, ..)| *host);
    *owners = claims.into_iter().map(|(host, .., namespace)| (host.to_owned(), namespace.clone())).collect();
    let mut warnings = Vec::new();
    routes.retain(|Route { router, name, .. }| {
        let is_foreign = |host: &&str| owners.get(*host).is_some_and(|owner| *owner != name.namespace);
        let foreign = router.rule.hosts().into_iter().find(is_foreign);
        warnings.extend(foreign.map(|host| {
            let service = &name.service;
            format!("service {service:?}: a route is not served, because another namespace uses the host {host:?}")
        }));
        foreign.is_none()
    });
    warnings
}
