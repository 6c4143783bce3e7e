//! Network policy of a program: the sockets that it may use and the host names that it may resolve.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use wasmtime::component::{HasData, Resource};
use wasmtime_wasi::p2::bindings::sockets::ip_name_lookup::{self, ResolveAddressStream};
use wasmtime_wasi::p2::bindings::sockets::network::{self, ErrorCode, IpAddress, Network};
use wasmtime_wasi::p2::{DynPollable, SocketError};
use wasmtime_wasi::sockets::{SocketAddrUse, WasiSocketsCtxView};

use crate::hosts::HostPattern;

/// Time for which resolved addresses are cached.
const CACHE_TIME: Duration = Duration::from_secs(30);
/// Maximum number of entries in the sets of names, which the program can fill.
const MAX_NAMES: usize = 1024;

/// Decides which hosts a program may connect to, and on which ports it may listen.
///
/// Programs connect to IP addresses. An address is also allowed if a name that the patterns allow resolves to it.
#[derive(Debug)]
pub(super) struct NetworkPolicy {
    allowed: Vec<HostPattern>,
    /// Ports of the task.
    ports: Vec<u16>,
    /// Allowed names that the program has resolved. Patterns like `*.domain` do not contain the names themselves.
    looked_up: Mutex<BTreeSet<String>>,
    /// Resolved addresses, by name.
    addresses: Mutex<HashMap<String, (Instant, Vec<IpAddr>)>>,
    /// Messages about destinations that were logged already.
    logged: Mutex<BTreeSet<String>>,
}

impl NetworkPolicy {
    pub(super) fn new(allowed: Vec<HostPattern>, ports: Vec<u16>) -> Self {
        Self { allowed, ports, looked_up: Mutex::default(), addresses: Mutex::default(), logged: Mutex::default() }
    }

    /// Whether connections to the host `name` are allowed on `port`.
    pub(super) fn allows(&self, name: &str, port: u16) -> bool {
        self.allowed.iter().any(|pattern| pattern.allows(name, port))
    }

    /// Logs a denied connection to the task's stderr, once per destination: the program only gets an error code.
    pub(super) fn log_denied(&self, destination: impl fmt::Display) {
        self.log_once(format!("connection to {destination} denied: add it to allowed_hosts in the task's config"));
    }

    /// Logs a message unless it was logged before.
    pub(super) fn log_once(&self, text: String) {
        let mut logged = self.logged.lock();
        if logged.len() < MAX_NAMES && !logged.contains(&text) {
            super::status::log(&text);
            logged.insert(text);
        }
    }

    /// Whether any outgoing connections are allowed.
    pub(super) fn allows_any(&self) -> bool {
        !self.allowed.is_empty()
    }

    /// Whether `operation` is allowed with `address`.
    pub(super) async fn allows_socket(&self, address: SocketAddr, operation: SocketAddrUse) -> bool {
        let is_task_port = self.ports.contains(&address.port());
        match operation {
            // Outgoing connections need a local port, which the system chooses.
            SocketAddrUse::TcpBind | SocketAddrUse::UdpBind => {
                is_task_port || (address.port() == 0 && self.allows_any())
            }
            SocketAddrUse::TcpListen => is_task_port,
            SocketAddrUse::TcpAccept => true,
            SocketAddrUse::UdpReceive => !self.ports.is_empty() || self.allows_address(address).await,
            SocketAddrUse::TcpConnect | SocketAddrUse::UdpSend => {
                let allowed = self.allows_address(address).await;
                if !allowed {
                    self.log_denied(address);
                }
                allowed
            }
        }
    }

    /// Whether `address` is allowed itself, or as the address of an allowed name.
    async fn allows_address(&self, address: SocketAddr) -> bool {
        if self.allowed.iter().any(|pattern| pattern.allows_address(address)) {
            return true;
        }
        let looked_up: Vec<String> = self.looked_up.lock().iter().cloned().collect();
        let names = self.allowed.iter().filter_map(|pattern| pattern.name().map(str::to_owned)).chain(looked_up);
        let names: BTreeSet<String> = names.filter(|name| self.allows(name, address.port())).collect();
        for name in names {
            if self.resolve(&name).await.contains(&address.ip().to_canonical()) {
                return true;
            }
        }
        false
    }

    async fn resolve(&self, name: &str) -> Vec<IpAddr> {
        let cached = self.addresses.lock().get(name).cloned();
        if let Some((resolved_at, addresses)) = cached
            && resolved_at.elapsed() < CACHE_TIME
        {
            return addresses;
        }
        let found = tokio::net::lookup_host((name, 0)).await;
        let addresses: Vec<IpAddr> =
            found.map(|found| found.map(|address| address.ip().to_canonical()).collect()).unwrap_or_default();
        let entry = (Instant::now(), addresses.clone());
        self.addresses.lock().insert(name.to_owned(), entry);
        addresses
    }

