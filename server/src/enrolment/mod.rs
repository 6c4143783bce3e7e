//! Certificates of agents: who gets one, and what it permits.
//!
//! The leader creates the cluster's certificate authority (CA). The keyring encrypts the CA's key, so every server can
//! issue certificates. An agent proves its key in the TLS handshake of its enrolment, and the CA signs for that key
//! what the log says about the agent. The agent can only ask for the hosts of its API (`orch_tls::granted_hosts`).
//!
//! Each CA signs the key of its successor. So agents that were away while the CA was replaced, or whose cluster was
//! restored elsewhere, recognise the servers, and get a new certificate for their old key. A CA is retired when all
//! connected agents have certificates from the next one.
//!
//! Servers that form a cluster have no certificates yet. They accept each other by their shared secret, or without a
//! proof if the cluster is open, until the leader logs that all servers have one.
//!
//! Enrolment also gives the key-encryption key to servers. So a server must be a member already, or have a join token
//! or the shared secret, or there must be no secrets yet.

mod access;
mod announcement;
pub mod authorities;
mod own_certificate;
mod service;

pub use access::{AccessControl, RpcService, agent_id, region_of};
pub use announcement::SecurityAnnouncement;
pub use own_certificate::OwnCertificate;
pub use service::{EnrolmentService, Proof};
