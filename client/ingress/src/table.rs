//! The routing table, which finds the service for a request.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_ingress_tags::{Router, RouterKind, Subject, Target};
use orch_model::timeline::GroupId;
use orch_proxy::FastMap;
use orch_proxy::dispatch::Candidates;
use tokio::sync::watch;

/// The holders that the servers have recorded, by host name.
pub(crate) type Holders = BTreeMap<String, orch_model::service::HeldHost>;

/// An immutable set of routes, indexed by host.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The first that matches gets the request.
    routes: Vec<Route>,
    by_host: FastMap<String, OwnedHost>,
    /// Whether `by_host` has a name such as `*.example.com`. Looking for one costs a request an allocation.
    has_wildcards: bool,
    /// Positions of routes that need no particular host.
    any_host: Vec<usize>,
    /// `any_host` by namespace.
    any_host_by_namespace: FastMap<String, Vec<usize>>,
}

/// A host name that a rule spells out.
#[derive(Debug, Default)]
struct OwnedHost {
    /// Only routes of this namespace get its requests.
    namespace: String,
    /// Positions of routes that need this host.
    routes: Vec<usize>,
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

/// Identifies a route in logs, metrics and limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct RouteName {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) route: String,
    /// Keeps the rate limits of jobs apart whose services and routers have the same names.
    pub(crate) rule: String,
    /// The group that defines the route. Its chart gets the requests that no instance has answered.
    pub(crate) group: GroupId,
    /// Whether that group may be in the mesh, so that the names in its tags are too. Without instances, only the relay knows.
    pub(crate) may_be_in_mesh: bool,
}

/// A service with the instances that should get requests.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) target: Target,
    pub(crate) candidates: Candidates,
    pub(crate) create_index: u64,
    /// Whether its route only gets requests that no other takes, because only other groups of the service work. The
    /// catalogue does not say whether its own group is being replaced or was stopped.
    pub(crate) is_last_resort: bool,
}

impl AsRef<Candidates> for Route {
    fn as_ref(&self) -> &Candidates {
        &self.service.candidates
    }
}

/// Follows the tables for one request.
pub(crate) struct TableWatch<'a> {
    tables: &'a watch::Receiver<Arc<Table>>,
    seen: Option<Arc<Table>>,
}

impl<'a> TableWatch<'a> {
    pub(crate) const fn new(tables: &'a watch::Receiver<Arc<Table>>) -> Self {
        Self { tables, seen: None }
    }

    pub(crate) fn current(&mut self) -> &Table {
        self.seen.insert(Arc::clone(&self.tables.borrow()))
    }

    /// Waits for a newer table than the last [`Self::current`].
    pub(crate) async fn changed(&self) {
        // Only now does the request get a receiver of its own: all threads would contend for the count of receivers.
        let mut tables = self.tables.clone();
        drop(tables.wait_for(|table| self.seen.as_ref().is_none_or(|seen| !Arc::ptr_eq(table, seen))).await);
    }
}

impl Table {
    /// No two namespaces may spell out the same host: see [`crate::hosts::HostOwners`].
    pub(crate) fn new(mut routes: Vec<Route>) -> Self {
        // Routes with TLS first: one without must not get encrypted requests past their middlewares. Of equal rules, the
        // older service keeps its own.
        routes.sort_by_key(|Route { router, service, .. }| {
            (service.is_last_resort, !router.is_tls, Reverse(router.priority), service.create_index)
        });
        let mut table = Self::default();
        for (position, Route { router, name, .. }) in routes.iter().enumerate() {
            for host in router.rule.hosts().into_iter().filter(|host| *host != "*") {
                table.by_host.entry(host.to_owned()).or_default().namespace.clone_from(&name.namespace);
            }
            match router.rule.required_hosts() {
                Some(mut hosts) => {
                    hosts.sort_unstable();
                    hosts.dedup();
                    hosts
                        .into_iter()
                        .for_each(|host| table.by_host.entry(host.to_owned()).or_default().routes.push(position));
                }
                None => {
                    table.any_host.push(position);
                    table.any_host_by_namespace.entry(name.namespace.clone()).or_default().push(position);
                }
            }
        }
        Self { routes, has_wildcards: table.by_host.keys().any(|host| host.starts_with('*')), ..table }
    }

    /// Keeps the wildcards and patterns of other namespaces from the held hosts that have no route now.
    pub(crate) fn with_holders(mut self, holders: &Holders) -> Self {
        for (host, held) in holders {
            self.has_wildcards |= host.starts_with('*');
            if !self.by_host.contains_key(host) {
                self.by_host
                    .insert(host.clone(), OwnedHost { namespace: held.namespace.to_string(), routes: Vec::new() });
            }
        }
        self
    }

    /// The namespace whose rules spell out `host`, or a wildcard for it.
    pub(crate) fn owner(&self, host: &str) -> Option<&str> {
        self.owned(host).map(|owned| owned.namespace.as_str())
    }

