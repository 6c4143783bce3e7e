//! Deletes ACL tokens that expired long enough ago.

use std::time::Duration;

use async_trait::async_trait;
use orch_model::Nanos;
use orch_state::commands::ChangeAcl;
use orch_state::{Command, State};
use tracing::debug;

use super::Task;
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// Most tokens that one entry deletes.
const BATCH: usize = 1000;

pub(super) struct DeleteExpiredTokens;

#[async_trait]
impl Task for DeleteExpiredTokens {
    fn name(&self) -> &'static str {
        "delete_expired_acl_tokens"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        context.config.gc.interval
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let threshold = Nanos::from(context.config.gc.acl_tokens);
        loop {
            let accessors = expired(&context.store.snapshot(), threshold);
            if accessors.is_empty() {
                return Ok(());
            }
            debug!(tokens = accessors.len(), "deleting expired ACL tokens");
            let command = Command::ChangeAcl(Box::new(ChangeAcl::DeleteTokens { accessors }));
            context.consensus.propose(command).await?;
        }
    }
}

/// Tokens that expired at least `threshold` ago.
fn expired(state: &State, threshold: Nanos) -> Vec<orch_model::ids::AclTokenId> {
    let now = wall_clock();
    let is_due = |expires| state.clock_steps().has_passed(expires, threshold, now);
    let expired = state.acl_tokens().filter(|token| token.expires.is_some_and(is_due));
    expired.take(BATCH).map(|token| token.accessor).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::acl::AclToken;
    use orch_model::keyring::RootKeyState;
    use orch_model::{ClusterId, RootKeyId, testing};
    use orch_state::RULES;
    use orch_state::commands::{ChangeRootKeys, FormCluster, FormerKey};

    use super::*;
    use crate::consensus::Consensus as _;
    use crate::consensus::testing::SoleServer;
    use crate::leader::testing::context;

    #[tokio::test]
    async fn an_expired_token_is_kept_for_the_configured_time() {
        let dir = tempfile::tempdir().unwrap();
        let server = Arc::new(SoleServer::new(1, None));
        let key = testing::root_key(RootKeyId::default(), RootKeyState::Active);
        let expires = Some(wall_clock().plus(Nanos::from_secs(-2 * 3600)));
        for command in [
            Command::FormCluster(FormCluster { cluster_id: ClusterId::from_uuid(uuid::Uuid::max()), version: RULES }),
            Command::ChangeRootKeys(ChangeRootKeys::Add { key, former: FormerKey { id: None, rekey: false } }),
            Command::ChangeAcl(Box::new(ChangeAcl::CreateToken(AclToken { expires, ..testing::acl_token(1) }))),
        ] {
            server.propose(command).await.unwrap();
        }
        for (minutes, left) in [(180, 1), (90, 0)] {
            let context =
                context(&server, dir.path(), |config| config.gc.acl_tokens = Duration::from_secs(60 * minutes));
            DeleteExpiredTokens.run(&context).await.unwrap();
            assert_eq!(server.store.snapshot().acl_tokens().count(), left, "{minutes}");
        }
    }
}
