//! The keys in the `meta` of a service that change how the mesh calls it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Nanos;
use crate::job::Service;
use crate::naming::is_dns_name;

/// The network mode of a group that joins the mesh: `bridge`, plus an address in the mesh.
pub const MESH_MODE: &str = "mesh";

/// Scopes of all services of a group.
pub const MAX_SCOPES: usize = 32;
const MAX_SCOPE_BYTES: usize = 128;
const MAX_MAPPED_PORTS: usize = 100;
const MAX_ALIASES: usize = 32;

const HTTP_PROTOCOLS: [&str; 3] = ["http", "http2", "grpc"];

type Meta = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshOptions {
    /// Ports of the service's address, each with the port of the instances to which it leads.
    pub ports: Vec<(u16, u16)>,
    /// If it has any, only groups in one of them see the service.
    pub scopes: BTreeSet<String>,
    /// Whether its name answers with the addresses of its instances.
    pub is_headless: bool,
    /// Whether only instances on the caller's node count.
    pub is_local: bool,
    /// Set if calls to its port are balanced by request.
    pub http: Option<HttpOptions>,
    /// Further names of the service, each with a dot.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub aliases: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpOptions {
    /// Statuses after which an idempotent request is repeated.
    pub retried_statuses: BTreeSet<u16>,
    /// Limit for the head of a response.
    pub timeout: Option<Nanos>,
}

impl MeshOptions {
    pub const KEYS: [&'static str; 8] = [
        "orch_ports",
        "orch_scope",
        "orch_headless",
        "orch_local",
        "orch_protocol",
        "orch_retry",
        "orch_timeout",
        "orch_aliases",
    ];

    /// The error names the key.
    pub fn parse(service: &Service) -> Result<Self, String> {
        let meta = &service.meta;
        let scopes = Self::scopes_in(meta);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if scopes.iter().any(|scope| scope.len() > MAX_SCOPE_BYTES || !scope.bytes().all(is_allowed)) {
            return Err(format!(
                "`orch_scope` must list names of up to {MAX_SCOPE_BYTES} letters, digits, `-`, `_` and `.`"
            ));
        }
        Ok(Self {
            ports: Self::ports_in(meta)?,
            scopes,
            is_headless: flag(meta, "orch_headless")?,
            is_local: flag(meta, "orch_local")?,
            http: http(service)?,
            aliases: Self::aliases_in(meta)?,
        })
    }

    pub fn scopes_in(meta: &Meta) -> BTreeSet<String> {
        // One more than the limit, so that admission notices it.
        list(meta, "orch_scope").take(MAX_SCOPES + 1).map(str::to_owned).collect()
    }

    pub fn aliases_in(meta: &Meta) -> Result<BTreeSet<String>, String> {
        let mut aliases = BTreeSet::new();
        for alias in list(meta, "orch_aliases").map(|alias| alias.to_ascii_lowercase().replace('_', "-")) {
            let is_in_own_zone =
                [".consul", ".nomad", ".svc", ".cluster.local"].iter().any(|zone| alias.ends_with(zone));
            if !alias.contains('.') || !is_dns_name(&alias) || is_in_own_zone {
                return Err("`orch_aliases` must list host names with a dot, outside the zones of the cluster: \
                            for a name without a dot, add a service"
                    .to_owned());
            }
            aliases.insert(alias);
            if aliases.len() > MAX_ALIASES {
                return Err(format!("`orch_aliases` lists at most {MAX_ALIASES} names"));
            }
        }
        Ok(aliases)
    }

    pub fn is_local_in(meta: &Meta) -> bool {
        flag(meta, "orch_local") == Ok(true)
    }

    pub fn ports_in(meta: &Meta) -> Result<Vec<(u16, u16)>, String> {
        let mut ports = BTreeMap::new();
        for pair in list(meta, "orch_ports") {
            let port = |text: &str| text.trim().parse().ok().filter(|port: &u16| *port > 0);
            let pair = pair.split_once(':').and_then(|(from, to)| port(from).zip(port(to)));
            let (from, to) = pair.ok_or("`orch_ports` must list pairs of ports, such as \"80:8080,443:8443\"")?;
            if ports.insert(from, to).is_some() || ports.len() > MAX_MAPPED_PORTS {
                return Err(format!("`orch_ports` maps at most {MAX_MAPPED_PORTS} ports, each once"));
            }
        }
        Ok(ports.into_iter().collect())
    }
}

fn list<'a>(meta: &'a Meta, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    meta.get(key).into_iter().flat_map(|text| text.split(',')).map(str::trim).filter(|item| !item.is_empty())
}

fn flag(meta: &Meta, key: &str) -> Result<bool, String> {
    meta.get(key).map_or(Ok(false), |text| text.parse().map_err(|_| format!("`{key}` must be \"true\" or \"false\"")))
}

fn http(service: &Service) -> Result<Option<HttpOptions>, String> {
    let meta = &service.meta;
    let of_sidecar = || service.sidecar_proxy()?.config.get("protocol")?.as_str();
    let is_http = match meta.get("orch_protocol").map(String::as_str) {
        Some("tcp") => false,
        Some(protocol) if HTTP_PROTOCOLS.contains(&protocol) => true,
        Some(_) => return Err("`orch_protocol` must be one of tcp, http, http2, grpc".to_owned()),
        None => of_sidecar().is_some_and(|protocol| HTTP_PROTOCOLS.contains(&protocol)),
    };
    if !is_http {
        let unused = ["orch_retry", "orch_timeout"].into_iter().find(|key| meta.contains_key(*key));
        return unused.map_or(Ok(None), |key| Err(format!("`{key}` needs `orch_protocol = \"http\"`")));
    }
    if meta.contains_key("orch_protocol") && service.published_label().is_empty() {
        return Err("`orch_protocol` applies to the port of the service: set `port`".to_owned());
    }
    let statuses = list(meta, "orch_retry").map(|text| text.parse().ok().filter(|status| (400..600).contains(status)));
    let retried_statuses = statuses.collect::<Option<_>>().ok_or("`orch_retry` must list statuses from 400 to 599")?;
    let timeout = meta.get("orch_timeout").map(|text| {
        text.parse()
            .ok()
            .filter(|timeout| *timeout > Nanos::ZERO)
            .ok_or("`orch_timeout` must be a duration such as \"5s\"")
    });
    Ok(Some(HttpOptions { retried_statuses, timeout: timeout.transpose()? }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(key: &str, value: &str) -> Result<MeshOptions, String> {
        let meta = [("orch_protocol", "http"), (key, value)].map(|(key, value)| (key.to_owned(), value.to_owned()));
        MeshOptions::parse(&Service { port_label: "80".into(), meta: meta.into(), ..Service::default() })
    }

    #[test]
    fn lists_may_have_spaces() {
        assert_eq!(parse("orch_ports", "443 : 8443, 80:8080,").unwrap().ports, [(80, 8080), (443, 8443)]);
        assert_eq!(parse("orch_retry", "502, 503").unwrap().http.unwrap().retried_statuses, [502, 503].into());
    }

    #[test]
    fn an_error_names_its_key() {
        for key in MeshOptions::KEYS {
            assert!(parse(key, "${NOMAD_META_x}").unwrap_err().contains(key), "{key}");
        }
        assert!(parse("orch_ports", "80:1,80:2").is_err());
        let mapping = |count: u16| (1..=count).map(|port| format!("{port}:1")).collect::<Vec<_>>().join(",");
        assert_eq!([100, 101].map(|count| parse("orch_ports", &mapping(count)).is_ok()), [true, false]);
    }
}
