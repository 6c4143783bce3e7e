//! Rotating the built-in CA, and securing the cluster.

use std::sync::Arc;

use async_trait::async_trait;
use orch_http::Kind;
use orch_http::control::{AclBootstrapFiles, ClusterSecurity, StateAccess as _};
use orch_model::StateIndex;
use orch_model::acl::AclToken;
use orch_model::enrolment::CertificateAuthority;
use orch_model::keyring::RootKeyState;
use orch_state::Command;
use orch_state::commands::{ChangeAuthority, CloseCluster};

use super::keyring::to_http_error;
use super::{HttpResult, ServerControlPlane, acl};
use crate::consensus::Consensus as _;
use crate::enrolment::authorities::{self, UnusableAuthority};
use crate::keyring::KeyringError;

#[async_trait]
impl ClusterSecurity for ServerControlPlane {
    async fn rotate_authority(&self) -> HttpResult<StateIndex> {
        let (former, next) = self.next_authority()?;
        let change = ChangeAuthority::Replace { authority: Box::new(next), former };
        Ok(self.propose(Command::ChangeAuthority(change)).await?.index)
    }

    async fn close_cluster(&self, token: AclToken) -> HttpResult<StateIndex> {
        let (authority, next) = self.next_authority()?;
        let key = self.node.store().snapshot().active_root_key().map(|key| key.id);
        let key = key.ok_or_else(|| to_http_error(KeyringError::NoKeyring))?;
        let fresh = self.new_key_encryption_key().await?;
        let root_key = self.keyring.new_root_key(RootKeyState::Active, fresh.as_ref()).await;
        let root_key = root_key.map_err(to_http_error)?;
        let servers = self.node.members().into_iter().map(|status| status.id).collect();
        let command = CloseCluster { token, authority: Box::new(next), root_key, former: (authority, key), servers };
        Ok(self.propose(Command::CloseCluster(Box::new(command))).await?.index)
    }

    fn is_closed(&self) -> bool {
        self.node.store().snapshot().is_closed()
    }

    fn ingress_pools(&self) -> &[String] {
        &self.config.ingress_pools
    }

    fn acl_bootstrap_files(&self) -> AclBootstrapFiles {
        acl::bootstrap_files(&self.config.data_dir)
    }
}

impl ServerControlPlane {
    /// The index of the current CA, and a newly generated successor.
    fn next_authority(&self) -> HttpResult<(StateIndex, CertificateAuthority)> {
        let state = self.node.store().snapshot();
        let none =
            || orch_http::Error::new(Kind::Unavailable, "the cluster has no certificate authority yet: try again");
        let current = state.certificate_authority().map(Arc::clone).ok_or_else(none)?;
        let next = authorities::rotate(&self.keyring, &current).map_err(|error| match error {
            UnusableAuthority::Keyring(error) => to_http_error(error),
            UnusableAuthority::Certificate(error) => orch_http::Error::internal(error.to_string()),
        })?;
        Ok((current.create_index, next))
    }
}
