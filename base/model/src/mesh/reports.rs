//! Questions to the relays of nodes, and their answers. None of them enters the log.

use std::net::SocketAddr;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::intention::MeshName;
use crate::NodeId;

/// Pairs in the metrics of a node, and in the graph. Further ones are counted as [`OTHER`].
pub const MAX_EDGES: usize = 1000;
pub const OTHER: &str = "other";

/// The calls from one caller to one callee.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct MeshEdge {
    /// The caller: its first service, else its job.
    pub source: MeshName,
    /// The callee.
    pub destination: MeshName,
    /// Connections and UDP flows that have begun, including failed and denied ones.
    pub connections: u64,
    /// HTTP requests, for a service with `orch_protocol`.
    pub requests: u64,
    /// Connections that found no instance, and requests with a status from 500.
    pub errors: u64,
    /// Connections and requests that were denied.
    pub denials: u64,
    /// Bytes in both directions.
    pub bytes: u64,
}

impl MeshEdge {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.connections = self.connections.saturating_add(other.connections);
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.denials = self.denials.saturating_add(other.denials);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// A step of a call, in their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckStepKind {
    #[default]
    Name,
    Rule,
    Link,
    Listener,
}

/// The result of one step of `orch mesh check`. A failed step is the last.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct CheckStep {
    /// `name`, `rule`, `link` or `listener`.
    pub step: CheckStepKind,
    /// Whether it has succeeded.
    pub passed: bool,
    /// What was found.
    pub detail: String,
}

/// Random bytes by which the two ends of a link through NAT find each other. It is used once.
pub type RendezvousToken = [u8; 16];

/// A node asks the servers for a connection to a node that it cannot dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RendezvousRequest {
    #[schemars(with = "String")]
    pub callee: NodeId,
    pub token: RendezvousToken,
    /// Whether both dial a hub. Otherwise the callee dials the asking node.
    pub via_hub: bool,
}

/// A server's order to the relay of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RendezvousOrder {
    /// Connect to the endpoint, show the token, and serve a link.
    Dial { endpoint: SocketAddr, token: RendezvousToken },
    /// As a hub, join the two connections that show the token.
    Join {
        token: RendezvousToken,
        /// Whether the hub probes idle connections every few seconds. It does not if an end has a `heartbeat_interval`.
        #[serde(default)]
        probes_often: bool,
    },
}
