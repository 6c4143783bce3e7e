//! Ingress: a proxy that brings requests from outside to services, by the routes that their tags declare.
//!
//! It is a process of its own, so that connections survive a restart of the agent. `keeper` is the agent's side: it starts the
//! process, sends it the services over `control`, and records its `traffic`. `process` is the proxy: `builder` makes a `table` of
//! the routes, `backend` chooses an instance, and `http`, `stream` and `datagram` carry the traffic. `steps` are what happens to
//! a `request` on its way, and `http1` or `http2` brings it to an instance.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod access_log;
mod agent_link;
mod auth_services;
pub mod backend;
mod body;
mod builder;
pub mod child;
mod connect;
mod control;
mod datagram;
mod http;
mod http1;
mod http2;
mod keeper;
pub mod meter;
mod metrics;
mod passwords;
mod path;
mod ports;
mod postgres;
mod process;
mod proxy_protocol;
mod redirect;
mod request;
mod response;
mod service;
mod socket;
mod steps;
mod stream;
mod table;
mod tls;
mod traffic;
mod transport;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use orch_ingress_tags::{IpNet, Operator};
use serde::{Deserialize, Serialize};

pub use self::http1::replay::{Replayed, replay_response};
pub use self::keeper::Keeper;
pub use self::process::{CHILD, REPLACE, child_main};
pub use self::transport::Transport;

/// A map that each request looks into. Clients cannot choose its keys, so a cheap hash is safe.
type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// How many entry points a proxy can have.
pub const MAX_ENTRY_POINTS: usize = 64;

/// Where the proxy listens, and what it serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    pub entry_points: Vec<EntryPoint>,
    /// The rule of services that ask for ingress without one. `{{ .Name }}` stands for the service's name.
    pub default_rule: Option<String>,
    /// Middlewares that tags can name, with their settings in the form of tags.
    pub middlewares: BTreeMap<String, Vec<String>>,
    /// TLS settings that tags can name, by name in lower case.
    pub transports: BTreeMap<String, Transport>,
    /// Proxies in front of this one, which are believed what they say about clients.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether each request is logged.
    pub access_log: bool,
    /// Threads that serve connections; `None` for half as many as there are cores.
    pub threads: Option<usize>,
    pub addresses: AddressPolicy,
}

/// An address that takes requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPoint {
    /// By which tags refer to it.
    pub name: String,
    pub address: SocketAddr,
    pub is_udp: bool,
    /// Whether connections are encrypted.
    pub is_tls: bool,
    /// The certificate for names that have none of their own. Without it, the proxy signs one.
    pub certificate: Option<CertificateFiles>,
}

/// A certificate in PEM files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Config {
    /// Checks the default rule and the middlewares.
    ///
    /// # Errors
    /// The reason why one cannot be used.
    pub fn check(&self) -> Result<(), String> {
        self.operator().check()
    }

    fn operator(&self) -> Operator {
        Operator {
            default_rule: self.default_rule.clone(),
            middlewares: self.middlewares.clone(),
            shared: BTreeMap::new(),
        }
    }

    fn trusts(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.trusted_proxies.iter().any(|network| network.contains(&address))
    }
}

/// The addresses at which a proxy may reach instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPolicy {
    /// Whether services can be at loopback addresses, as on a machine that has no others.
    pub serves_loopback: bool,
    /// Ports of agents, which no service may stand for.
    pub denied_ports: Vec<u16>,
}

impl AddressPolicy {
    /// Where an instance is reached. Jobs can state any address: it must not be one that only this machine reaches.
    pub fn address_of(&self, address: &str, port: u16) -> Result<SocketAddr, String> {
        let ip: IpAddr = address.parse().map_err(|_| format!("its address {address:?} is not an IP address"))?;
        let canonical = ip.to_canonical();
        let is_local = match canonical {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let is_refused = is_local
            || canonical.is_unspecified()
            || canonical.is_multicast()
            || canonical.is_loopback() && !self.serves_loopback;
        if is_refused {
            return Err(format!("{address} is not an address for services"));
        }
        match port {
            0 => Err("it has no port".to_owned()),
            port if self.denied_ports.contains(&port) => Err(format!("port {port} is an agent's")),
            port => Ok(SocketAddr::new(ip, port)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_cannot_stand_for_what_only_this_machine_reaches() {
        let config = AddressPolicy { denied_ports: vec![4646], serves_loopback: false };
        for (address, port, allowed) in [
            ("10.0.0.1", 80, true),
            ("2001:db8::1", 80, true),
            ("10.0.0.1", 4646, false),
            ("127.0.0.1", 80, false),
            ("::ffff:127.0.0.1", 80, false),
            ("169.254.169.254", 80, false),
            ("0.0.0.0", 80, false),
            ("internal.example", 80, false),
            ("", 80, false),
        ] {
            assert_eq!(config.address_of(address, port).is_ok(), allowed, "{address}:{port}");
        }
    }
}
