//! The built-in CA, securing the cluster, and the first ACL token.

use async_trait::async_trait;
use orch_model::StateIndex;
use orch_model::acl::{AclToken, SecretHash};
use orch_model::ids::Secret;
use orch_node_api::AccessMode;

use super::AclBootstrapFiles;
use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait ClusterSecurity {
    /// Rotates the built-in CA. Returns the index of the write.
    async fn rotate_authority(&self) -> Result<StateIndex, Error>;

    /// Secures the cluster: requests and new agents need a token, and `token` is the first. The CA and the root key are
    /// replaced. Returns the index of the write.
    async fn close_cluster(&self, token: AclToken) -> Result<StateIndex, Error>;

    /// Whose requests the cluster serves, by its state and this server's configuration.
    fn access_mode(&self) -> AccessMode;

    /// Whether this server's file has had an owner's token with this hash since the start. It counts here even if the
    /// state has none or another.
    fn has_held_owner_token(&self, hash: &SecretHash) -> bool;

    /// The owner's token of a private cluster. Waits a few seconds for a new cluster to store it.
    async fn owner_token(&self) -> Result<Secret<String>, Error>;

    /// Node pools whose nodes get the certificates for services; all if it is empty.
    fn ingress_pools(&self) -> &[String];

    /// What an operator has put on this server's disk to get the first ACL token.
    fn acl_bootstrap_files(&self) -> AclBootstrapFiles;
}
