//! The built-in CA, securing the cluster, and the first ACL token.

use async_trait::async_trait;
use orch_model::StateIndex;
use orch_model::acl::AclToken;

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

    /// Whether the cluster was secured, so that requests need a token whatever this agent's configuration says.
    fn is_closed(&self) -> bool;

    /// Node pools whose nodes get the certificates for services; all if it is empty.
    fn ingress_pools(&self) -> &[String];

    /// What an operator has put on this server's disk to get the first ACL token.
    fn acl_bootstrap_files(&self) -> AclBootstrapFiles;
}
