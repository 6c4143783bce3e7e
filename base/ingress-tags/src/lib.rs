//! Routes to services, as the tags of `service` blocks declare them in the forms of Traefik and fabio.
//!
//! [`read`] is for the proxy that serves them. [`check`] finds mistakes when a job is submitted.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod claim;
mod fabio;
mod limits;
mod middleware;
mod pattern;
mod rule;
mod settings;
mod traefik;
mod urls;

use std::collections::BTreeMap;

pub use ipnet::IpNet;

pub use self::claim::{Claim, HostPattern, claims};
use self::limits::Budget;
pub use self::middleware::{Action, Cors, ForwardAuth, IpStrategy, RateLimit};
pub use self::pattern::{Pattern, TooLong};
pub use self::rule::{Matcher, Rule, Subject};
use self::settings::{Settings, boolean};
pub use self::urls::{PublishedEntryPoint, canonical_entry_point};

/// The routes of a service.
#[derive(Debug, Clone, Default)]
pub struct Declared {
    pub routers: Vec<Router>,
    /// Tags without effect, one sentence each.
    pub warnings: Vec<String>,
    /// A limit that the tags exceed. The routes beyond it are missing, or not supported.
    pub exceeded: Option<String>,
    /// The states of all patterns together.
    pub pattern_size: usize,
}

/// Mistakes in the tags of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mistakes {
    /// One sentence each.
    pub warnings: Vec<String>,
    /// As in [`Declared`].
    pub exceeded: Option<String>,
    /// As in [`Declared`].
    pub pattern_size: usize,
}

/// A route to a service.
#[derive(Debug, Clone)]
pub struct Router {
    /// As in its tags; the service's name for Traefik's routes without one, the prefix for fabio's.
    pub name: String,
    /// Names of entry points; all if it is empty.
    pub entry_points: Vec<String>,
    pub rule: Rule,
    /// The rule as it is written.
    pub rule_text: String,
    /// Higher ones are asked first.
    pub priority: usize,
    pub is_tls: bool,
    /// The names of each certificate that it asks for, instead of one for the names in the rule.
    pub tls_domains: Vec<Vec<String>>,
    pub kind: RouterKind,
    pub actions: Vec<Action>,
    /// A middleware or setting that is not supported. The route must not be served without it.
    pub unsupported: Option<String>,
    pub target: Target,
}

impl Router {
    /// Whether both are one route, as two instances of one group declare it.
    pub fn is_version_of(&self, other: &Self) -> bool {
        self.kind == other.kind && self.name == other.name || self.has_rule_of(other)
    }

    /// Whether both take the same requests.
    pub fn has_rule_of(&self, other: &Self) -> bool {
        self.kind == other.kind
            && (&self.rule_text, self.is_tls, &self.entry_points)
                == (&other.rule_text, other.is_tls, &other.entry_points)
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
    /// The name of the operator's TLS settings for these instances, in lower case.
    pub transport: Option<String>,
    /// Whether any certificate of an instance is accepted.
    pub skips_verification: bool,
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
    pub path: String,
    pub is_http_only: bool,
    /// Such as `; Secure`.
    pub attributes: String,
}

impl StickyCookie {
    /// Named after the service, because several services of one host share its cookies.
    pub(crate) fn of(service: &str) -> Self {
        let service = service.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-', "_");
        Self { name: format!("orch_{service}"), path: "/".to_owned(), is_http_only: true, attributes: String::new() }
    }

    /// The value of `Set-Cookie` that names an instance.
    pub fn header(&self, instance: &str) -> String {
        let Self { name, path, is_http_only, attributes } = self;
        format!("{name}={instance}; Path={path}{}{attributes}", if *is_http_only { "; HttpOnly" } else { "" })
    }
}

/// The protocol between proxy and instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    #[default]
    Http,
    /// HTTP/2 without encryption.
    H2c,
    /// Encrypted. Without a transport, the certificate is not verified: instances are known by addresses, not by names.
    Https,
}

/// Settings for all services, which the operator of a proxy makes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Operator {
    /// The rule of services without one. `{{ .Name }}` stands for the service's name.
    pub default_rule: Option<String>,
    pub middlewares: Middlewares,
    /// Those in the tags of other services. The operator's come first.
    pub shared: Middlewares,
}

/// Middlewares by name. Their settings have the form of tags, without `traefik.http.middlewares.NAME.`.
pub type Middlewares = BTreeMap<String, Vec<String>>;

/// The middlewares that tags define.
pub fn middlewares_in(tags: &[String]) -> Middlewares {
    let mut found = Middlewares::new();
    for (key, value) in Settings::of_tags(tags).below("http.middlewares.") {
        if let Some((name, option)) = key.split_once('.') {
            found.entry(name.to_owned()).or_default().push(format!("{option}={value}"));
        }
    }
    found
}

