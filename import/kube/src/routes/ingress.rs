//! The kind Ingress.

use orch_import::quoted;

use super::{PathMatch, Route, Routes, covers, host, rule_text};
use crate::field::Field;
use crate::object::Object;
use crate::service::PortName;

/// An annotation with one of these words changes requests or keeps callers out.
const DECISIVE_WORDS: [&str; 17] = [
    "rewrite",
    "auth",
    "whitelist",
    "allowlist",
    "denylist",
    "blacklist",
    "source-range",
    "inbound-cidrs",
    "snippet",
    "middlewares",
    "use-regex",
    "redirect",
    "passthrough",
    "canary",
    "modsecurity",
    "allow-http",
    "router.entrypoints",
];

/// What the annotations say for all routes of an Ingress.
#[derive(Default)]
struct Annotated {
    scheme: Option<&'static str>,
    /// Whether plain HTTP is redirected: for all hosts, or for none. By default, for those with TLS.
    redirects: Option<bool>,
    is_of_nginx: bool,
}

fn annotations(annotations: &Field<'_>) -> Annotated {
    let mut annotated = Annotated::default();
    for (name, field) in annotations.entries() {
        let (domain, key) = name.split_once('/').unwrap_or(("", name));
        match (key, field.text()) {
            ("ingress.class", class) => annotated.is_of_nginx = class.contains("nginx"),
            ("ssl-redirect", "true") => annotated.is_of_nginx = true,
            ("ssl-redirect", "false") => annotated.redirects = annotated.redirects.or(Some(false)),
            ("force-ssl-redirect", "true") => annotated.redirects = Some(true),
            ("backend-protocol", "HTTPS" | "GRPCS") => annotated.scheme = Some("https"),
            ("backend-protocol", "GRPC") => annotated.scheme = Some("h2c"),
            ("backend-protocol", "HTTP") | ("force-ssl-redirect" | "use-regex", "false") => {}
            // The warning about the missing Secret covers cert-manager.
            _ if ["helm.sh", "meta.helm.sh", "cert-manager.io", "argocd.argoproj.io"].contains(&domain) => {}
            _ if DECISIVE_WORDS.iter().any(|word| key.contains(word)) => {
                field.refuse(format!(
                    "{} changes requests or restricts access: write an HTTPRoute, or tags in a job",
                    quoted(name)
                ));
            }
            _ => field.warn(format!("{} has no effect", quoted(name))),
        }
    }
    annotated
}

fn backend<'a>(backend: &Field<'a>) -> Option<(&'a str, PortName)> {
    backend.get("resource").refuse_if_set("a route leads only to a Service");
    let service = backend.get("service");
    let port = service.get("port");
    let port = [port.get("number"), port.get("name"), backend.get("servicePort")].map(|port| PortName::read(&port));
    let name = service.get("name").opt_text().or(backend.get("serviceName").opt_text());
    name.zip(port.into_iter().flatten().next())
}

impl<'a> Routes<'a, '_> {
    pub(crate) fn add_ingress(&mut self, object: &'a Object) {
        let root = Field::of(object, self.surroundings.report);
        let metadata = root.part("metadata", "Ingress");
        ["name", "labels"].into_iter().for_each(|name| metadata.part(name, "Metadata").skip());
        let mut annotated = annotations(&metadata.get("annotations"));
        let spec = root.part("spec", "Ingress");
        annotated.is_of_nginx |= spec.get("ingressClassName").text().contains("nginx");

        let mut with_tls = std::collections::BTreeSet::new();
        for tls in spec.get("tls").list() {
            let hosts: Vec<&str> = tls.get("hosts").list().iter().map(host).collect();
            self.add_certificate(tls.get("secretName").text(), &hosts, &tls);
            with_tls.extend(hosts);
        }
        let mut add = |site: &Field<'a>, host: &'a str, path: PathMatch<'a>| {
            let Some(backend) = backend(site) else {
                return site.refuse("it needs the name and the port of a Service");
            };
            let mut route =
                Route { backend: Some(backend), scheme: annotated.scheme, ..Route::new(site.site(), host, path) };
            // That controller does so by default, and its users rely on it.
            if annotated.redirects.unwrap_or(annotated.is_of_nginx && with_tls.iter().any(|own| covers(own, host))) {
                route
                    .middlewares
                    .push(vec!["redirectscheme.scheme=https".to_owned(), "redirectscheme.permanent=true".to_owned()]);
            }
            self.add(route);
        };
        for default in
            ["defaultBackend", "backend"].map(|name| spec.get(name)).iter().filter(|default| default.exists())
        {
            add(default, "", PathMatch::Prefix(""));
        }
        for rule in spec.get("rules").list() {
            let host = host(&rule.get("host"));
            for entry in rule.get("http").get("paths").list() {
                let written = entry.get("path");
                let path = Some(rule_text(&written)).filter(|path| !path.is_empty()).unwrap_or("/");
                let kind = entry.get("pathType").choice(&["ImplementationSpecific", "Prefix", "Exact"]);
                // The controllers of the clouds write a prefix so.
                let path = if kind == "ImplementationSpecific" && path.ends_with("/*") {
                    &path[..path.len() - 1]
                } else {
                    path
                };
                if !path.starts_with('/') {
                    written.fail("it must begin with `/`");
                } else if kind == "ImplementationSpecific" && path.contains(['*', '(', '[', '$', '|', '?']) {
                    written.refuse("it is taken as a prefix, not as a pattern: an HTTPRoute can have patterns");
                }
                add(
                    &entry.get("backend"),
                    host,
                    if kind == "Exact" { PathMatch::Exact(path) } else { PathMatch::Prefix(path) },
                );
            }
        }
    }
}
