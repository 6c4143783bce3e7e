//! The URLs of jobs: routes of the ingress, and web ports that no route reaches.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use orch_api::service::ServiceRoute;
use orch_ingress_tags::{
    Claim, Middlewares, Operator, PublishedEntryPoint, Router, RouterKind, ask_for_ingress, middlewares_in,
};
use orch_model::allocation::ClientStatus;
use orch_model::job::TaskGroup;
use orch_model::load::fixed_services;
use orch_model::mesh::StandaloneService;
use orch_model::node::NodeStatus;
use orch_model::service::{DEFAULT_RULE_ATTRIBUTE, ENTRY_POINTS_ATTRIBUTE, MIDDLEWARES_ATTRIBUTE, RoutedHost};
use orch_model::{Allocation, Job, Namespace, StateIndex};
use orch_state::State;

/// Allocations of a group whose port gets a URL, and proxies with different settings that are looked at.
const MAX_EXAMPLES: usize = 3;

/// Routes of one job that are listed, and older jobs with the same rule that are looked at for each.
const MAX_ROUTES: usize = 1000;
const MAX_RIVALS: usize = 20;

/// Labels of ports that speak HTTP by convention.
const WEB_PORTS: [&str; 5] = ["http", "https", "web", "www", "ui"];

/// The status of a route that no ingress takes requests for.
pub(crate) const UNSERVED: &str = "unserved";

const NO_INGRESS: &str = "no node runs the ingress: add an `ingress` block to the configuration of a client";

/// The settings of a node's ingress.
#[derive(Debug)]
struct Proxy<'s> {
    entry_points: Vec<PublishedEntryPoint>,
    default_rule: Option<&'s str>,
    /// The names of the operator's middlewares, with commas in between.
    middlewares: &'s str,
}

/// Why a route may not get its requests.
enum Obstacle {
    Unserved(String),
    /// The host has no holder yet, so each proxy leaves it to the namespace that it has served first.
    Contested(String),
}

/// The job or standalone service that declares routes.
struct RouteOwner {
    namespace: Namespace,
    create_index: StateIndex,
    modify_index: StateIndex,
    /// The fields that its routes share.
    common: ServiceRoute,
    /// The status of a route without a ready instance.
    idle_status: &'static str,
}

/// By whether a canary has it, name and tags, with whether an instance is ready.
type TaggedServices = BTreeMap<(bool, String, Vec<String>), bool>;

/// Finds the URLs of the jobs in a state.
#[derive(Debug)]
pub struct Addresses<'s> {
    state: &'s State,
    /// One node for each distinct configuration.
    proxies: Vec<Proxy<'s>>,
    /// The settings of each proxy for a namespace, with or without the middlewares that its services share.
    operators: BTreeMap<(Namespace, bool), Vec<Operator>>,
}

impl<'s> Addresses<'s> {
    pub fn new(state: &'s State) -> Self {
        let mut nodes: Vec<_> = state.nodes().collect();
        // A route whose only proxy is away for a moment keeps its URL.
        nodes.sort_by_key(|node| (node.status != NodeStatus::Ready, &node.described.name));
        let mut proxies: Vec<Proxy<'s>> = Vec::new();
        for attributes in nodes.into_iter().map(|node| &node.described.attributes) {
            let Some(listed) = attributes.get(ENTRY_POINTS_ATTRIBUTE) else { continue };
            let mut entry_points: Vec<_> = PublishedEntryPoint::parse_list(listed).collect();
            let own_address = attributes.get("unique.network.ip-address").and_then(|address| address.parse().ok());
            for entry_point in entry_points.iter_mut().filter(|entry_point| entry_point.address.ip().is_unspecified()) {
                entry_point.address.set_ip(own_address.unwrap_or(entry_point.address.ip()));
            }
            let default_rule = attributes.get(DEFAULT_RULE_ATTRIBUTE).map(String::as_str);
            let middlewares = attributes.get(MIDDLEWARES_ATTRIBUTE).map_or("", String::as_str);
            let proxy = Proxy { entry_points, default_rule, middlewares };
            if proxies.len() < MAX_EXAMPLES && !proxies.iter().any(|known| known.is_like(&proxy)) {
                proxies.push(proxy);
            }
        }
        Self { state, proxies, operators: BTreeMap::new() }
    }

    pub(crate) const fn has_ingress(&self) -> bool {
        !self.proxies.is_empty()
    }

