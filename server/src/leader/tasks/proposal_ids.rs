//! Frees the IDs of proposals in an idle cluster. In a busy one, the following entries do that.

use std::time::Duration;

use async_trait::async_trait;
use orch_state::commands::Reap;
use orch_state::{Command, PROPOSAL_LIFETIME};

use super::Task;
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

pub(super) struct ExpireProposalIds;

#[async_trait]
impl Task for ExpireProposalIds {
    fn name(&self) -> &'static str {
        "expire_proposal_ids"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        PROPOSAL_LIFETIME.to_std()
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        if state.remembered_proposals() == 0 || wall_clock().since(state.now()) < PROPOSAL_LIFETIME {
            return Ok(());
        }
        // The entry only advances the clock of the state. Proposed in a term, it has no ID of its own.
        let term = context.consensus.leadership().borrow().term;
        context.consensus.propose_in_term(term, Command::Reap(Reap::default())).await.map(drop)
    }
}
