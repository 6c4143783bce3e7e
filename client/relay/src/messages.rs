//! The messages between agent and relay.
//!
//! Both sides are the same version of the program: a new one starts a relay of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use orch_catalog::ChangedServices;
use orch_model::AllocId;
use orch_model::ids::Secret;
use orch_model::load::{MeteredService, ServiceTraffic};
use orch_tls::MeshTrust;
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
    /// An allocation in the mesh, with its network namespace as the descriptor of this message.
    Member {
        alloc: AllocId,
        ports: BTreeMap<u16, SocketAddr>,
    },
    /// Remove all allocations but these from the mesh.
    RetainMembers(BTreeSet<AllocId>),
    /// The certificate of an allocation in the mesh.
    Certificate {
        alloc: AllocId,
        key: Secret<String>,
        chain: Arc<str>,
    },
    Trust(MeshTrust),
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
