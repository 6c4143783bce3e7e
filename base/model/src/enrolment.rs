//! The agents that belong to a cluster, and the authorities that issue their certificates.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, RaftId, StateIndex};
use crate::keyring::Sealed;
use crate::time::Timestamp;

/// An agent of the cluster. An agent that is both server and client counts as two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentId {
    Server(RaftId),
    Client(NodeId),
}

impl fmt::Display for AgentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(id) => write!(f, "server {id}"),
            Self::Client(id) => write!(f, "node {id}"),
        }
    }
}

/// An agent that has a certificate. The record outlives the node's record, so that a node can return after years.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolledAgent {
    pub id: AgentId,
    pub name: String,
    /// The hash of its public key. Certificates are issued for this key only.
    pub key: [u8; 32],
    /// The node pool of a client, unless any will do.
    #[serde(default)]
    pub node_pool: String,
    /// Whether its connections are refused.
    #[serde(default)]
    pub is_revoked: bool,
    pub enrolled_at: Timestamp,
    /// Whether a server has become a member of the cluster since. Its certificate ends when it is removed.
    #[serde(default)]
    pub has_joined: bool,
    /// The authority that has signed its newest certificate, by the index of its creation.
    #[serde(default)]
    pub authority: StateIndex,
    #[serde(default)]
    pub create_index: StateIndex,
    #[serde(default)]
    pub modify_index: StateIndex,
}

/// A certificate authority of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// Its certificate, in PEM.
    pub certificate: String,
    /// Its private key.
    pub key: Sealed,
    /// The authorities that it replaces, the oldest first.
    #[serde(default)]
    pub predecessors: Vec<FormerAuthority>,
    pub created_at: Timestamp,
    #[serde(default)]
    pub create_index: StateIndex,
}

/// A certificate authority that was replaced, or the CA of a cluster whose backup was restored here.
///
/// Agents that were away since then know no other CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerAuthority {
    /// Its certificate, in PEM.
    pub certificate: String,
    /// Its private key.
    pub key: Sealed,
    /// The certificate, in PEM, that it has signed for its successor. `None` if no server could use its key yet.
    pub cross_signed: Option<String>,
}

/// The agents that must have a certificate to connect. It is only ever raised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificatesRequired {
    #[default]
    None,
    /// Servers. Clients may predate certificates.
    Servers,
    All,
}

impl CertificatesRequired {
    pub const fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }
}

/// A token with which agents join. The cluster knows the hash of its secret only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The SHA-256 hash of its secret.
    pub secret: [u8; 32],
    /// Whether the token admits servers instead of clients.
    pub for_servers: bool,
    /// The node pool of the clients; empty for any.
    pub node_pool: String,
    /// The name of the agent; empty for any.
    pub agent_name: String,
    /// How many more agents may join with it.
    pub uses: u32,
    /// How many more clients may join with a token for servers, if it is for agents that are both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_uses: Option<u32>,
    pub expires_at: Timestamp,
}

impl JoinToken {
    /// Why the token does not admit `agent` at the time `now`, if it does not.
    pub fn refuses(&self, agent: &EnrolledAgent, now: Timestamp) -> Option<&'static str> {
        let is_server = matches!(agent.id, AgentId::Server(_));
        let differs = |wanted: &str, given: &str| !wanted.is_empty() && wanted != given;
        let client_uses = self.client_uses.filter(|_| !is_server);
        if self.expires_at <= now {
            Some("has expired")
        } else if client_uses.unwrap_or(self.uses) == 0 {
            Some("has been used already")
        } else if self.for_servers != is_server && client_uses.is_none() {
            Some(if is_server { "is for clients, not for servers" } else { "is for servers, not for clients" })
        } else if !is_server && differs(&self.node_pool, &agent.node_pool) {
            Some("is for another node pool")
        } else if differs(&self.agent_name, &agent.name) {
            Some("is for an agent with another name")
        } else {
            None
        }
    }

    /// The token after it has admitted `agent`.
    #[must_use]
    pub fn used_by(&self, agent: AgentId) -> Self {
        match (agent, self.client_uses) {
            (AgentId::Client(_), Some(uses)) => Self { client_uses: Some(uses.saturating_sub(1)), ..self.clone() },
            (AgentId::Client(_) | AgentId::Server(_), _) => Self { uses: self.uses.saturating_sub(1), ..self.clone() },
        }
    }
}
