//! The kinds Gateway and HTTPRoute.

use std::collections::BTreeMap;

use super::{Encryption, PathMatch, Route, Routes, covers, host, rule_text};
use crate::field::Field;
use crate::object::Object;
use crate::service::PortName;

/// Those of the Gateway API.
const MAX_HOSTS: usize = 16;
const MAX_MATCHES: usize = 64;

pub(super) struct Listener<'a> {
    name: &'a str,
    port: Option<u16>,
    /// Empty for all.
    host: &'a str,
    is_encrypted: bool,
}

impl<'a> Routes<'a, '_> {
    pub(crate) fn add_gateway(&mut self, object: &'a Object) {
        let spec = Field::spec_of(object, self.surroundings.report);
        let mut listeners = Vec::new();
        for listener in spec.get("listeners").list() {
            let protocol = listener.get("protocol");
            let is_encrypted = protocol.text() == "HTTPS";
            if !is_encrypted && protocol.text() != "HTTP" {
                listener.refuse_if_set("only HTTP and HTTPS are translated");
                continue;
            }
            // Routes of other namespaces do not see this Gateway, and get a warning of that.
            listener.get("allowedRoutes").skip();
            let written_port = listener.get("port");
            let port = written_port.port();
            if port != Some(if is_encrypted { 443 } else { 80 }) {
                written_port
                    .warn("the ingress listens at the ports of its node's configuration, by default 80 and 443");
            }
            let host = host(&listener.get("hostname"));
            let tls = listener.get("tls");
            tls.get("mode").choice(&["Terminate"]);
            for reference in tls.get("certificateRefs").list() {
                self.expect_local(&reference, "Secret");
                self.add_certificate(reference.get("name").text(), &[], &reference);
            }
            listeners.push(Listener { name: listener.get("name").text(), port, host, is_encrypted });
        }
        self.listeners.insert(&object.id.name, listeners);
    }

    fn expect_local(&self, reference: &Field<'a>, kind: &'static str) {
        reference.get("group").skip();
        reference.get("kind").choice(&[kind]);
        let namespace = reference.get("namespace");
        if !["", self.surroundings.namespace].contains(&namespace.text()) {
            namespace.refuse("it must be in the same namespace");
        }
    }

    /// The listeners of a route: the host of each, and whether it is encrypted.
    fn attachment(&self, parents: &Field<'a>) -> Vec<(&'a str, bool)> {
        let mut attached = Vec::new();
        for parent in parents.list() {
            parent.get("group").skip();
            let kind = parent.get("kind");
            if !["", "Gateway"].contains(&kind.text()) {
                kind.refuse("the route would be public: only a Gateway can be its parent");
            }
            let is_local = ["", self.surroundings.namespace].contains(&parent.get("namespace").text());
            let section = parent.get("sectionName").text();
            let port = parent.get("port").port();
            let Some(listeners) = self.listeners.get(parent.get("name").text()).filter(|_| is_local) else {
                // The usual names, and the only hint there is.
                let is_encrypted = port == Some(443) || section.contains("https") || section.contains("secure");
                let is_plain = !is_encrypted && (port == Some(80) || ["http", "web"].contains(&section));
                attached.extend(
                    [(!is_encrypted).then_some(("", false)), (!is_plain).then_some(("", true))].into_iter().flatten(),
                );
                parent.warn("this Gateway is not in the namespace, so its listeners do not limit the route's hosts, or require TLS");
                continue;
            };
            let is_meant = |listener: &&Listener<'_>| {
                ["", listener.name].contains(&section) && [None, listener.port].contains(&port)
            };
            let meant = listeners.iter().filter(|_| parent.report.spend(64)).filter(is_meant);
            attached.extend(meant.map(|listener| (listener.host, listener.is_encrypted)));
        }
        attached
    }

    /// The hosts that both the route and one of its listeners have, each with the connections that those listeners take.
    fn hosts(&self, spec: &Field<'a>) -> BTreeMap<&'a str, Encryption> {
        let parents = spec.get("parentRefs");
        let attached = self.attachment(&parents);
        let mut written: Vec<&str> = spec.get("hostnames").list().iter().map(host).collect();
        written.extend(written.is_empty().then_some(""));
        let mut hosts = BTreeMap::new();
        for own in written.into_iter().filter(|_| spec.report.spend(16 * attached.len())) {
            for (listened, is_encrypted) in &attached {
                let Some(host) = covers(listened, own).then_some(own).or(covers(own, listened).then_some(*listened))
                else {
                    continue;
                };
                let encryption = if *is_encrypted { Encryption::Only } else { Encryption::Never };
                let known = hosts.entry(host).or_insert(encryption);
                if *known != encryption {
                    *known = Encryption::Any;
                }
            }
        }
        if hosts.is_empty() {
            parents.warn("no listener takes the route's hosts, so it does not exist");
        }
        hosts
    }

    pub(crate) fn add_http_route(&mut self, object: &'a Object) {
        let spec = Field::spec_of(object, self.surroundings.report);
        let hosts = self.hosts(&spec);
        for (position, rule) in spec.get("rules").list().iter().enumerate() {
            rule.get("name").skip();
            rule.get("timeouts").warn_if_set("the ingress has its own");
            let backend = self.single_backend(&rule.get("backendRefs"));
            let filters = rule.get("filters").list();
            let mut matches: Vec<_> = rule.get("matches").list().iter().map(read_match).collect();
            if hosts.len() > MAX_HOSTS || matches.len() > MAX_MATCHES {
                filters.iter().for_each(Field::skip);
                rule.fail(format!("it can have {MAX_HOSTS} hosts and {MAX_MATCHES} matches"));
                continue;
            }
            matches.extend(matches.is_empty().then(|| (PathMatch::Prefix("/"), Vec::new())));
            for (path, conditions) in matches {
                let middlewares: Vec<_> = filters
                    .iter()
                    .map(|filter| middleware(filter, path))
                    .filter(|options| !options.is_empty())
                    .collect();
                // A redirect to HTTPS has nothing to say to a request that is encrypted.
                let is_upgrade = backend.is_none()
                    && middlewares.iter().flatten().any(|option| option == "redirectscheme.scheme=https");
                let route = Route {
                    conditions,
                    position,
                    backend: backend.clone(),
                    middlewares,
                    ..Route::new(rule.site(), "", path)
                };
                for (host, encryption) in &hosts {
                    self.add(Route {
                        host,
                        encryption: if is_upgrade { Encryption::Never } else { *encryption },
                        ..route.clone()
                    });
                }
            }
        }
    }

    fn single_backend(&self, references: &Field<'a>) -> Option<(&'a str, PortName)> {
        let mut backends = Vec::new();
        for reference in references.list() {
            self.expect_local(&reference, "Service");
            reference.get("filters").refuse_if_set("write them in the rule");
            let backend = (reference.get("name").text(), PortName::Number(reference.get("port").port().unwrap_or(0)));
            backends.extend((reference.get("weight").count() != Some(0)).then_some(backend));
        }
        if backends.len() > 1 {
            references.refuse("a rule leads to one Service, so the first would get all requests");
        }
        backends.into_iter().next()
    }
}

