//! Certificates of agents, allocations and the HTTP API: making them, reading them, and checking the certificates of peers.
//!
//! Files are read by [`files`], and become configurations of rustls in [`https`] for agents and in [`trust`] for the
//! command line. [`create`] makes a certificate authority (CA) and certificates, [`inspect`] describes them.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod agent;
mod api_certificate;
mod authority;
mod clock;
mod connection;
mod connector;
pub mod create;
mod credentials;
mod der;
mod enrolment;
pub mod files;
pub mod https;
pub mod inspect;
mod join_token;
mod mesh;
mod name;
mod operator;
mod protocol;
mod region;
pub mod suites;
pub mod testing;
pub mod trust;
mod trusted;
mod verifier;
mod workload;

pub use agent::{AgentTls, Membership, TlsError};
pub use api_certificate::{ApiCertificate, MAX_HOSTS, granted_hosts};
pub use authority::{Authority, AuthorityError, LEAF_LIFETIME, authority_end};
pub use connection::{Accepted, AgentStream, BlockingStream, Member, Peer, TLS_FIRST_BYTE, is_unknown_issuer};
pub use connector::{AgentConnector, RegionConnector};
pub use der::{key_hash, public_key, validity};
pub use enrolment::{Enrolled, Enrolment, EnrolmentReply, EnrolmentRequest, Trust};
pub use files::{CertifiedIdentity, FileError};
pub use https::{CertificateSource, HttpsFiles, ReloadableCertificate};
pub use inspect::CertificateInfo;
pub use join_token::{InvalidJoinToken, JoinToken, fingerprint, root_hash, secret_hash};
pub use mesh::{IncomingLink, LinkPeer, LinkStream, MeshTrust, MeshVerifier, connect_link};
pub use name::{AgentName, Role};
pub use operator::{OperatorCertificate, RpcFiles};
pub use region::{ExpectedRegion, ForeignServer};
pub use trust::ClientFiles;
pub use trusted::KnownAuthorities;
pub use workload::{WorkloadCertificate, WorkloadName, generate_relay_key, relay_public_key};

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The only cryptography that orch uses, without the process-wide default of rustls.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
