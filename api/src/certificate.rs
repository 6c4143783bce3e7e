//! Certificates of agents, and tokens with which agents join.

use orch_go_json::GoJson;

use crate::acl::{AclPolicy, AclToken, TextDuration};
use crate::json::Time;

/// The certificate authorities of the cluster, and the agents that have certificates.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClusterCertificates {
    /// The authorities, the oldest first. The newest issues certificates.
    pub authorities: Vec<AuthorityCertificate>,
    /// The agents that must have a certificate: `none`, `servers` or `all`.
    pub required: String,
    /// The agents that have certificates.
    pub agents: Vec<CertifiedAgent>,
}

/// A certificate authority.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AuthorityCertificate {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The SHA-256 hash of its public key. Join tokens contain it.
    pub fingerprint: String,
    /// When it was created.
    pub create_time: Time,
}

/// An agent that has a certificate.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CertifiedAgent {
    /// The ID of the node, or of the server in Raft.
    #[json(rename = "ID")]
    pub id: String,
    /// `server` or `client`.
    pub role: String,
    /// Its name.
    pub name: String,
    /// Whether its connections are refused.
    pub revoked: bool,
    /// When it got its first certificate.
    pub enrol_time: Time,
    /// The fingerprint of the authority that has signed its newest certificate; empty if that is not valid any more.
    pub authority: String,
}

/// A cluster that was closed.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClosedCluster {
    /// A management token.
    pub token: AclToken,
    /// The agents that belong to the cluster. Others need a token to join.
    pub agents: Vec<CertifiedAgent>,
    /// The policies that were attached to jobs, so that their tasks go on reading their variables.
    pub policies: Vec<AclPolicy>,
    /// Jobs that may need a further policy, each with the reason.
    pub warnings: Vec<String>,
}

/// Request for a join token.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JoinTokenRequest {
    /// Whether it admits servers instead of clients.
    pub server: bool,
    /// Whether a token for servers also admits as many clients, for agents that are both.
    pub client: bool,
    /// The time that it is valid, such as `1h`; default: `1h`.
    #[json(rename = "TTL")]
    pub ttl: String,
    /// How many agents may join with it; default: 1.
    pub uses: u32,
    /// The node pool of the clients; empty for any.
    pub node_pool: String,
    /// The name of the agent; empty for any.
    pub agent_name: String,
}

/// A join token.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JoinTokenCreated {
    /// The token.
    pub token: String,
    /// When it expires.
    pub expiration_time: Time,
    /// Whether it admits both servers and clients.
    #[json(omit_empty)]
    pub admits_both: bool,
}

/// Request for a token with which clients join.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClientIntroductionRequest {
    /// The time that it is valid; 0 for the default of the agent.
    #[json(rename = "TTL")]
    pub ttl: TextDuration,
    /// The name of the node; empty for any.
    pub node_name: String,
    /// The node pool of the clients; empty for any.
    pub node_pool: String,
}

/// A token with which clients join.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ClientIntroduction {
    /// The token.
    #[json(rename = "JWT")]
    pub jwt: String,
}

/// Request to revoke the certificate of an agent.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RevokeRequest {
    /// Whether to admit the agent again.
    pub undo: bool,
}
