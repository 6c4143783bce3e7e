//! The agent's certificate of the built-in CA as the certificate of its HTTPS port.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::inspect::CertificateInfo;
use crate::name::Role;

/// Maximum number of hosts in one certificate.
pub const MAX_HOSTS: usize = 64;

/// Filled by [`crate::AgentTls`] with each certificate that the agent gets, and read by the HTTPS port.
#[derive(Debug)]
pub struct ApiCertificate {
    hosts: Vec<String>,
    current: ArcSwapOption<CertifiedKey>,
    /// Whether a certificate was requested for `hosts`. Asking again would not change the answer.
    was_requested: AtomicBool,
}

impl ApiCertificate {
    /// `hosts` are the addresses and DNS names under which callers reach the API. Other text is dropped.
    pub(crate) fn new(hosts: &[String]) -> Self {
        let mut hosts: Vec<String> = hosts.iter().filter_map(|host| normalized(host)).collect();
        hosts.sort();
        hosts.dedup();
        Self { hosts, current: ArcSwapOption::empty(), was_requested: AtomicBool::new(false) }
    }

    /// The hosts that the certificate should be valid for.
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// The hosts that the present certificate is not valid for.
    pub fn missing_hosts(&self) -> Vec<&str> {
        let is_named = |info: &CertificateInfo, host: &String| {
            info.dns_names.contains(host) || host.parse().is_ok_and(|ip| info.ips.contains(&ip))
        };
        let info = self.info();
        let missing = self.hosts.iter().filter(|host| !info.as_ref().is_some_and(|info| is_named(info, host)));
        missing.map(String::as_str).collect()
    }

    /// Whether the certificate is from before the agent's addresses were changed, or HTTPS was switched on.
    pub(crate) fn is_outdated(&self) -> bool {
        !self.was_requested.load(Ordering::Relaxed) && !self.missing_hosts().is_empty()
    }

    pub(crate) fn mark_requested(&self) {
        self.was_requested.store(true, Ordering::Relaxed);
    }

    pub(crate) fn replace(&self, certified: CertifiedKey) {
        self.current.store(Some(Arc::new(certified)));
    }

    pub(crate) fn info(&self) -> Option<CertificateInfo> {
        CertificateInfo::of(self.current.load().as_ref()?.cert.first()?).ok()
    }
}

impl ResolvesServerCert for ApiCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.current.load_full()
    }
}

/// The hosts among `requested` that the CA vouches for. `source` is the address that the request came from.
///
/// Servers hold the CA's key, so they get any host. A client must not pass for a server, which is sent everyone's
/// tokens: it gets loopback and the address that it has shown to own.
pub fn granted_hosts(role: Role, requested: &[String], source: Option<IpAddr>) -> Vec<String> {
    let is_own = |host: &String| match host.parse::<IpAddr>() {
        Ok(ip) => ip.is_loopback() || Some(ip) == source.map(|source| source.to_canonical()),
        Err(_) => host == "localhost",
    };
    let valid = requested.iter().filter_map(|host| normalized(host));
    valid.filter(|host| role == Role::Server || is_own(host)).take(MAX_HOSTS).collect()
}

/// `None` unless `host` is one address or DNS name. Names below `nomad` state the role and region of an agent.
fn normalized(host: &str) -> Option<String> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return (!ip.is_unspecified()).then(|| ip.to_canonical().to_string());
    }
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    (ServerName::try_from(name.as_str()).is_ok() && !name.ends_with(".nomad")).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_only_hosts_that_are_surely_their_own() {
        let requested = [
            "10.0.0.1",
            "10.0.0.11",
            "127.0.0.1",
            "localhost",
            "Orch.example.org.",
            "server.global.nomad",
            "server.global.NOMAD.",
            "*.example.org",
            "a b",
            "0.0.0.0",
        ];
        let granted = |role| granted_hosts(role, &requested.map(String::from), "::ffff:10.0.0.11".parse().ok());
        assert_eq!(granted(Role::Client), ["10.0.0.11", "127.0.0.1", "localhost"]);
        assert_eq!(granted(Role::Server), ["10.0.0.1", "10.0.0.11", "127.0.0.1", "localhost", "orch.example.org"]);
    }
}
