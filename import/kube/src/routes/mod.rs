//! Ingresses and HTTPRoutes → the tags of the services that they lead to.

mod http_route;
mod ingress;

use std::collections::{BTreeMap, BTreeSet};

use orch_import::{Secrets, literal};

use crate::field::{Field, Site};
use crate::object::{Kind, ObjectId, is_subdomain};
use crate::service::{Backends, PortName};
use crate::surroundings::Surroundings;
use crate::workload::Workloads;

/// The variables of the namespace `default` that hold the certificates of `namespace` begin with this.
pub fn certificate_prefix(namespace: &str) -> String {
    format!("ingress/namespaces/{namespace}/kube/")
}

/// How a route matches paths.
#[derive(Debug, Clone, Copy)]
enum PathMatch<'a> {
    Exact(&'a str),
    /// Whole elements of the path.
    Prefix(&'a str),
    Pattern(&'a str),
}

/// Which connections a route takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encryption {
    Any,
    Only,
    Never,
}

#[derive(Clone)]
struct Route<'a> {
    site: Site<'a>,
    /// Empty for all.
    host: &'a str,
    path: PathMatch<'a>,
    /// Further matchers of the rule.
    conditions: Vec<String>,
    /// The position of its rule in an HTTPRoute, where the first of equals wins.
    position: usize,
    /// The Service and its port; `None` for a route that only redirects.
    backend: Option<(&'a str, PortName)>,
    scheme: Option<&'static str>,
    /// Each has its options, such as `headers.customrequestheaders.A=b`.
    middlewares: Vec<Vec<String>>,
    encryption: Encryption,
}

impl<'a> Route<'a> {
    fn new(site: Site<'a>, host: &'a str, path: PathMatch<'a>) -> Self {
        let encryption = Encryption::Any;
        Self {
            site,
            host,
            path,
            conditions: Vec::new(),
            position: 0,
            backend: None,
            scheme: None,
            middlewares: Vec::new(),
            encryption,
        }
    }

    fn rule(&self) -> String {
        let host = match self.host.strip_prefix('*') {
            // In the Gateway API, it stands for any number of labels.
            Some(domain) if self.site.object.id.kind == Kind::HTTPRoute => {
                format!("(Host(`{}`) || HostRegexp(`^.+{}$`))", self.host, domain.replace('.', "\\."))
            }
            _ => format!("Host(`{}`)", self.host),
        };
        let mut parts = Vec::from_iter((!self.host.is_empty()).then_some(host));
        parts.push(match self.path {
            PathMatch::Exact(path) => format!("Path(`{path}`)"),
            PathMatch::Pattern(pattern) => format!("PathRegexp(`^(?:{pattern})$`)"),
            PathMatch::Prefix(path) => match path.trim_end_matches('/') {
                "" => "PathPrefix(`/`)".to_owned(),
                path => format!("(Path(`{path}`) || PathPrefix(`{path}/`))"),
            },
        });
        parts.extend(self.conditions.iter().cloned());
        parts.join(" && ")
    }

    /// The more exact host wins; then an exact or longer path; a method; more headers; more parameters; the earlier rule.
    fn priority(&self) -> usize {
        let host =
            if self.host.is_empty() || self.host.starts_with('*') { self.host.matches('.').count().min(8) } else { 9 };
        let path = match self.path {
            PathMatch::Exact(_) => MAX_TEXT_BYTES + 2,
            PathMatch::Prefix(path) | PathMatch::Pattern(path) => {
                path.trim_end_matches('/').len() + usize::from(!path.is_empty())
            }
        };
        let count =
            |matcher: &str| self.conditions.iter().filter(|condition| condition.starts_with(matcher)).count().min(16);
        let digits = [
            (path, 5000),
            (count("Method"), 2),
            (count("Header"), 17),
            (count("Query"), 17),
            (15 - self.position.min(15), 16),
        ];
        1 + digits.into_iter().fold(host, |priority, (digit, base)| priority * base + digit)
    }

    fn bytes(&self) -> usize {
        1024 + 2 * self.rule().len() + self.middlewares.iter().flatten().map(|option| 128 + option.len()).sum::<usize>()
    }
}

/// Of a path, a pattern or a value in a rule.
const MAX_TEXT_BYTES: usize = 4096;

/// A text that can stand between the backticks of a rule.
fn rule_text<'a>(field: &Field<'a>) -> &'a str {
    let is_safe = |text: &str| {
        text.len() <= MAX_TEXT_BYTES && !text.contains(|letter: char| letter == '`' || letter.is_control())
    };
    field.checked(is_safe, "up to 4,096 bytes without a backtick")
}