    /// The routes that the services of a job declare.
    pub fn routes(&mut self, job: &Job) -> Vec<ServiceRoute> {
        let groups = job.task_groups.iter().filter(|_| !job.stop && !job.is_template());
        let with_routes =
            groups.filter(|group| group.all_services().any(|(_, service)| ask_for_ingress(&service.tags)));
        with_routes.flat_map(|group| self.routes_of_group(job, group)).take(MAX_ROUTES).collect()
    }

    pub fn standalone_routes(&mut self, service: &StandaloneService) -> Vec<ServiceRoute> {
        let owner = RouteOwner {
            namespace: service.namespace.as_str().into(),
            create_index: StateIndex(service.create_index),
            modify_index: StateIndex(service.modify_index),
            common: ServiceRoute { namespace: service.namespace.clone(), ..ServiceRoute::default() },
            idle_status: "down",
        };
        let instances = self.state.standalone_instances(&owner.namespace, &service.name);
        let is_ready = instances.iter().any(|instance| instance.status.is_ready());
        self.routes_of_services(&owner, &[((false, service.name.clone(), service.tags.clone()), is_ready)].into())
    }

    /// The routes of a job, followed by the web ports of the groups that no route reaches.
    pub fn routes_and_ports(&mut self, job: &Job) -> Vec<ServiceRoute> {
        let mut routes = self.routes(job);
        let reached: BTreeSet<_> =
            routes.iter().filter(|route| !route.urls.is_empty()).map(|route| route.group.clone()).collect();
        let others = job.task_groups.iter().filter(|group| !reached.contains(&group.name));
        routes.extend(others.flat_map(|group| self.web_ports(job, group)));
        routes
    }

