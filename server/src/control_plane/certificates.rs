//! Rotating the built-in CA, and securing the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_http::control::{AclBootstrapFiles, ClusterSecurity, StateAccess as _};
use orch_http::{AccessMode, Kind};
use orch_model::StateIndex;
use orch_model::acl::{AclToken, SecretHash};
use orch_model::enrolment::CertificateAuthority;
use orch_model::ids::Secret;
use orch_model::keyring::RootKeyState;
use orch_state::Command;
use orch_state::commands::{ChangeAuthority, CloseCluster};

use super::keyring::to_http_error;
use super::{HttpResult, ServerControlPlane, acl};
use crate::consensus::Consensus as _;
use crate::enrolment::authorities::{self, UnusableAuthority};
use crate::keyring::KeyringError;

/// How long a request for the owner's token waits for the first leader to store it.
const OWNER_TIMEOUT: Duration = Duration::from_secs(10);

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

    fn access_mode(&self) -> AccessMode {
        self.config.access_mode(&self.node.store().with_unconfirmed())
    }

    fn has_held_owner_token(&self, hash: &SecretHash) -> bool {
        self.owner.has_held(hash)
    }

    async fn owner_token(&self) -> HttpResult<Secret<String>> {
        let unavailable = |message: String| orch_http::Error::new(Kind::Unavailable, message);
        let stored = self.owner.stored(Instant::now() + OWNER_TIMEOUT).await;
        let stored = stored.map_err(|error| unavailable(format!("the owner's token is not available: {error}")))?;
        stored.ok_or_else(|| unavailable("the cluster has no owner's token yet: it needs a leader and its keys".into()))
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
