//! Traefik's tags, such as ``traefik.http.routers.shop.rule=Host(`shop.example.com`)``.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::{Budget, MAX_MIDDLEWARES, MAX_ROUTES};
use crate::middleware;
use crate::rule::Rule;
use crate::settings::{Settings, boolean, list, own_name};
use crate::{ANY_VALUE, Declared, Operator, Router, RouterKind, Scheme, StickyCookie, Target, ask_for_ingress, fabio};

/// Stands for the default rule of a proxy where none is known.
const ANY_RULE: &str = "PathPrefix(`/`)";

/// Settings of a router, apart from those below `tls.`.
const ROUTER_KEYS: [&str; 7] = ["rule", "rulesyntax", "entrypoints", "priority", "middlewares", "service", "tls"];

/// In rules of version 1: a prefix that instances do not get.
const STRIP: &str = "PathPrefixStrip:";

/// The rule of a service without its own.
pub(crate) fn default_rule(template: &str, service: &str, budget: &Budget) -> Result<Rule, String> {
    let mut text = template.to_owned();
    for name in ["{{ .Name }}", "{{.Name}}", "{{ normalize .Name }}", "{{normalize .Name}}"] {
        text = text.replace(name, service);
    }
    if text.contains("{{") { Err("only {{ .Name }} can be used".to_owned()) } else { Rule::parse(&text, budget) }
}

/// Reads the routes of a service. Without an `operator`, nothing is known about the settings of the proxy.
pub(crate) fn read(service: &str, tags: &[String], operator: Option<&Operator>) -> Declared {
    let settings = Settings::of_tags(tags);
    let balancers = ["http", "tcp", "udp"].map(|protocol| (protocol, settings.names(&format!("{protocol}.services."))));
    let has_open_balancer = balancers.iter().flat_map(|(_, names)| names).any(|name| name.contains(ANY_VALUE));
    let reader = Reader {
        service,
        settings,
        balancers: balancers.into(),
        has_open_balancer,
        operator,
        budget: Budget::default(),
    };
    let declared = read_routes(&reader, tags);
    Declared { pattern_size: reader.budget.pattern_size(), exceeded: reader.budget.into_exceeded(), ..declared }
}

fn read_routes(reader: &Reader<'_>, tags: &[String]) -> Declared {
    let mut declared = Declared::default();
    match reader.settings.get("enable").map(|text| boolean(text).ok_or(text)) {
        Some(Ok(false)) => return declared,
        Some(Ok(true)) | None => {}
        Some(Err(text)) => {
            declared.warnings.push(format!("the tag traefik.enable must be true or false, not {text:?}"))
        }
    }
    reader.warn_of_unknown_keys(&mut declared.warnings);
    if !ask_for_ingress(tags) {
        return declared;
    }
    let prefixes: Vec<_> = tags.iter().filter_map(|tag| Some((tag, tag.trim().strip_prefix("urlprefix-")?))).collect();
    let kinds = [("tcp", RouterKind::Tcp { passthrough: false }), ("udp", RouterKind::Udp), ("http", RouterKind::Http)];
    let named = kinds.into_iter().flat_map(|(protocol, kind)| {
        reader.settings.names(&format!("{protocol}.routers.")).into_iter().map(move |name| (protocol, name, kind))
    });
    let named: Vec<_> = named.collect();
    // None of them is served: a broad route without a narrow one could open what that one protects.
    if prefixes.len() + named.len() > MAX_ROUTES {
        declared.warnings.push(reader.budget.exceed(format!("the service has more than {MAX_ROUTES} routes")));
        return declared;
    }
    for (tag, prefix) in &prefixes {
        match fabio::read(prefix, &reader.budget) {
            Ok(router) => declared.routers.push(router),
            Err(problem) => declared.warnings.push(format!("tag {tag:?}: {problem}")),
        }
    }
    for (protocol, name, kind) in &named {
        match reader.router(protocol, name, *kind) {
            Ok(router) => declared.routers.push(router),
            Err(problem) => declared.warnings.push(format!("the router {name:?} is not served: {problem}")),
        }
    }
    if prefixes.is_empty() && named.is_empty() {
        match reader.implicit_router() {
            Ok(router) => declared.routers.push(router),
            Err(problem) => declared.warnings.push(problem),
        }
    }
    declared.warnings.extend(declared.routers.iter().filter_map(verification_warning));
    declared
}