    fn live_allocs(&self, job: &Job, group: &TaskGroup) -> Vec<&'s Allocation> {
        let key = job.key();
        let allocs = self.state.allocs_of_job(&key).map(|alloc| &**alloc);
        let mut live: Vec<_> =
            allocs.filter(|alloc| !alloc.is_terminal() && alloc.group_name() == group.name).collect();
        live.sort_by_key(|alloc| (alloc.index, alloc.create_index));
        live
    }

    fn routes_of_group(&mut self, job: &Job, group: &TaskGroup) -> Vec<ServiceRoute> {
        let mut services = TaggedServices::new();
        for alloc in self.live_allocs(job, group) {
            for instance in alloc.service_instances().filter(|instance| !instance.awaits_variables()) {
                *services.entry((alloc.canary, instance.name(), instance.tags())).or_default() |=
                    instance.status().is_ready();
            }
        }
        if services.is_empty() {
            services.extend(fixed_services(job, group).into_iter().map(|(name, tags)| ((false, name, tags), false)));
        }
        let owner = RouteOwner {
            namespace: job.namespace.clone(),
            create_index: job.create_index,
            modify_index: job.job_modify_index,
            common: route_of(job, group),
            idle_status: if group.count == 0 && group.may_sleep() { "asleep" } else { "down" },
        };
        self.routes_of_services(&owner, &services)
    }

    fn routes_of_services(&mut self, owner: &RouteOwner, services: &TaggedServices) -> Vec<ServiceRoute> {
        let mut routes: Vec<ServiceRoute> = Vec::new();
        let mut established = BTreeSet::new();
        for ((is_canary, service, tags), is_ready) in services.iter().filter(|((.., tags), _)| ask_for_ingress(tags)) {
            if routes.len() >= MAX_ROUTES {
                break;
            }
            let of_proxies = self.routers_of_proxies(&owner.namespace, service, tags);
            for router in orch_ingress_tags::declared(service, tags) {
                // A canary takes part in a route of the old version, whatever its own rule for it is.
                if !is_canary {
                    established.insert(key_of(&router));
                } else if established.contains(&key_of(&router)) {
                    continue;
                }
                let (urls, obstacle) = match self.served(&of_proxies, &router) {
                    Ok((served, entry_point)) => {
                        (served.urls(entry_point), self.rival(owner, service, &router, served))
                    }
                    Err(reason) => (Vec::new(), Some(Obstacle::Unserved(reason))),
                };
                let status = if *is_ready { "ready" } else { owner.idle_status };
                let (urls, status, note) = match obstacle {
                    Some(Obstacle::Unserved(reason)) => (Vec::new(), UNSERVED, reason),
                    Some(Obstacle::Contested(reason)) => (urls, "contested", reason),
                    None if urls.is_empty() => {
                        (urls, status, "its rule needs more than a host name and a path".to_owned())
                    }
                    None => (urls, status, String::new()),
                };
                routes.push(ServiceRoute {
                    service: service.clone(),
                    name: router.name,
                    rule: router.rule_text,
                    urls,
                    status: status.to_owned(),
                    note,
                    ..owner.common.clone()
                });
            }
        }
        // During a rollout, two versions declare the same route. HTTPS comes first, because HTTP often only redirects.
        let is_plain = |route: &ServiceRoute| !route.urls.iter().any(|url| url.starts_with("https:"));
        routes.sort_by_cached_key(|route| (is_plain(route), identity(route), route.status != "ready"));
        routes.dedup_by(|later, earlier| identity(later) == identity(earlier));
        routes
    }

    /// The routes of a service as each proxy reads them, by name.
    fn routers_of_proxies(&mut self, namespace: &Namespace, service: &str, tags: &[String]) -> Vec<Routers> {
        let Self { state, proxies, operators } = self;
        let names_middlewares = tags.iter().any(|tag| tag.to_ascii_lowercase().contains("middlewares"));
        let operators = operators.entry((namespace.clone(), names_middlewares)).or_insert_with(|| {
            let shared = if names_middlewares { shared_middlewares(state, namespace) } else { Middlewares::new() };
            proxies.iter().map(|proxy| proxy.operator(shared.clone())).collect()
        });
        let read = |operator| {
            let routers = orch_ingress_tags::read(service, tags, operator).routers.into_iter();
            routers.map(|router| (key_of(&router), router)).collect()
        };
        operators.iter().map(read).collect()
    }

    /// The route and entry point of the first proxy that serves it, or why none does.
    fn served<'a>(
        &'a self,
        of_proxies: &'a [Routers],
        declared: &Router,
    ) -> Result<(&'a Router, &'a PublishedEntryPoint), String> {
        let mut reason = NO_INGRESS.to_owned();
        for (proxy, routers) in self.proxies.iter().zip(of_proxies) {
            let Some(router) = routers.get(&key_of(declared)) else {
                "it has no rule, and the ingress has no `default_rule`".clone_into(&mut reason);
                continue;
            };
            let with_tls = if router.is_tls { " with TLS" } else { "" };
            reason = match (router.best_entry_point(&proxy.entry_points), &router.unsupported) {
                (Some(entry_point), None) => return Ok((router, entry_point)),
                (Some(_), Some(unsupported)) => unsupported.clone(),
                (None, _) => format!("the ingress has no entry point{with_tls} for it"),
            };
        }
        Err(reason)
    }

    /// Another job that takes the requests of a route.
    fn rival(&self, owner: &RouteOwner, service: &str, declared: &Router, router: &Router) -> Option<Obstacle> {
        let routes = self.state.routes();
        let claim = Claim::of(router.clone());
        let by_default_rule =
            declared.rule_text.is_empty().then(|| RoutedHost::OfService(service.to_ascii_lowercase()));
        for host in &claim.hosts {
            let keys = [RoutedHost::Literal(host.clone())].into_iter().chain(by_default_rule.clone());
            if let Some(held) = keys.filter_map(|key| self.state.held_host(&key)).min_by_key(|held| held.since) {
                if held.namespace != owner.namespace {
                    return Some(Obstacle::Unserved(format!("another namespace holds the host {host:?}")));
                }
                continue;
            }
            let foreign = routes.claimants_of_host(host).filter(|claimant| claimant.job.namespace != owner.namespace);
            let Some(rival) = foreign.min().and_then(|claimant| self.state.job(&claimant.job)) else { continue };
            // A job that has not changed since before the other existed was certainly the first to use the host.
            if rival.job_modify_index < owner.create_index {
                return Some(Obstacle::Unserved(format!("an older job of another namespace uses the host {host:?}")));
            } else if owner.modify_index > rival.create_index {
                let reason = format!("another namespace uses the host {host:?} too, and may get its requests");
                return Some(Obstacle::Contested(reason));
            }
        }
        let older = routes.collisions(&claim).take_while(|(claimant, _)| claimant.create_index < owner.create_index);
        // Jobs of one namespace can provide one service together.
        let mut rivals = older
            .take(MAX_RIVALS)
            .filter(|(claimant, other)| claimant.job.namespace != owner.namespace || other.service != service);
        let holds_host =
            claim.hosts.iter().any(|host| self.state.held_host(&RoutedHost::Literal(host.clone())).is_some());
        rivals
            .find(|(claimant, _)| !holds_host || claimant.job.namespace == owner.namespace)
            .map(|_| Obstacle::Unserved("an older job has the same rule".to_owned()))
    }

    fn web_ports(&self, job: &Job, group: &TaskGroup) -> Vec<ServiceRoute> {
        let mut by_label = BTreeMap::<String, Vec<String>>::new();
        let running =
            self.live_allocs(job, group).into_iter().filter(|alloc| alloc.client_status == ClientStatus::Running);
        for alloc in running.take(MAX_EXAMPLES) {
            let Some(own_group) = alloc.task_group() else { continue };
            let asks = own_group.ask().map(|ask| ask.ports).unwrap_or_default();
            for port in &alloc.ports {
                let Some(ask) = asks.get(usize::from(port.ask)) else { continue };
                let Some(scheme) = scheme_of(own_group, &ask.label) else { continue };
                let node = self.state.node(&alloc.node_id).filter(|_| port.address.is_unspecified());
                let of_node =
                    node.and_then(|node| node.described.attributes.get("unique.network.ip-address")?.parse().ok());
                let address = SocketAddr::new(of_node.unwrap_or(port.address), port.value);
                by_label.entry(ask.label.clone()).or_default().push(format!("{scheme}://{address}/"));
            }
        }
        let route = |(name, urls)| ServiceRoute { name, urls, status: "ready".to_owned(), ..route_of(job, group) };
        by_label.into_iter().map(route).collect()
    }
}

