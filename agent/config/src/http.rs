//! Builds the configuration of the HTTP API.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use orch_http::{AccessMode, AclSettings, SearchSettings, UiSettings};
use orch_tls::MAX_HOSTS;

use crate::autoscaler::JOB_MAX_COUNT;
use crate::common::CommonSettings;
use crate::https::{self, HttpsConfig};
use crate::merged::MergedSettings;
use crate::ui;

/// Configuration of the HTTP API.
#[derive(Debug, Clone)]
pub struct HttpConfig {
    /// Addresses to listen on. Port 0 means any free port.
    pub listen: Vec<SocketAddr>,
    /// Advertised host and port. Port 0 means the port it listens on.
    pub advertise: (String, u16),
    /// Default and longest validity of introduction tokens.
    pub introduction_ttl: (Duration, Duration),
    /// HTTPS settings; `None` serves plain HTTP.
    pub https: Option<HttpsConfig>,
    /// Limit of connections per client address.
    pub connections: ConnectionLimit,
    /// Names of the agent and its machine, which requests may use as `Host`.
    pub own_names: Vec<String>,
    /// Further accepted values of `Host`, as `host` or `host:port`. Web pages of these hosts may also write.
    pub allowed_hosts: Vec<String>,
    /// Headers to add to each response.
    pub response_headers: Vec<(String, String)>,
    /// Settings of the web UI. The binary adds its files.
    pub ui: UiSettings,
    /// Settings of access control.
    pub acl: AclSettings,
    /// The issuer in the tokens of tasks, a URL.
    pub oidc_issuer: Option<String>,
    /// Whether to serve metrics in the Prometheus format.
    pub prometheus: bool,
    /// Whether to serve profiles and facts about the machine without access control.
    pub debug: bool,
    /// Settings of the fuzzy search.
    pub search: SearchSettings,
    /// Default priority of jobs.
    pub job_default_priority: i64,
    /// Maximum priority of jobs.
    pub job_max_priority: i64,
    /// Maximum number of allocations of a job, over all its groups; 0 is unlimited.
    pub job_max_count: i64,
}

/// Limit of simultaneous connections per client address. Further connections get status 429 and are closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimit {
    /// Maximum number of connections; 0 is unlimited. Default 100.
    pub per_client: usize,
    /// Whether the limit applies to loopback addresses, too: only if the operator has set one.
    ///
    /// By default it would not help, since a local process can use any number of loopback addresses, and it would
    /// hinder local proxies, which connect for many clients.
    pub for_loopback: bool,
}

fn connections(merged: &mut MergedSettings) -> ConnectionLimit {
    let given = merged.int("limits.http_max_conns_per_client", 0, i64::MAX);
    ConnectionLimit { per_client: given.unwrap_or(100), for_loopback: given.is_some() }
}

/// What `acl.enabled` asks for.
pub(crate) fn access_mode(merged: &MergedSettings) -> AccessMode {
    match merged.bool("acl.enabled") {
        Some(true) => AccessMode::Secured,
        Some(false) => AccessMode::Open,
        None => AccessMode::Private,
    }
}

fn acl(merged: &MergedSettings) -> AclSettings {
    let defaults = AclSettings::default();
    let token_ttl = merged.duration("acl.token_ttl").unwrap_or(defaults.cache_ttl);
    // One answer of a server holds token, policies and roles. A long `policy_ttl` must not keep a deleted token valid.
    let other_ttls = ["acl.policy_ttl", "acl.role_ttl"].into_iter().filter_map(|key| merged.duration(key));
    AclSettings {
        mode: access_mode(merged),
        cache_ttl: other_ttls.fold(token_ttl, Duration::min),
        min_expiration: merged.duration("acl.token_min_expiration_ttl").unwrap_or(defaults.min_expiration),
        max_expiration: merged.duration("acl.token_max_expiration_ttl").unwrap_or(defaults.max_expiration),
        remote_bootstrap: merged.bool("acl.remote_bootstrap").unwrap_or(defaults.remote_bootstrap),
    }
}