    /// Whether `name` may be resolved. Remembers allowed names for later connections to their addresses.
    pub(super) fn allows_lookup(&self, name: &str) -> bool {
        let allowed = self.allowed.iter().any(|pattern| pattern.allows_lookup(name));
        if allowed {
            let mut looked_up = self.looked_up.lock();
            if looked_up.len() < MAX_NAMES {
                looked_up.insert(name.to_ascii_lowercase());
            }
        } else {
            self.log_denied(name);
        }
        allowed
    }
}

/// Replaces wasmtime's lookup of host names by one that only resolves allowed names. Otherwise a program could send
/// data to any domain in the names that it looks up.
pub(super) struct NameLookup;

impl HasData for NameLookup {
    type Data<'a> = NameLookupView<'a>;
}

pub(super) struct NameLookupView<'a> {
    pub(super) inner: WasiSocketsCtxView<'a>,
    pub(super) policy: &'a NetworkPolicy,
}

impl network::Host for NameLookupView<'_> {
    fn convert_error_code(&mut self, error: SocketError) -> wasmtime::Result<ErrorCode> {
        self.inner.convert_error_code(error)
    }

    fn network_error_code(&mut self, error: Resource<wasmtime::Error>) -> wasmtime::Result<Option<ErrorCode>> {
        self.inner.network_error_code(error)
    }
}

impl network::HostNetwork for NameLookupView<'_> {
    fn drop(&mut self, network: Resource<Network>) -> wasmtime::Result<()> {
        network::HostNetwork::drop(&mut self.inner, network)
    }
}

impl ip_name_lookup::Host for NameLookupView<'_> {
    fn resolve_addresses(
        &mut self,
        network: Resource<Network>,
        name: String,
    ) -> Result<Resource<ResolveAddressStream>, SocketError> {
        if !self.policy.allows_lookup(&name) {
            return Err(ErrorCode::AccessDenied.into());
        }
        self.inner.resolve_addresses(network, name)
    }
}

impl ip_name_lookup::HostResolveAddressStream for NameLookupView<'_> {
    fn resolve_next_address(
        &mut self,
        stream: Resource<ResolveAddressStream>,
    ) -> Result<Option<IpAddress>, SocketError> {
        self.inner.resolve_next_address(stream)
    }

    fn subscribe(&mut self, stream: Resource<ResolveAddressStream>) -> wasmtime::Result<Resource<DynPollable>> {
        ip_name_lookup::HostResolveAddressStream::subscribe(&mut self.inner, stream)
    }

    fn drop(&mut self, stream: Resource<ResolveAddressStream>) -> wasmtime::Result<()> {
        ip_name_lookup::HostResolveAddressStream::drop(&mut self.inner, stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(allowed: &[&str], ports: &[u16]) -> NetworkPolicy {
        NetworkPolicy::new(allowed.iter().map(|text| text.parse().unwrap()).collect(), ports.to_vec())
    }

    #[tokio::test]
    async fn programs_listen_on_ports_of_the_task_and_connect_to_allowed_hosts() {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap();
        let closed = policy(&[], &[8080]);
        assert!(closed.allows_socket(address("0.0.0.0:8080"), SocketAddrUse::TcpListen).await);
        for (text, operation) in [
            ("0.0.0.0:8081", SocketAddrUse::TcpBind),
            ("0.0.0.0:0", SocketAddrUse::TcpBind),
            ("0.0.0.0:50000", SocketAddrUse::TcpListen),
            ("127.0.0.1:80", SocketAddrUse::TcpConnect),
            ("127.0.0.1:53", SocketAddrUse::UdpSend),
        ] {
            assert!(!closed.allows_socket(address(text), operation).await, "{text} {operation:?}");
        }
        let open = policy(&["10.0.0.0/8:80", "localhost:90"], &[]);
        assert!(open.allows_socket(address("10.1.1.1:80"), SocketAddrUse::TcpConnect).await);
        assert!(open.allows_socket(address("127.0.0.1:90"), SocketAddrUse::TcpConnect).await);
        assert!(!open.allows_socket(address("127.0.0.1:91"), SocketAddrUse::TcpConnect).await);
        assert!(!open.allows_socket(address("10.1.1.1:81"), SocketAddrUse::TcpConnect).await);
        assert!(open.allows_lookup("LOCALHOST") && !open.allows_lookup("data.in.a.name.example"));
    }
}
