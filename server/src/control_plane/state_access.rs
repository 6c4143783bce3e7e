//! Reads, blocking waits and proposals.

use std::time::Duration;

use async_trait::async_trait;
use orch_http::control::StateAccess;
use orch_http::{Consistency, View};
use orch_model::StateIndex;
use orch_state::{Command, Committed, Scope};

use super::{HttpResult, ServerControlPlane, to_http_error};
use crate::consensus::{Consensus as _, LeaderContact};

#[async_trait]
impl StateAccess for ServerControlPlane {
    async fn ensure_caught_up(&self) -> HttpResult<()> {
        if self.node.may_show_state().await {
            return Ok(());
        }
        Err(orch_http::Error::behind())
    }

    async fn view(&self, consistency: Consistency) -> HttpResult<View> {
        let LeaderContact { known: known_leader, last: last_contact } = match consistency {
            Consistency::Linearizable => {
                self.node.read_barrier().await.map_err(to_http_error)?;
                // The leader has just answered the barrier.
                LeaderContact { known: true, last: Duration::ZERO }
            }
            Consistency::Stale => self.node.leader_contact(),
        };
        Ok(View { state: self.node.store().snapshot(), known_leader, last_contact })
    }

    async fn wait(&self, scopes: &[Scope], after: StateIndex, deadline: tokio::time::Instant) {
        self.node.store().wait(scopes, after, deadline.into_std()).await;
    }

    async fn propose(&self, command: Command) -> HttpResult<Committed> {
        // The scheduler configuration can reject new jobs, which an operator needs most on an overloaded server.
        let is_limited = !matches!(command, Command::SetSchedulerConfig(_));
        let _permit = is_limited.then(|| self.write_limit.acquire()).transpose()?;
        self.node.propose(command).await.map_err(to_http_error)
    }
}