fn search(merged: &mut MergedSettings) -> SearchSettings {
    let defaults = SearchSettings::default();
    // Generated files write 0 for a default.
    let mut number = |key: &str| merged.int::<usize>(key, 0, i64::MAX).filter(|number| *number > 0);
    SearchSettings {
        limit_query: number("server.search.limit_query").unwrap_or(defaults.limit_query),
        limit_results: number("server.search.limit_results").unwrap_or(defaults.limit_results),
        min_term_length: number("server.search.min_term_length").unwrap_or(defaults.min_term_length),
        is_fuzzy_enabled: merged.bool("server.search.fuzzy_enabled").unwrap_or(defaults.is_fuzzy_enabled),
    }
}

fn oidc_issuer(merged: &mut MergedSettings) -> Option<String> {
    let issuer = merged.text("server.oidc_issuer").filter(|issuer| !issuer.is_empty())?.to_owned();
    if !issuer.starts_with("https://") && !issuer.starts_with("http://") {
        merged
            .problems
            .push(format!("`server.oidc_issuer` must be a URL such as https://orch.example.org, not {issuer:?}"));
    }
    Some(issuer)
}

/// Host and port of `given`, which may also be an origin such as `https://ui.example.org/`.
fn authority(given: &str) -> String {
    let authority = given.split_once("://").map_or(given, |(_, authority)| authority);
    authority.trim_end_matches('/').to_owned()
}

/// The host of `host`, `host:port` or `[address]:port`.
fn without_port(authority: &str) -> &str {
    match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']').map_or(bracketed, |(address, _)| address),
        None => authority.split_once(':').map_or(authority, |(host, _)| host),
    }
}

pub(crate) fn build(merged: &mut MergedSettings, common: &CommonSettings<'_>) -> HttpConfig {
    let CommonSettings { name, addresses, host, dev, .. } = common;
    let max_priority: i64 = merged.int("server.job_max_priority", 100, 32_766).unwrap_or(100);
    let default_priority = merged.int("server.job_default_priority", 50, max_priority).unwrap_or(50);
    let own_names: Vec<String> = [name, &host.hostname, &addresses.http_advertise.0].map(String::clone).into();
    let allowed_hosts: Vec<String> = merged.list("http_allowed_hosts").iter().map(|given| authority(given)).collect();
    let is_server = merged.bool("server.enabled").unwrap_or(*dev);
    let names = own_names.iter().map(String::as_str).chain(allowed_hosts.iter().map(|given| without_port(given)));
    // The built-in CA gives no DNS names to clients.
    let names =
        names.filter(|name| is_server || name.parse::<IpAddr>().is_ok()).chain(["localhost", "127.0.0.1", "::1"]);
    let mut hosts: BTreeSet<String> = names.map(str::to_owned).collect();
    hosts.extend(addresses.http.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string()));
    if is_server && addresses.http.iter().any(|address| address.ip().is_unspecified()) {
        let up = host.interfaces.iter().filter(|interface| interface.up);
        let own = up.flat_map(|interface| &interface.addresses).map(|(ip, _)| ip);
        let routed = own.filter(|ip| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()));
        hosts.extend(routed.map(IpAddr::to_string).take(MAX_HOSTS.saturating_sub(hosts.len())));
    }
    HttpConfig {
        listen: addresses.http.clone(),
        advertise: addresses.http_advertise.clone(),
        https: https::build(merged, &addresses.http, hosts.into_iter().collect()),
        introduction_ttl: (
            merged.duration("server.client_introduction.default_identity_ttl").unwrap_or(Duration::from_secs(300)),
            merged.duration("server.client_introduction.max_identity_ttl").unwrap_or(Duration::from_secs(1800)),
        ),
        connections: connections(merged),
        own_names,
        allowed_hosts,
        response_headers: merged.map("http_api_response_headers").into_iter().collect(),
        ui: ui::build(merged),
        acl: acl(merged),
        oidc_issuer: oidc_issuer(merged),
        prometheus: merged.bool("telemetry.prometheus_metrics").unwrap_or(*dev),
        debug: merged.bool("enable_debug").unwrap_or(*dev),
        search: search(merged),
        job_default_priority: default_priority,
        job_max_priority: max_priority,
        job_max_count: merged.int("server.job_max_count", 0, i64::MAX).unwrap_or(JOB_MAX_COUNT),
    }
}
