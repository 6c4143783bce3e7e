//! Ingress: a proxy that brings requests from outside to services, by the routes that their tags declare.
//!
//! The proxy is a process of its own, so that connections survive a restart of the agent.
//!
//! - `keeper` is the agent's side: it starts the process, sends it the services in `messages`, and records `metrics`.
//! - `process` is the proxy. Its `agent_link` has `builder` make a new `table` of routes from each update.
//! - `http`, `stream` and `datagram` carry the traffic. Begin with `http`: a `request` finds its route, passes each `middleware`,
//!   and goes to an instance through [`orch_proxy::dispatch`].
//!
//! Traffic never passes through the agent. The proxy gets services from the agent over a Unix socket, and goes on with
//! the last ones while the agent is away. The proxy binds its own listeners; the agent keeps copies of them, and gives
//! those to the next proxy after a crash.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod access_log;
mod agent_link;
mod auth_services;
mod builder;
mod datagram;
mod hosts;
mod http;
mod keeper;
mod mesh;
mod messages;
mod metrics;
mod middleware;
mod path;
mod ports;
mod postgres;
mod process;
mod proxy_protocol;
mod request;
mod response;
mod service;
mod socket;
mod stream;
mod table;
mod tls;
mod traffic;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use orch_ingress_tags::{IpNet, Operator, PublishedEntryPoint};
use orch_model::service::{ENTRY_POINTS_ATTRIBUTE, MIDDLEWARES_ATTRIBUTE};
use orch_proxy::AddressPolicy;
use orch_proxy::transport::Transport;
use serde::{Deserialize, Serialize};

pub use self::keeper::Keeper;
pub use self::process::{CHILD, REPLACE, child_main};

/// How many entry points a proxy can have. Each has a bit in a `u64`, and all their sockets are passed in one message.
pub const MAX_ENTRY_POINTS: usize = 64;
const _: () = assert!(MAX_ENTRY_POINTS <= orch_proxy::link::descriptors::MAX_COUNT);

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
    /// Proxies in front of this one, whose forwarding headers and PROXY headers are believed.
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
    /// The name by which tags refer to the entry point.
    pub name: String,
    pub address: SocketAddr,
    pub is_udp: bool,
    /// Whether connections are encrypted.
    pub is_tls: bool,
    /// The certificate for names that have none of their own. Without it, the proxy signs one.
    pub certificate: Option<CertificateFiles>,
}

impl EntryPoint {
    fn published(&self) -> PublishedEntryPoint {
        PublishedEntryPoint { name: self.name.clone(), address: self.address, is_tls: self.is_tls, is_udp: self.is_udp }
    }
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

    /// What the node tells the servers about its proxy.
    pub fn node_attributes(&self) -> BTreeMap<String, String> {
        let entry_points: Vec<_> =
            self.entry_points.iter().map(|entry_point| entry_point.published().to_string()).collect();
        let middlewares: Vec<_> = self.operator().middlewares.into_keys().collect();
        let lists = [(ENTRY_POINTS_ATTRIBUTE, entry_points), (MIDDLEWARES_ATTRIBUTE, middlewares)].into_iter();
        lists.filter(|(_, list)| !list.is_empty()).map(|(name, list)| (name.to_owned(), list.join(","))).collect()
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