impl Operator {
    /// Checks the default rule and the middlewares.
    ///
    /// # Errors
    /// The reason why one cannot be used.
    pub fn check(&self) -> Result<(), String> {
        if let Some(rule) = &self.default_rule {
            traefik::default_rule(rule, "name", &Budget::default())
                .map_err(|error| format!("default_rule is not valid: {error}"))?;
        }
        for (name, settings) in &self.middlewares {
            let settings = Settings::of_middleware(name, settings);
            let budget = Budget::default();
            middleware::Reader::new(None, &budget).read(&settings, "http", name).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// The percentage of requests that canaries with this metadata get together, if it sets one.
///
/// # Errors
/// What is wrong with the value.
pub fn canary_share(meta: &BTreeMap<String, String>) -> Result<Option<u8>, String> {
    const KEY: &str = "orch_split";
    let Some(text) = meta.get(KEY) else { return Ok(None) };
    match text.trim().trim_end_matches('%').trim().parse() {
        Ok(share @ 0..=100) => Ok(Some(share)),
        Ok(_) | Err(_) => Err(format!("{KEY} = {text:?} has no effect: write a whole percentage such as \"10%\"")),
    }
}

/// The tag that says whether critical instances get requests while none is ready.
const FALLBACK: &str = "orch.fallback";

fn fallback_value(tag: &str) -> Option<&str> {
    Some(tag.trim_start().strip_prefix(FALLBACK)?.trim_start().strip_prefix('=')?.trim())
}

/// Whether an instance with these tags gets no requests while its checks fail, even if those of all others fail too.
pub fn forbids_fallback(tags: &[String]) -> bool {
    tags.iter().filter_map(|tag| fallback_value(tag)).any(|value| boolean(value) == Some(false))
}

/// The URL in a tag or middleware option that sets the address of `forwardauth`.
pub fn forward_auth_address(setting: &str) -> Option<&str> {
    const KEY: &str = "forwardauth.address";
    let (key, value) = setting.split_once('=')?;
    let key = key.trim_end();
    key.get(key.len().checked_sub(KEY.len())?..)?.eq_ignore_ascii_case(KEY).then(|| value.trim())
}

/// The host names that the default rule of a proxy gives a service.
pub fn default_hosts(default_rule: &str, service: &str) -> Vec<String> {
    let rule = traefik::default_rule(default_rule, service, &Budget::default());
    rule.iter().flat_map(Rule::hosts).map(str::to_owned).collect()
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
            ("traefik.enable", value) if boolean(value) == Some(true) => asks = true,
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
    traefik::read(service, tags, None).routers
}

/// Stands for a variable in the names and tags that [`check`] gets. It is valid in names and as a port.
pub const ANY_VALUE: &str = "65431";

/// Mistakes in the tags of a service, as far as they do not depend on the settings of a proxy.
pub fn check(service: &str, tags: &[String]) -> Mistakes {
    let Declared { routers, mut warnings, exceeded, pattern_size } = traefik::read(service, tags, None);
    for Router { name, unsupported, entry_points, .. } in routers {
        let is_usual =
            |name: &String| name.starts_with(':') || ["web", "http", "websecure", "https"].contains(&name.as_str());
        if !entry_points.is_empty() && !entry_points.iter().any(is_usual) {
            warnings.push(format!(
                "the route {name:?} is only served where `ingress` has an entry point {}",
                entry_points.join(" or ")
            ));
        }
        warnings.extend(unsupported.map(|reason| format!("the route {name:?} answers 503: {reason}")));
    }
    let invalid = tags.iter().filter_map(|tag| fallback_value(tag)).filter(|value| boolean(value).is_none());
    warnings.extend(invalid.map(|value| format!("the tag {FALLBACK} must be true or false, not {value:?}")));
    Mistakes { warnings, exceeded, pattern_size }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named_also_where_they_keep_a_service_private() {
        const ON: &str = "traefik.enable=1";
        for (tags, expected) in [
            (&["traefik.enabled=true"][..], "traefik.enabled is not known"),
            (&["traefik.http.router.a.rule=Host(`a`)"], "is not known"),
            (&["traefik.enable=yes"], "must be true or false"),
            (&[ON, "traefik.http.routers.a.middleware=auth"], "answers 503"),
            (&[ON, "traefik.frontend.auth.basic=a:b"], "answers 503"),
            (&[ON, "traefik.http.routers.a.entrypoints=web-secure"], "entry point web-secure"),
            (&[ON, "traefik.frontend.rule=Host:a;PathPrefixStrip:/b"], ""),
            (&["traefik.enable=false", "traefik.other=1"], ""),
            (&[ON, "traefik.http.routers.a.service=b"], "is not defined in the tags"),
            (&[ON, "traefik.http.routers.a.service=65431"], ""),
            (&[ON, "traefik.http.routers.a.service=b", "traefik.http.services.65431.loadbalancer.server.port=1"], ""),
            (&["orch.fallback=no"], "orch.fallback must be true or false"),
            (&["orch.fallback = false"], ""),
        ] {
            let found = check("shop", &tags.iter().map(ToString::to_string).collect::<Vec<_>>()).warnings.join("\n");
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{tags:?}: {found}");
        }
    }

    #[test]
    fn hosts_of_fabio_can_have_a_wildcard_or_a_port() {
        let routers =
            declared("shop", &["urlprefix-*.b.c/", "urlprefix-a.b.c/", "urlprefix-a.b.c:80/"].map(String::from));
        let headers = ::http::HeaderMap::new();
        let subject =
            Subject { host: "a.b.c", path: "/", query: "", method: "GET", headers: &headers, client: [0; 4].into() };
        assert!(
            routers
                .iter()
                .all(|router| router.rule.matches(&subject)
                    && !router.rule.matches(&Subject { host: "a.bxc", ..subject }))
        );
        assert!(routers.is_sorted_by(|less, more| less.priority < more.priority));
        assert_eq!(routers[2].entry_points, [":80"]);
    }
}