fn read_match<'a>(written: &Field<'a>) -> (PathMatch<'a>, Vec<String>) {
    let path = written.get("path");
    let value = Some(rule_text(&path.get("value"))).filter(|value| !value.is_empty()).unwrap_or("/");
    let path = match path.get("type").choice(&["PathPrefix", "Exact", "RegularExpression"]) {
        "Exact" => PathMatch::Exact(value),
        "RegularExpression" => PathMatch::Pattern(value),
        _ => PathMatch::Prefix(value),
    };
    let method = rule_text(&written.get("method"));
    let mut conditions = Vec::from_iter((!method.is_empty()).then(|| format!("Method(`{method}`)")));
    for (list, matcher) in [("headers", "Header"), ("queryParams", "Query")] {
        for condition in written.get(list).list() {
            let [name, value] = ["name", "value"].map(|name| rule_text(&condition.get(name)));
            conditions.push(match condition.get("type").choice(&["Exact", "RegularExpression"]) {
                "Exact" => format!("{matcher}(`{name}`, `{value}`)"),
                _ => format!("{matcher}Regexp(`{name}`, `^(?:{value})$`)"),
            });
        }
    }
    (path, conditions)
}

/// The options of the middleware for a filter; none if it is refused.
fn middleware(filter: &Field<'_>, matched: PathMatch<'_>) -> Vec<String> {
    match filter.get("type").text() {
        "RequestHeaderModifier" => headers(&filter.get("requestHeaderModifier"), "customrequestheaders"),
        "ResponseHeaderModifier" => headers(&filter.get("responseHeaderModifier"), "customresponseheaders"),
        "RequestRedirect" => redirect(&filter.get("requestRedirect"), matched),
        "URLRewrite" => {
            let rewrite = filter.get("urlRewrite");
            rewrite.get("hostname").refuse_if_set("the Service gets the host of the request");
            let Some((pattern, replacement)) = path_change(&rewrite.get("path"), matched) else { return Vec::new() };
            vec![format!("replacepathregex.regex=^{pattern}$"), format!("replacepathregex.replacement={replacement}")]
        }
        _ => {
            filter.refuse_if_set("only filters for headers, redirects and rewrites are translated");
            Vec::new()
        }
    }
}