fn host<'a>(field: &Field<'a>) -> &'a str {
    field.checked(
        |name| name.is_empty() || is_subdomain(name.strip_prefix("*.").unwrap_or(name)),
        "a host name in lower case",
    )
}

/// Whether `pattern`, which may be a wildcard or empty, stands for all that `host` stands for.
fn covers(pattern: &str, host: &str) -> bool {
    pattern.is_empty() || pattern == host || pattern.strip_prefix('*').is_some_and(|domain| host.ends_with(domain))
}

pub(crate) struct Routes<'a, 's> {
    surroundings: &'s Surroundings<'a>,
    services: &'s BTreeMap<&'a str, Backends>,
    routes: Vec<Route<'a>>,
    /// The listeners of each Gateway.
    listeners: BTreeMap<&'a str, Vec<http_route::Listener<'a>>>,
    certificates: BTreeMap<&'a str, Secrets>,
    /// The hosts that need a certificate from ACME.
    uncertified: BTreeSet<&'a str>,
}

impl<'a, 's> Routes<'a, 's> {
    pub(crate) fn new(surroundings: &'s Surroundings<'a>, services: &'s BTreeMap<&'a str, Backends>) -> Self {
        Self {
            surroundings,
            services,
            routes: Vec::new(),
            listeners: BTreeMap::new(),
            certificates: BTreeMap::new(),
            uncertified: BTreeSet::new(),
        }
    }

    fn add(&mut self, route: Route<'a>) {
        if route.site.report.spend(route.bytes()) {
            self.routes.push(route);
        }
    }

