//! What the relay needs for links to other nodes. The agent gets it from the servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::ids::Secret;
use orch_model::mesh::MeshIdentity;
use orch_model::{AllocId, Timestamp};
use orch_tls::MeshTrust;
use serde::{Deserialize, Serialize};

/// The agent stores it on disk.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Credentials {
    /// The relay's key for all certificates, in PEM. It is not the agent's: the relay reads from the network.
    pub key: Secret<String>,
    pub trust: Option<MeshTrust>,
    pub certificates: BTreeMap<AllocId, Arc<IssuedCertificate>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The certificate, then its intermediate certificates, in PEM.
    pub chain: Arc<str>,
    /// Identifies the CA that has signed it.
    pub authority: String,
    /// The identity for which it was requested. An update in place can change that.
    #[serde(default)]
    pub identity: MeshIdentity,
    /// By the server's clock.
    pub issued_at: Timestamp,
}