struct Reader<'a> {
    service: &'a str,
    settings: Settings,
    /// The names below `services`, by protocol.
    balancers: BTreeMap<&'static str, BTreeSet<String>>,
    /// Whether one of them has a variable.
    has_open_balancer: bool,
    operator: Option<&'a Operator>,
    budget: Budget,
}

/// The names of each `domains[N]` among the `tls.` settings of a router: its `main` and its `sans`.
fn certificates(tls: &BTreeMap<&str, &str>) -> Vec<Vec<String>> {
    let mut by_index: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, names) in tls.iter().filter(|(key, _)| key.starts_with("domains")) {
        by_index.entry(key.split('.').next()).or_default().extend(list(names).map(|name| name.to_ascii_lowercase()));
    }
    by_index.into_values().filter(|names| !names.is_empty()).collect()
}

impl Reader<'_> {
    fn warn_of_unknown_keys(&self, warnings: &mut Vec<String>) {
        for key in self.settings.0.keys() {
            let parts: Vec<&str> = key.splitn(4, '.').collect();
            let problem = match parts[..] {
                ["enable" | "port" | "tags"] | ["frontend", "rule" | "entrypoints"] => continue,
                ["nomad" | "consulcatalog", "canary"] => continue,
                ["consulcatalog", "connect"] => {
                    "has no effect: the ingress uses the mesh unless the sidecar has an open port"
                }
                ["http" | "tcp", "routers", _, setting]
                    if ROUTER_KEYS.contains(&setting) || setting.starts_with("tls.") =>
                {
                    continue;
                }
                ["udp", "routers", _, "entrypoints" | "service"] | ["http" | "tcp", "middlewares", _, _] => continue,
                ["http" | "tcp" | "udp", "services", _, setting] => match setting.strip_prefix("loadbalancer.") {
                    Some(setting) if setting.starts_with("healthcheck.") => {
                        "has no effect: write a `check` in the service"
                    }
                    Some(_) => continue,
                    None => "is not known",
                },
                _ => "is not known",
            };
            warnings.push(format!("the tag traefik.{key} {problem}"));
        }
    }

    fn default_rule(&self) -> Result<(Rule, usize), String> {
        const MISSING: &str =
            "it has no rule, and this node no default: write one, or set `default_rule` in the `ingress` block";
        let default = self.operator.map_or(Some(ANY_RULE), |operator| operator.default_rule.as_deref());
        let default = default.ok_or(MISSING)?;
        Ok((default_rule(default, self.service, &self.budget)?, default.len()))
    }

    /// The route of a service that only asks for ingress, or states a rule in the form of version 1.
    fn implicit_router(&self) -> Result<Router, String> {
        let (rule, length) = match self.settings.get("frontend.rule") {
            Some(text) => (Rule::parse_version_1(&text.replace(STRIP, "PathPrefix:"), &self.budget)?, text.len()),
            None => self.default_rule()?,
        };
        let mut router = Router::plain(self.service, rule, length);
        router.entry_points = list(self.settings.get("frontend.entrypoints").unwrap_or_default()).collect();
        let parts = self.settings.get("frontend.rule").unwrap_or_default().split(';');
        let stripped = parts.filter_map(|part| part.trim().strip_prefix(STRIP));
        router.actions.extend(stripped.map(|prefixes| middleware::Action::StripPrefix(list(prefixes).collect())));
        let guard = self
            .settings
            .below("frontend.")
            .into_keys()
            .find(|key| key.starts_with("auth") || key.starts_with("whitelist"));
        router.unsupported = guard.map(|key| format!("traefik.frontend.{key} is not supported: use a middleware"));
        self.set_target(&mut router, "http", None);
        Ok(router)
    }

    fn router(&self, protocol: &str, name: &str, kind: RouterKind) -> Result<Router, String> {
        let key = |setting: &str| format!("{protocol}.routers.{name}.{setting}");
        let get = |setting: &str| self.settings.get(&key(setting));
        let (rule, length) = match (get("rule"), kind) {
            (Some(text), _) => (Rule::parse(text, &self.budget)?, text.len()),
            (None, RouterKind::Http) => self.default_rule()?,
            (None, RouterKind::Udp) => (Rule::All(Vec::new()), 0),
            (None, RouterKind::Tcp { .. }) => return Err("it has no rule".to_owned()),
        };
        let priority = match get("priority").and_then(|text| text.parse::<i64>().ok()) {
            Some(0) | None => length,
            Some(priority) => usize::try_from(priority).unwrap_or(0),
        };
        let is_set = |setting: &str| get(setting).is_some_and(|text| boolean(text).unwrap_or(text.is_empty()));
        let tls = self.settings.below(&key("tls."));
        let mut router = Router::plain(name, rule, priority);
        get("rule").unwrap_or_default().clone_into(&mut router.rule_text);
        router.entry_points = list(get("entrypoints").unwrap_or_default()).collect();
        router.is_tls = is_set("tls") || !tls.is_empty();
        router.tls_domains = certificates(&tls);
        router.kind = match kind {
            RouterKind::Tcp { .. } => RouterKind::Tcp { passthrough: is_set("tls.passthrough") },
            RouterKind::Http | RouterKind::Udp => kind,
        };
        // The route stays and answers 503. Without it, a broader one would serve its requests, past its middlewares.
        if let Some(text) = get("priority").filter(|text| text.parse::<i64>().is_err()) {
            router.unsupported = Some(format!("its priority must be a number, not {text:?}"));
        }
        for setting in ["tls", "tls.passthrough"] {
            if let Some(text) = get(setting).filter(|text| !text.is_empty() && boolean(text).is_none()) {
                router.unsupported = Some(format!("its setting {setting} must be true or false, not {text:?}"));
            }
        }
        if let Some(options) = tls.get("options").filter(|options| **options != "default") {
            // They may ask clients for certificates.
            router.unsupported = Some(format!("the TLS options {options:?} are not supported"));
        }
        // A misspelt `middlewares` or `entrypoints` must not publish what they were meant to protect.
        let is_known = |setting: &&str| {
            ROUTER_KEYS.contains(setting) || setting.starts_with("tls.") || setting.starts_with("observability.")
        };
        if let Some(setting) = self.settings.below(&key("")).into_keys().find(|setting| !is_known(setting)) {
            router.unsupported = Some(format!("its setting {setting:?} is not known"));
        }
        let mut middlewares = middleware::Reader::new(self.operator, &self.budget);
        // One more than the limit, so that it is reported.
        for middleware in list(get("middlewares").unwrap_or_default()).take(MAX_MIDDLEWARES + 1) {
            match middlewares.read(&self.settings, protocol, &middleware) {
                Ok(actions) => router.actions.extend(actions),
                Err(middleware::Error::Unknown(_)) if self.operator.is_none() => {}
                Err(error) => router.unsupported = router.unsupported.take().or(Some(error.to_string())),
            }
        }
        let needs_http = |action: &middleware::Action| !matches!(action, middleware::Action::AllowClients(..));
        if protocol == "tcp" && router.actions.iter().any(needs_http) {
            router.unsupported = Some("the only middleware for TCP is ipallowlist".to_owned());
        }
        match get("service") {
            // Traefik's status for a route whose middlewares should have answered.
            Some("noop@internal") if kind == RouterKind::Http => router.actions.push(middleware::Action::Respond(418)),
            service => self.set_target(&mut router, protocol, service),
        }
        Ok(router)
    }

    /// Applies the settings of the router's load balancer.
    fn set_target(&self, router: &mut Router, protocol: &str, reference: Option<&str>) {
        let defined = &self.balancers[protocol];
        // At submission, a name with a variable may yet become any other.
        let is_open = |name: &str| {
            self.operator.is_none()
                && (self.has_open_balancer
                    || name.contains(ANY_VALUE)
                    || defined.is_empty() && self.service.contains(ANY_VALUE))
        };
        let name = match (reference.map(|reference| (reference, own_name(reference))), defined.len()) {
            (Some((_, Some(name))), _) if defined.contains(&name.to_ascii_lowercase()) || is_open(name) => Some(name),
            (Some((_, Some(name))), 0) if name.eq_ignore_ascii_case(self.service) => None,
            (Some((reference, _)), _) => {
                router.unsupported = Some(format!("the service {reference:?} is not defined in the tags"));
                return;
            }
            (None, 0 | 1) => defined.first().map(String::as_str),
            (None, _) => {
                router.unsupported = Some("it has to name one of its services with `service`".to_owned());
                return;
            }
        };
        let prefix = name.map(|name| format!("{protocol}.services.{}.loadbalancer.", name.to_ascii_lowercase()));
        let settings = prefix.iter().flat_map(|prefix| self.settings.with_prefix(prefix));
        let mut target =
            Target { port: self.settings.get("port").and_then(|port| port.parse().ok()), ..Target::default() };
        for (setting, value) in settings {
            if let Err(problem) = self.budget.charge_options(setting.len() + value.len()) {
                router.unsupported = Some(problem);
                return;
            }
            if let Err(problem) = set(&mut target, self.service, setting, value) {
                router.unsupported = Some(problem);
            }
        }
        if protocol != "http" && target.transport.is_some() {
            router.unsupported = Some("loadbalancer.serverstransport is only supported for HTTP".to_owned());
        }
        if target.transport.as_deref() == Some(UNVERIFIED_TRANSPORT) {
            (target.transport, target.skips_verification) = (None, true);
        }
        router.target = target;
    }
}

