//! Keys that sign workload identities: tokens by which tasks prove who they are.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::document::binary;
use crate::ids::{SigningKeyId, StateIndex};
use crate::job::{Service, ServiceProvider, Task, TaskGroup, WorkloadIdentity};
use crate::keyring::Sealed;
use crate::time::Timestamp;

/// The audience of tokens for the API of the servers.
pub const API_AUDIENCE: &str = "nomadproject.io";

/// The name of the identity with which a task logs in to Consul.
const CONSUL_IDENTITY: &str = "consul_default";

/// The identities with which workloads log in to Consul, unless their job defines others.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConsulIdentities {
    pub service: Option<WorkloadIdentity>,
    pub task: Option<WorkloadIdentity>,
}

impl ConsulIdentities {
    /// Whether a task asks for a token of Consul.
    pub fn is_wanted(group: &TaskGroup, task: &Task) -> bool {
        group.consul.is_some()
            || task.consul.is_some()
            || task.identities.iter().any(|identity| identity.name == CONSUL_IDENTITY)
    }

    pub fn of_task(&self, group: &TaskGroup, task: &Task) -> Option<WorkloadIdentity> {
        let own = task.identities.iter().find(|identity| identity.name == CONSUL_IDENTITY);
        let identity = own.or(self.task.as_ref()).filter(|_| Self::is_wanted(group, task))?;
        Some(WorkloadIdentity { name: CONSUL_IDENTITY.to_owned(), ..identity.clone() })
    }

    /// The identity of a service of `task`, or of the group.
    pub fn of_service(&self, task: Option<&Task>, service: &Service) -> Option<WorkloadIdentity> {
        let identity = service.identity.as_ref().or(self.service.as_ref());
        let identity = identity.filter(|_| service.provider() == Some(ServiceProvider::Consul))?;
        let task = task.map(|task| format!("{}-", task.name)).unwrap_or_default();
        Some(WorkloadIdentity {
            name: format!("consul-service_{task}{}-{}", service.name, service.port_label),
            ..identity.clone()
        })
    }
}

/// A key pair that signs identities.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    pub id: SigningKeyId,
    pub algorithm: SigningAlgorithm,
    /// The public key in DER, as its algorithm's users exchange it: PKCS#1 for RSA, the 32 bytes themselves for Ed25519.
    #[serde(with = "binary")]
    pub public: Arc<[u8]>,
    /// The private key in PKCS#8.
    pub private: Sealed,
    pub created: Timestamp,
    #[serde(default)]
    pub create_index: StateIndex,
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SigningKey({} for {})", self.id, self.algorithm.as_str())
    }
}

/// How tokens are signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SigningAlgorithm {
    /// Ed25519: small and fast, for the servers themselves.
    EdDsa,
    /// RSA, which all others understand.
    Rs256,
}

impl SigningAlgorithm {
    /// The name in the header of tokens.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::EdDsa => "EdDSA",
            Self::Rs256 => "RS256",
        }
    }
}
