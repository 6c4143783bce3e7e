//! The messages between agent and relay.
//!
//! Both sides are the same version of the program: a new one starts a relay of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_catalog::ChangedServices;
use orch_model::AllocId;
use orch_model::ids::Secret;
use orch_model::load::{MeteredService, ServiceTraffic};
use orch_model::mesh::{CheckStep, RendezvousOrder, RendezvousRequest, RendezvousToken};
use orch_proxy::AddressPolicy;
use orch_proxy::unreachable::UnreachableInstance;
use orch_tls::MeshTrust;
use serde::{Deserialize, Serialize};

use crate::listener::Purpose;
use crate::mesh::member::MemberSpec;
use crate::mesh::rendezvous::RendezvousAnswer;
use crate::traffic::EdgeReport;

/// Messages that each side reads before it handles them.
pub(crate) const READ_AHEAD: usize = 64;

/// The allocation behind an address.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Owner {
    pub alloc: AllocId,
    /// Of its job.
    pub namespace: String,
}

/// The settings of the relay. A change starts a new process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RelayConfig {
    pub addresses: AddressPolicy,
    /// The least time between two keep-alives on a link, for a node that saves traffic.
    pub keep_alive: Duration,
    pub is_hub: bool,
}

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
    /// An allocation in the mesh, with its network namespace as the descriptor of this message. The ingress has none.
    Member {
        alloc: AllocId,
        spec: Arc<MemberSpec>,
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
    Owners(BTreeMap<IpAddr, Owner>),
    Services(ChangedServices),
    /// Services from the agent's disk. What the relay knows already may be newer, so it stays.
    SavedServices(ChangedServices),
    /// The metered services that the relay follows.
    Metered(Vec<MeteredService>),
    NodeAddress {
        name: String,
        address: Option<IpAddr>,
    },
    /// With a number, which the answer repeats.
    Question(u64, Question),
    /// The servers' answer to [`RelayMessage::Rendezvous`].
    Rendezvous(RendezvousToken, RendezvousAnswer),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    Check { alloc: AllocId, host: String, port: u16 },
    Rendezvous(RendezvousOrder),
}

/// Only the answer to a check has steps.
pub(crate) type Answer = Result<Vec<CheckStep>, String>;

/// A message of the relay.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RelayMessage {
    /// Send these services, and each change. Replaces the earlier list. Services with version 0 are unknown to the relay.
    Follow(BTreeMap<String, u64>),
    NodeAddress(String),
    /// Pass this report on to the leader.
    Traffic(Vec<ServiceTraffic>),
    /// The calls since the last report, and the instances to which it cannot connect.
    Calls(Vec<EdgeReport>, Vec<UnreachableInstance>),
    /// Show this sentence among the events of an allocation.
    Denied(AllocId, String),
    Answer(u64, Answer),
    /// Pass this request on to a server.
    Rendezvous(RendezvousRequest),
}
