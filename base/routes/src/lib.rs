//! Routes to services, as the tags of `service` blocks declare them in the forms of Traefik and fabio.
//!
//! [`read`] is for the proxy that serves them. [`check`] finds mistakes when a job is submitted.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod fabio;
mod middleware;
mod rule;
mod traefik;

use std::collections::BTreeMap;

pub use ipnet::IpNet;

pub use self::middleware::{Action, Cors, RateLimit};
pub use self::rule::{Matcher, Rule, Subject};
use self::traefik::Settings;

/// The routes of a service.
#[derive(Debug, Clone, Default)]
pub struct Declared {
    pub routers: Vec<Router>,
    /// Tags without effect, one sentence each.
    pub warnings: Vec<String>,
}

/// A route to a service.
#[derive(Debug, Clone)]
pub struct Router {
    /// As in its tags; the service's name for routes without one.
    pub name: String,
    /// Names of entry points; all if it is empty.
    pub entry_points: Vec<String>,
    pub rule: Rule,
    /// The rule as it is written.
    pub rule_text: String,
    /// Higher ones are asked first.
    pub priority: usize,
    pub is_tls: bool,
    /// Names that its certificate must have, apart from those in the rule.
    pub tls_domains: Vec<String>,
    pub kind: RouterKind,
    pub actions: Vec<Action>,
    /// A step that is not supported. The route must not be served without it.
    pub unsupported: Option<String>,
    pub target: Target,
}

impl Router {
    /// Whether both claim the same requests, so that only one gets them.
    pub fn collides_with(&self, other: &Self) -> bool {
        let (own, others) = (&self.entry_points, &other.entry_points);
        let share_entry_point = own.is_empty() || others.is_empty() || own.iter().any(|name| others.contains(name));
        !self.rule_text.is_empty()
            && self.rule_text == other.rule_text
            && self.priority == other.priority
            && share_entry_point
    }

    /// A route without settings.
    pub(crate) fn plain(name: &str, rule: Rule, priority: usize) -> Self {
        Self {
            name: name.to_owned(),
            entry_points: Vec::new(),
            rule,
            rule_text: String::new(),
            priority,
            is_tls: false,
            tls_domains: Vec::new(),
            kind: RouterKind::Http,
            actions: Vec::new(),
            unsupported: None,
            target: Target::default(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouterKind {
    Http,
    /// Bytes are passed on, encrypted ones as they are if `passthrough` is set.
    Tcp {
        passthrough: bool,
    },
    Udp,
}

/// How the instances of a service are reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub scheme: Scheme,
    /// A port that replaces the service's.
    pub port: Option<u16>,
    /// The cookie that keeps a client at its instance.
    pub sticky: Option<StickyCookie>,
    /// Whether instances get their own address in the `Host` header instead of the client's.
    pub replaces_host: bool,
    /// Version of the PROXY protocol that instances expect before the bytes of a client.
    pub proxy_protocol: Option<u8>,
}

/// A cookie that names an instance.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StickyCookie {
    pub name: String,
    /// Such as `; Secure`.
    pub attributes: String,
}

impl Default for StickyCookie {
    fn default() -> Self {
        Self { name: "orch_instance".to_owned(), attributes: String::new() }
    }
}

/// The protocol between proxy and instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    #[default]
    Http,
    /// HTTP/2 without encryption.
    H2c,
    /// Encrypted. The certificate is not verified: instances are known by their addresses, not by names.
    Https,
}

/// Settings for all services, which the operator of a proxy makes.
#[derive(Debug, Clone, Default)]
pub struct Operator {
    /// The rule of services without one. `{{ .Name }}` stands for the service's name.
    pub default_rule: Option<String>,
    /// Middlewares by name. Their settings have the form of tags, without `traefik.http.middlewares.NAME.`.
    pub middlewares: BTreeMap<String, Vec<String>>,
}

impl Operator {
    /// Checks the default rule and the middlewares.
    ///
    /// # Errors
    /// The reason why one cannot be used.
    pub fn check(&self) -> Result<(), String> {
        if let Some(rule) = &self.default_rule {
            traefik::default_rule(rule, "name").map_err(|error| format!("default_rule is not valid: {error}"))?;
        }
        for (name, settings) in &self.middlewares {
            let settings = Settings::of_middleware(name, settings);
            middleware::read(&settings, "http", name, None).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// Whether the tags ask for ingress.
pub fn ask_for_ingress<'a>(tags: impl IntoIterator<Item = &'a String>) -> bool {
    let mut asks = false;
    for tag in tags {
        let tag = tag.trim();
        // Most tags have nothing to do with routes.
        if !tag.starts_with(['t', 'T', 'u', 'U']) {
            continue;
        }
        let lower = tag.to_ascii_lowercase();
        let (key, value) = lower.split_once('=').unwrap_or((&lower, ""));
        match (key.trim(), value.trim()) {
            ("traefik.enable", "true") => asks = true,
            ("traefik.enable", _) => return false,
            ("traefik.frontend.rule", _) => asks = true,
            (key, _) => asks |= key.starts_with("urlprefix-") || key.contains(".routers.") && key.ends_with(".rule"),
        }
    }
    asks
}

/// Reads the routes of a service for a proxy with these settings.
pub fn read(service: &str, tags: &[String], operator: &Operator) -> Declared {
    traefik::read(service, tags, Some(operator))
}

/// The routes of a service, as far as they do not depend on the settings of a proxy.
pub fn declared(service: &str, tags: &[String]) -> Vec<Router> {
    if ask_for_ingress(tags) { traefik::read(service, tags, None).routers } else { Vec::new() }
}

/// Mistakes in the tags of a service, as far as they do not depend on the settings of a proxy.
pub fn check(service: &str, tags: &[String]) -> Vec<String> {
    let Declared { routers, mut warnings } = traefik::read(service, tags, None);
    for Router { name, unsupported, .. } in routers {
        warnings.extend(unsupported.map(|step| format!("the route {name:?} answers 503: {step}")));
    }
    warnings
}