    fn owned(&self, host: &str) -> Option<&OwnedHost> {
        let wildcard = || self.by_host.get(&format!("*.{}", host.split_once('.')?.1));
        if self.has_wildcards { self.by_host.get(host).or_else(wildcard) } else { self.by_host.get(host) }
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
        let is_stream = |route: &&Route| matches!(route.router.kind, RouterKind::Tcp { .. });
        // A route for this very name comes before one for all names, also if it is one for HTTP.
        let by_host = self.by_host.get(subject.host).into_iter().flat_map(|host| &host.routes);
        let is_site = by_host
            .filter_map(|position| self.routes.get(*position))
            .any(|route| route.router.kind == RouterKind::Http && route.entry_points.contains(entry_point));
        let mut streams = self.matching(entry_point, is_tls, subject).filter(is_stream);
        streams.find(|route| !is_site || route.router.rule.hosts() != ["*"])
    }

    /// The route for datagrams.
    pub(crate) fn find_datagrams(&self, entry_point: usize) -> Option<&Route> {
        let is_served = |route: &&Route| route.entry_points.contains(entry_point);
        self.routes.iter().filter(is_served).find(|route| route.router.kind == RouterKind::Udp)
    }

    /// Whether connections to this entry point may have to be passed on as they are.
    pub(crate) fn has_streams(&self, entry_point: usize) -> bool {
        let is_stream = |route: &Route| matches!(route.router.kind, RouterKind::Tcp { .. });
        self.routes.iter().any(|route| is_stream(route) && route.entry_points.contains(entry_point))
    }

    /// The routes that match, in their order. Encrypted connections can use every route, plain ones only the routes
    /// without TLS.
    fn matching<'t, 's>(
        &'t self,
        entry_point: usize,
        is_tls: bool,
        subject: &'s Subject<'s>,
    ) -> impl Iterator<Item = &'t Route> + use<'t, 's> {
        let (by_host, any_host) = match self.owned(subject.host) {
            Some(host) => {
                (&host.routes[..], self.any_host_by_namespace.get(&host.namespace).map_or(&[][..], Vec::as_slice))
            }
            None => (&[][..], &self.any_host[..]),
        };
        let mut by_host = by_host.iter().copied().peekable();
        let mut any_host = any_host.iter().copied().peekable();
        let in_order = std::iter::from_fn(move || match (by_host.peek(), any_host.peek()) {
            (Some(first), Some(second)) if first < second => by_host.next(),
            (Some(_), None) => by_host.next(),
            (_, _) => any_host.next(),
        });
        in_order.filter_map(|position| self.routes.get(position)).filter(move |route| {
            (is_tls || !route.router.is_tls)
                && route.entry_points.contains(entry_point)
                && route.router.rule.matches(subject)
        })
    }
}

/// Without TLS, a connection names no host, so a TCP route takes all of them. It must not take an entry point on which
/// another namespace serves a host. Except on `web`, that takes an older job: a new site must not end an old database's route.
///
/// `plain` are the entry points without TLS. On `web`, routes serve hosts without naming it, and visitors of a held host
/// without routes arrive.
pub(crate) fn remove_foreign_streams(
    routes: &mut [Route],
    holders: &Holders,
    plain: EntryPoints,
    web: EntryPoints,
) -> Vec<String> {
    let is_stream = |route: &Route| matches!(route.router.kind, RouterKind::Tcp { .. }) && !route.router.is_tls;
    let mut warnings = Vec::new();
    let streams: Vec<_> = (0..routes.len()).filter(|position| is_stream(&routes[*position])).collect();
    if streams.is_empty() {
        return warnings;
    }
    let served: BTreeSet<_> = routes.iter().flat_map(|route| route.router.rule.hosts()).collect();
    let without_routes: Vec<_> =
        holders.iter().filter(|(host, _)| !served.contains(host.as_str())).map(|(_, held)| held).collect();
    for position in streams {
        let stream = &routes[position];
        let sites = routes.iter().filter(|route| {
            let is_foreign = route.name.namespace != stream.name.namespace;
            is_foreign && route.router.kind == RouterKind::Http && !route.router.rule.hosts().is_empty()
        });
        let named = sites.map(|route| {
            let is_older = route.service.create_index < stream.service.create_index;
            let is_protected = is_older && route.entry_points != EntryPoints::ALL;
            if is_protected { route.entry_points } else { EntryPoints(route.entry_points.0 & web.0) }
        });
        let has_waiting_host = without_routes.iter().any(|held| held.namespace.as_str() != stream.name.namespace);
        let named = named.chain(has_waiting_host.then_some(web));
        let taken = named.fold(0, |bits, named| bits | named.0) & plain.0 & stream.entry_points.0;
        if taken != 0 && stream.router.rule.required_hosts().is_none() {
            let service = &stream.name.service;
            warnings.push(format!(
                "service {service:?}: a TCP route is not served on an entry point on which another namespace serves hosts"
            ));
            routes[position].entry_points.0 &= !taken;
        }
    }
    warnings
}