/// By name and protocol.
type Routers = BTreeMap<(String, u8), Router>;

fn key_of(router: &Router) -> (String, u8) {
    let protocol = match router.kind {
        RouterKind::Http => 0,
        RouterKind::Tcp { .. } => 1,
        RouterKind::Udp => 2,
    };
    (router.name.clone(), protocol)
}

fn shared_middlewares(state: &State, namespace: &Namespace) -> Middlewares {
    let jobs = state.jobs().filter(|row| row.job.namespace == *namespace && !row.job.stop);
    let services = jobs.flat_map(|row| &row.job.task_groups).flat_map(TaskGroup::all_services);
    let standalone = state.standalone_services_in(namespace.as_str()).map(|service| &service.tags);
    services.map(|(_, service)| &service.tags).chain(standalone).flat_map(|tags| middlewares_in(tags)).collect()
}

impl Proxy<'_> {
    fn operator(&self, shared: Middlewares) -> Operator {
        // Only the names of the operator's middlewares leave their node, which has checked their settings.
        let stand_in = |name: &str| (name.to_owned(), vec!["compress=true".to_owned()]);
        let middlewares = self.middlewares.split(',').map(stand_in).collect();
        Operator { default_rule: self.default_rule.map(str::to_owned), middlewares, shared }
    }

    /// Whether both serve the same URLs, apart from their addresses.
    fn is_like(&self, other: &Self) -> bool {
        let settings = |proxy: &Self| -> Vec<_> {
            let entry_points = proxy.entry_points.iter();
            entry_points.map(|point| (point.name.clone(), point.address.port(), point.is_tls, point.is_udp)).collect()
        };
        (self.default_rule, self.middlewares) == (other.default_rule, other.middlewares)
            && settings(self) == settings(other)
    }
}

fn route_of(job: &Job, group: &TaskGroup) -> ServiceRoute {
    ServiceRoute {
        namespace: job.namespace.to_string(),
        job_id: job.id.to_string(),
        group: group.name.clone(),
        ..ServiceRoute::default()
    }
}

fn identity(route: &ServiceRoute) -> (String, String, String, Vec<String>) {
    (route.service.clone(), route.name.clone(), route.rule.clone(), route.urls.clone())
}

/// `None` unless the port's label, a check or a route shows that it speaks HTTP.
fn scheme_of(group: &TaskGroup, label: &str) -> Option<&'static str> {
    let services = || group.all_services().map(|(_, service)| service).filter(|service| service.port_label == label);
    let mut checks = services().flat_map(|service| &service.checks);
    let check = checks.find(|check| check.r#type == "http" && ["", label].contains(&check.port_label.as_str()));
    let has_route = || services().any(|service| service.tags.iter().any(|tag| tag.starts_with("traefik.http.")));
    let is_encrypted = label == "https" || check.is_some_and(|check| check.protocol == "https");
    (check.is_some() || WEB_PORTS.contains(&label) || has_route()).then_some(if is_encrypted {
        "https"
    } else {
        "http"
    })
}