/// The transport that needs no definition, and accepts any certificate.
const UNVERIFIED_TRANSPORT: &str = "unverified";

/// A warning for instances whose certificate must be one of a public CA for their IP address, which few have.
fn verification_warning(Router { name, target, .. }: &Router) -> Option<String> {
    if target.scheme != Scheme::Https || target.transport.is_some() || target.skips_verification {
        return None;
    }
    Some(format!(
        "the route {name:?} answers 502 unless a CA of the system vouches for the address of its instance: name a \
         `servers_transport` in its tag `loadbalancer.serverstransport`, or write `{UNVERIFIED_TRANSPORT}` there"
    ))
}

/// Applies one setting of a load balancer.
fn set(target: &mut Target, service: &str, setting: &str, value: &str) -> Result<(), String> {
    let is_set =
        || boolean(value).ok_or_else(|| format!("loadbalancer.{setting} must be true or false, not {value:?}"));
    match (setting, value) {
        ("server.port", port) => {
            target.port = Some(port.parse().map_err(|_| format!("{port:?} is not a port"))?);
        }
        ("server.scheme", "h2c") => target.scheme = Scheme::H2c,
        ("server.scheme", "https") => target.scheme = Scheme::Https,
        ("server.scheme", "http") => {}
        ("serverstransport", "" | "default@internal") => {}
        // Only the operator defines transports, so the provider in `name@file` says nothing.
        ("serverstransport", name) => target.transport = name.split('@').next().map(str::to_ascii_lowercase),
        ("passhostheader", _) => target.replaces_host = !is_set()?,
        ("proxyprotocol", _) => target.proxy_protocol = is_set()?.then_some(2),
        ("proxyprotocol.version", "1") => target.proxy_protocol = Some(1),
        ("proxyprotocol.version", _) => target.proxy_protocol = Some(2),
        ("sticky" | "sticky.cookie", _) if boolean(value) == Some(false) => {}
        (setting, _) if setting == "sticky" || setting.starts_with("sticky.cookie") => {
            let cookie = target.sticky.get_or_insert_with(|| StickyCookie::of(service));
            match setting.strip_prefix("sticky.cookie.") {
                Some("name") => value.clone_into(&mut cookie.name),
                Some("secure") if is_set()? => cookie.attributes.push_str("; Secure"),
                Some("samesite") => cookie.attributes.push_str(&format!("; SameSite={value}")),
                Some("path") if !value.is_empty() => value.clone_into(&mut cookie.path),
                Some("domain") if !value.is_empty() => cookie.attributes.push_str(&format!("; Domain={value}")),
                Some("httponly") => cookie.is_http_only = boolean(value) != Some(false),
                // For Traefik, 0 means until the browser is closed. A browser would delete the cookie at once.
                Some("maxage") if value != "0" => cookie.attributes.push_str(&format!("; Max-Age={value}")),
                _ => {}
            }
        }
        (setting, _) if setting.starts_with("healthcheck.") => {}
        // Responses are never held back, and connections end when both sides have ended them.
        ("responseforwarding.flushinterval" | "terminationdelay", _) => {}
        _ => return Err(format!("its setting loadbalancer.{setting}={value} is not supported")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::Action;

    fn read_all(tags: &[&str]) -> Declared {
        let tags: Vec<_> = tags.iter().map(|tag| (*tag).to_owned()).collect();
        let operator = Operator {
            shared: BTreeMap::new(),
            default_rule: Some("Host(`{{ .Name }}.example.com`)".to_owned()),
            middlewares: [("auth".to_owned(), vec!["basicauth.users=ann:$apr1$x$y".to_owned()])].into(),
        };
        read("shop", &tags, Some(&operator))
    }

    #[test]
    fn only_services_that_ask_for_ingress_are_exposed() {
        for (tags, exposed) in [
            (&["v1", "http"][..], 0),
            (&["traefik.enable=true"], 1),
            (&["traefik.enable = true", "traefik.http.routers.a.rule=Host(`a`)"], 1),
            (&["traefik.http.routers.a.rule=Host(`a`)", "traefik.http.routers.b.rule=Host(`b`)"], 2),
            (&["traefik.enable=false", "traefik.http.routers.a.rule=Host(`a`)"], 0),
            (&["urlprefix-/x", "urlprefix-a.b/"], 2),
        ] {
            assert_eq!(read_all(tags).routers.len(), exposed, "{tags:?}");
        }
    }

    #[test]
    fn settings_of_a_router_are_read() {
        let declared = read_all(&[
            "traefik.enable=true",
            "traefik.http.routers.Web.rule=Host(`a.b`) && PathPrefix(`/api`)",
            "traefik.http.routers.web.entryPoints=websecure, web",
            "traefik.http.routers.web.tls.certresolver=letsencrypt",
            "traefik.http.routers.web.middlewares=strip@consulcatalog,extra",
            "traefik.http.middlewares.strip.stripprefix.prefixes=/api",
            "traefik.http.middlewares.extra.headers.customRequestHeaders.X-A=1",
            "traefik.http.services.web.loadbalancer.server.scheme=h2c",
        ]);
        assert_eq!(declared.warnings, Vec::<String>::new());
        let router = &declared.routers[0];
        assert_eq!(router.entry_points, ["websecure", "web"]);
        assert!(router.is_tls && router.unsupported.is_none() && router.target.scheme == Scheme::H2c);
        assert!(matches!(&router.actions[..], [Action::StripPrefix(_), Action::RequestHeader(..)]));
    }

    #[test]
    fn booleans_and_priorities_have_the_forms_of_traefik() {
        let declared = read_all(&[
            "traefik.enable=True",
            "traefik.http.routers.a.tls=True",
            "traefik.http.routers.a.priority=-1",
            "traefik.http.services.a.loadbalancer.passHostHeader=1",
            "traefik.http.services.a.loadbalancer.sticky=false",
        ]);
        let Router { is_tls, priority, target, .. } = &declared.routers[0];
        assert_eq!((*is_tls, *priority, target), (true, 0, &Target::default()));
    }

    #[test]
    fn a_step_that_is_not_supported_is_never_skipped() {
        for (middleware, served) in [("auth@file", true), ("other@file", false), ("old", false), ("both", false)] {
            let declared = read_all(&[
                "traefik.http.routers.a.rule=Host(`a`)",
                &format!("traefik.http.routers.a.middlewares={middleware}"),
                "traefik.http.middlewares.old.digestauth.users=x:y",
                "traefik.http.middlewares.both.chain.middlewares=auth@file,old",
            ]);
            assert_eq!(declared.routers[0].unsupported.is_none(), served, "{middleware}");
        }
        assert!(read_all(&["urlprefix-/x auth=internal"]).routers[0].unsupported.is_some());
        let with_client_certificates =
            read_all(&["traefik.http.routers.a.rule=Host(`a`)", "traefik.http.routers.a.tls.options=mtls@file"]);
        assert!(with_client_certificates.routers[0].unsupported.is_some());
    }

    #[test]
    fn a_transport_is_named_with_or_without_its_provider() {
        for (reference, name) in [("Inner@file", Some("inner")), ("inner", Some("inner")), ("default@internal", None)] {
            let tag = format!("traefik.http.services.a.loadBalancer.serversTransport={reference}");
            let Router { target, unsupported, .. } = read_all(&["traefik.enable=true", &tag]).routers.remove(0);
            assert_eq!((target.transport.as_deref(), unsupported), (name, None));
        }
        let stream =
            ["traefik.tcp.routers.a.rule=HostSNI(`*`)", "traefik.tcp.services.a.loadbalancer.serverstransport=b"];
        assert!(read_all(&stream).routers[0].unsupported.is_some());
    }

    #[test]
    fn each_option_of_a_sticky_cookie_is_applied() {
        for (option, header) in [
            ("name=st", "st=1; Path=/; HttpOnly"),
            ("path=/app", "orch_shop=1; Path=/app; HttpOnly"),
            ("domain=a.b", "orch_shop=1; Path=/; HttpOnly; Domain=a.b"),
            ("httpOnly=false", "orch_shop=1; Path=/"),
            ("secure=true", "orch_shop=1; Path=/; HttpOnly; Secure"),
            ("sameSite=lax", "orch_shop=1; Path=/; HttpOnly; SameSite=lax"),
            ("maxAge=60", "orch_shop=1; Path=/; HttpOnly; Max-Age=60"),
            ("maxAge=0", "orch_shop=1; Path=/; HttpOnly"),
        ] {
            let tag = format!("traefik.http.services.a.loadbalancer.sticky.cookie.{option}");
            let cookie = read_all(&["traefik.enable=true", &tag]).routers.remove(0).target.sticky.unwrap();
            assert_eq!(cookie.header("1"), header);
        }
    }

    #[test]
    fn a_router_can_name_one_of_several_ports() {
        let declared = read_all(&[
            "traefik.http.routers.a.rule=Host(`a`)",
            "traefik.http.routers.a.service=admin",
            "traefik.http.routers.b.rule=Host(`b`)",
            "traefik.http.services.admin.loadbalancer.server.port=9000",
            "traefik.http.services.web.loadbalancer.server.port=8000",
        ]);
        assert_eq!(declared.routers[0].target.port, Some(9000));
        assert!(declared.routers[1].unsupported.as_ref().unwrap().contains("name one of its services"));
    }

    #[test]
    fn mistakes_in_tags_are_named_when_a_job_is_submitted() {
        for (tag, part) in [
            ("traefik.http.routers.a.rule=Hots(`a`)", "\"Hots\" is not a known condition"),
            ("traefik.http.routers.a.rul=Host(`a`)", "traefik.http.routers.a.rul is not known"),
            ("traefik.http.routers.a.tls=yes", "answers 503: its setting tls must be true or false"),
            ("traefik.http.routers.a.priority=high", "answers 503: its priority must be a number"),
            ("traefik.http.services.a.loadbalancer.passhostheader=no", "must be true or false"),
            ("traefik.http.middlewares.a.digestauth.users=x", ""),
            ("traefik.http.routers.a.middlewares=auth@file", ""),
            ("urlprefix-a.b", "expected HOST/PATH"),
        ] {
            let found = crate::check("shop", &["traefik.enable=true".to_owned(), tag.to_owned()]).warnings.join("\n");
            assert!(found.contains(part) && found.is_empty() == part.is_empty(), "{tag}: {found}");
        }
    }

    #[test]
    fn rules_of_the_first_version_are_read() {
        let declared = read_all(&["traefik.enable=true", "traefik.frontend.rule=Host:a.b,c.d;PathPrefix:/x"]);
        assert_eq!(declared.routers[0].rule.hosts(), ["a.b", "c.d"]);
    }

    #[test]
    fn each_entry_of_tls_domains_is_a_certificate() {
        let tls = [("domains[0].main", "A.b"), ("domains[0].sans", "*.a.b, c.d"), ("domains[1].main", "e.f")];
        assert_eq!(certificates(&tls.into()), [vec!["a.b", "*.a.b", "c.d"], vec!["e.f"]]);
    }
}