    /// Takes the certificate of a TLS Secret. Without it, the hosts get one by ACME, as they would from cert-manager.
    fn add_certificate(&mut self, secret: &'a str, hosts: &[&'a str], site: &Site<'_>) {
        let id = ObjectId::new(Kind::Secret, secret);
        let data = self.surroundings.configs.get(&id);
        let Some((certificate, key)) = data.and_then(|data| data.get("tls.crt").zip(data.get("tls.key"))) else {
            site.warn("no Secret has its certificate, so the hosts get one by ACME if the servers have `acme`");
            return self.uncertified.extend(hosts);
        };
        let path = certificate_prefix(self.surroundings.namespace) + &secret.replace('.', "~2E");
        self.certificates.entry(secret).or_insert_with(|| {
            let items =
                [("certificate".to_owned(), certificate.text.clone()), ("key".to_owned(), key.text.clone())].into();
            Secrets { path, items, external: Vec::new() }
        });
    }

    /// Tags the services, and returns the certificates.
    pub(crate) fn finish(self, workloads: &mut Workloads<'a>) -> Vec<Secrets> {
        // A route for encrypted connections comes before all others that match, whatever their priority. So those need one too.
        let mut encrypted = self.uncertified.clone();
        encrypted
            .extend(self.routes.iter().filter(|route| route.encryption == Encryption::Only).map(|route| route.host));
        let resolve = |(service, port): &(&'a str, PortName)| {
            let backends = self.services.get(service).filter(|backends| !backends.workloads.is_empty())?;
            Some((*service, backends, backends.port(port)?))
        };
        // A route without a backend needs some service to carry its tags. Left out, its requests would go to a shorter path.
        let carriers: BTreeMap<&str, _> = self
            .routes
            .iter()
            .rev()
            .filter_map(|route| Some((route.host, resolve(route.backend.as_ref()?)?)))
            .collect();
        let mut numbers = BTreeMap::new();
        for route in &self.routes {
            let number = numbers.entry(&route.site.object.id).and_modify(|number| *number += 1).or_insert(1);
            let backend = route.backend.as_ref().and_then(resolve);
            if route.backend.is_some() && backend.is_none() {
                route
                    .site
                    .warn("no Service with this name, this port and pods is applied, so the route leads nowhere yet");
            }
            let carrier = backend.or_else(|| carriers.get(route.host).or_else(|| carriers.values().next()).copied());
            let Some((service, backends, port)) = carrier.filter(|_| route.site.report.spend(16 * encrypted.len()))
            else {
                if route.backend.is_none() {
                    route.site.warn("a route without a backend needs another that leads to a Service");
                }
                continue;
            };
            let is_host_encrypted = encrypted.iter().any(|host| covers(host, route.host) || covers(route.host, host));
            let id = &route.site.object.id;
            let name = format!("{}-{}-{number}", id.kind.name().to_lowercase(), id.name.replace('.', "_"));
            for position in &backends.workloads {
                let workload = &mut workloads.all[*position];
                let Some(target) = port.target.in_pod(workload).filter(|_| route.site.report.spend(route.bytes()))
                else {
                    continue;
                };
                let label = if workload.is_in_mesh() {
                    target.to_string()
                } else {
                    workload.publish(target, target, "", &route.site)
                };
                workload.is_routed |= backend.is_some();
                workload.related.insert(id.clone());
                let blocks = workload.group_mut().services.iter_mut();
                for block in blocks.filter(|block| block.name == service) {
                    if block.port_label.is_empty() {
                        block.port_label.clone_from(&label);
                    }
                    let tags =
                        tags(route, &name, backend.map(|_| target), route.scheme.or(port.scheme), is_host_encrypted);
                    block.tags.extend(tags.iter().map(|tag| literal(&format!("traefik.http.{tag}"))));
                }
            }
        }
        self.certificates.into_values().collect()
    }
}

/// The tags of a route, without `traefik.http.`. Without a port, the ingress answers by itself.
fn tags(
    route: &Route<'_>,
    name: &str,
    port: Option<u16>,
    scheme: Option<&str>,
    is_host_encrypted: bool,
) -> Vec<String> {
    let mut tags = Vec::new();
    let mut router = vec![format!("rule={}", route.rule()), format!("priority={}", route.priority())];
    if let Some(port) = port {
        router.push(format!("service={name}"));
        tags.push(format!("services.{name}.loadbalancer.server.port={port}"));
        tags.extend(scheme.map(|scheme| format!("services.{name}.loadbalancer.server.scheme={scheme}")));
        if scheme == Some("https") {
            // The annotation `backend-protocol` verifies nothing in Kubernetes.
            tags.push(format!("services.{name}.loadbalancer.serverstransport=unverified"));
        }
    } else {
        router.push("service=noop@internal".to_owned());
    }
    let mut middlewares = Vec::new();
    for (index, options) in route.middlewares.iter().enumerate() {
        middlewares.push(format!("{name}-m{index}"));
        tags.extend(options.iter().map(|option| format!("middlewares.{name}-m{index}.{option}")));
    }
    router.extend((!middlewares.is_empty()).then(|| format!("middlewares={}", middlewares.join(","))));
    let routers: &[(&str, Option<&str>)] = match route.encryption {
        Encryption::Any if is_host_encrypted => &[("", None), ("-tls", Some("tls=true"))],
        Encryption::Any => &[("", None)],
        Encryption::Only => &[("", Some("tls=true"))],
        Encryption::Never => &[("", Some("entrypoints=web"))],
    };
    for (suffix, further) in routers {
        let settings = router.iter().map(String::as_str).chain(*further);
        tags.extend(settings.map(|setting| format!("routers.{name}{suffix}.{setting}")));
    }
    tags
}