fn headers(modifier: &Field<'_>, option: &str) -> Vec<String> {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let setting = |name: &Field<'_>, value: &str| {
        format!("headers.{option}.{}={value}", name.checked(is_name, "letters, digits, `-` and `_`"))
    };
    let added = modifier.get("add");
    if added.is_set() {
        added.warn("a header that is there already is replaced");
    }
    let given = modifier.get("set").list().into_iter().chain(added.list());
    let mut options: Vec<String> =
        given.map(|header| setting(&header.get("name"), rule_text(&header.get("value")))).collect();
    options.extend(modifier.get("remove").list().iter().map(|name| setting(name, "")));
    options
}

/// A pattern for a whole path, whose groups are named, and its replacement.
fn path_change(change: &Field<'_>, matched: PathMatch<'_>) -> Option<(String, String)> {
    change.get("type").choice(&["ReplaceFullPath", "ReplacePrefixMatch"]);
    let [whole, prefix] = ["replaceFullPath", "replacePrefixMatch"].map(|name| change.get(name));
    let replacement = |field: &Field<'_>| rule_text(field).replace('$', "$$");
    match (whole.exists(), prefix.exists(), matched) {
        (true, ..) => Some(("[^?]*".to_owned(), replacement(&whole))),
        (false, true, PathMatch::Prefix(old)) => {
            let escape = |letter: char| {
                if "\\.+*?()|[]{}^$".contains(letter) { format!("\\{letter}") } else { letter.to_string() }
            };
            let old: String = old.trim_end_matches('/').chars().map(escape).collect();
            Some(match replacement(&prefix).trim_end_matches('/') {
                "" => (format!("{old}/?(?P<rest>[^?]*)"), "/${rest}".to_owned()),
                new => (format!("{old}(?P<rest>[^?]*)"), format!("{new}${{rest}}")),
            })
        }
        (false, true, _) => {
            prefix.skip();
            prefix.fail("it needs a match of the type PathPrefix");
            None
        }
        (false, false, _) => None,
    }
}

fn redirect(redirect: &Field<'_>, matched: PathMatch<'_>) -> Vec<String> {
    let scheme = redirect.get("scheme").choice(&["", "http", "https"]);
    let host = host(&redirect.get("hostname"));
    let port = redirect.get("port").port().filter(|port| ![("http", 80), ("https", 443)].contains(&(scheme, *port)));
    let written_status = redirect.get("statusCode");
    let status = written_status.count().unwrap_or(302);
    if ![301, 302].contains(&status) {
        written_status.warn("a GET is redirected with 301 or 302, and other methods with 308 or 307");
    }
    let permanent = [301, 308].contains(&status);
    let path = path_change(&redirect.get("path"), matched);
    if !scheme.is_empty() && host.is_empty() && path.is_none() {
        let mut options =
            vec![format!("redirectscheme.scheme={scheme}"), format!("redirectscheme.permanent={permanent}")];
        options.extend(port.map(|port| format!("redirectscheme.port={port}")));
        return options;
    }
    let (pattern, path) = path.unwrap_or_else(|| ("(?P<rest>[^?]*)".to_owned(), "${rest}".to_owned()));
    let port =
        port.map_or_else(|| if scheme.is_empty() { "${port}" } else { "" }.to_owned(), |port| format!(":{port}"));
    let scheme = if scheme.is_empty() { "${scheme}" } else { scheme };
    let host = if host.is_empty() { "${host}" } else { host };
    vec![
        format!(
            "redirectregex.regex=^(?P<scheme>https?)://(?P<host>[^/:]+)(?P<port>:[0-9]+)?{pattern}(?P<query>\\?.*)?$"
        ),
        format!("redirectregex.replacement={scheme}://{host}{port}{path}${{query}}"),
        format!("redirectregex.permanent={permanent}"),
    ]
}
