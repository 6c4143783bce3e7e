//! The messages between agent and relay.
//!
//! Both sides are the same version of the program: a new one starts a relay of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orch_catalog::ChangedServices;
use orch_model::load::{MeteredService, ServiceTraffic};
use serde::{Deserialize, Serialize};

use crate::listener::Purpose;

/// Messages that each side reads before it handles them.
pub(crate) const READ_AHEAD: usize = 64;

/// A message of the agent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AgentMessage {
    /// Serve the sockets that come with this message, in place of earlier ones with this ID.
    Listen {
        id: String,
        purpose: Purpose,
    },
    /// Close all listeners but these.
    Retain(BTreeSet<String>),
    /// The namespaces of the jobs behind addresses.
    Owners(BTreeMap<IpAddr, String>),
    Services(ChangedServices),
    /// The metered services that upstreams name.
    Metered(Vec<MeteredService>),
    NodeAddress {
        name: String,
        address: Option<IpAddr>,
    },
}

/// A message of the relay.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RelayMessage {
    /// Send these services, and each change. Replaces the earlier list. Services with version 0 are unknown to the relay.
    Follow(BTreeMap<String, u64>),
    NodeAddress(String),
    /// Pass this report on to the leader.
    Traffic(Vec<ServiceTraffic>),
}
