//! Proposing a command until it has a result: to the leader, and again to its successor if the leader is lost.

use std::sync::Arc;
use std::time::Instant;

use orch_model::StateIndex;
use orch_state::forwarded::ForwardedProposal;
use orch_state::{Command, Entry, ProposalId, RULES_WITH_PROPOSAL_IDS, Reply};
use tracing::debug;
use uuid::Uuid;

use super::first_results::AwaitedResult;
use super::forward::ProposeError;
use super::node::{LEADER_TIMEOUT, RETRY_INTERVAL, RaftNode};
use super::types::EntryResult;
use super::{Committed, ConsensusError};
use crate::clock;

impl RaftNode {
    /// Proposes a command that another server has forwarded. Fails unless this server leads.
    pub(crate) async fn propose_forwarded(&self, proposal: ForwardedProposal) -> Result<EntryResult, ProposeError> {
        self.append(self.new_entry(proposal.id, proposal.command), None, Instant::now() + LEADER_TIMEOUT).await
    }

    /// Appends a command if this server leads in `term`. It is never repeated, and so needs no ID.
    pub(super) async fn propose_once(
        &self,
        term: u64,
        deadline: Instant,
        command: Command,
    ) -> Result<Committed, ConsensusError> {
        self.check_command(&command)?;
        match self.append(self.new_entry(None, command), Some(term), deadline).await {
            Ok(result) => self.wait_until_visible(result, None, deadline).await,
            Err(ProposeError::NotLeader) => Err(ConsensusError::NoLeader),
            Err(ProposeError::Lost) => Err(ConsensusError::OutcomeUnknown),
            Err(ProposeError::Failed(error)) => Err(error),
        }
    }

    /// Proposes to the leader, and to its successors, until there is a result or `deadline` has passed.
    pub(super) async fn propose_until(&self, deadline: Instant, command: Command) -> Result<Committed, ConsensusError> {
        self.check_command(&command)?;
        let mut awaited = self.new_proposal(self.store().snapshot().last_index());
        let mut entry = self.new_entry(awaited.as_ref().map(|awaited| awaited.id), command);
        let mut may_be_committed = false;
        let result = loop {
            match self.attempt(&entry, deadline).await {
                // This server lags behind the leader, or the leader's clock has jumped.
                Ok(EntryResult { index, reply: Some(Reply::Expired) }) if !may_be_committed => {
                    awaited = self.new_proposal(index);
                }
                Ok(result) => break self.wait_until_visible(result, awaited.as_ref(), deadline).await,
                Err(ProposeError::Failed(error)) => break Err(error),
                Err(ProposeError::Lost) => may_be_committed = true,
                Err(ProposeError::NotLeader) => {}
            }
            if Instant::now() >= deadline {
                break Err(ConsensusError::NoLeader);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            entry = self.new_entry(awaited.as_ref().map(|awaited| awaited.id), entry.command.clone());
        };
        result.map_err(|error| if may_be_committed { after_lost_attempt(error, entry.id) } else { error })
    }

    /// Refuses a command that some servers do not know, or for which the queue has no room.
    fn check_command(&self, command: &Command) -> Result<(), ConsensusError> {
        let state = self.store().snapshot();
        state.check_rules_of(command)?;
        super::queue_budget::check(&state, command, self.memory).map_err(ConsensusError::Rejected)
    }

    /// Mints the ID of a proposal that follows the entry `after`. `None` while some servers do not know IDs.
    pub(super) fn new_proposal(&self, after: StateIndex) -> Option<AwaitedResult<'_>> {
        let (high, low) = Uuid::new_v4().as_u64_pair();
        let id = ProposalId { after, nonce: high ^ low };
        let store = self.store();
        (store.snapshot().rules() >= RULES_WITH_PROPOSAL_IDS).then(|| store.first_results.await_result(id))
    }

    /// Creates a log entry with the current time and the rules version that all servers support.
    fn new_entry(&self, id: Option<ProposalId>, command: Command) -> Arc<Entry> {
        let state = self.store().snapshot();
        Arc::new(Entry { rules: state.rules(), stamp: clock::stamp(&state), command, id })
    }

    /// Sends an entry to the present leader.
    async fn attempt(&self, entry: &Arc<Entry>, deadline: Instant) -> Result<EntryResult, ProposeError> {
        let now = self.leadership.borrow().clone();
        match (now.leader_with_addr(), now.is_self) {
            (_, true) => self.append(Arc::clone(entry), None, deadline).await,
            (Some(leader), false) => self.forward_proposal(leader, entry).await,
            (None, false) => Err(ProposeError::NotLeader),
        }
    }

    /// Waits until the state of this server contains a committed entry, and converts its result.
    pub(super) async fn wait_until_visible(
        &self,
        result: EntryResult,
        awaited: Option<&AwaitedResult<'_>>,
        deadline: Instant,
    ) -> Result<Committed, ConsensusError> {
        let is_visible = self.store().wait_index(result.index, deadline).await;
        if !is_visible {
            debug!(raft.index = result.index.0, "a committed entry is not applied on this server yet");
        }
        // If this entry is a repetition, the first one has been applied here before it.
        let result = awaited.and_then(AwaitedResult::take).unwrap_or(result);
        match result.reply {
            Some(Reply::Rejected(rejection)) => Err(ConsensusError::Rejected(rejection)),
            Some(Reply::Repeated | Reply::Expired) => Err(ConsensusError::OutcomeUnknown),
            // Callers read what they have written from this server's state, and would answer with an older record.
            Some(_) if !is_visible => Err(ConsensusError::OutcomeUnknown),
            Some(reply) => Ok(Committed { index: result.index, reply }),
            None => Err(ConsensusError::Internal(
                "applying the command failed: the log of the leader names the entry".into(),
            )),
        }
    }
}

/// What `error` means if an earlier attempt was [`ProposeError::Lost`]: it must not say that nothing has changed.
///
/// Without an ID, even a rejection can be the work of that attempt: a lock that it has released is not held any more.
fn after_lost_attempt(error: ConsensusError, id: Option<ProposalId>) -> ConsensusError {
    match error {
        ConsensusError::NoLeader | ConsensusError::Busy(_) => ConsensusError::OutcomeUnknown,
        ConsensusError::Rejected(_) if id.is_none() => ConsensusError::OutcomeUnknown,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use orch_state::{Rejection, RejectionKind};

    use super::*;

    #[test]
    fn after_a_lost_attempt_only_the_rejection_of_a_proposal_with_an_id_says_that_nothing_has_changed() {
        let id = Some(ProposalId { after: StateIndex(1), nonce: 1 });
        let is_unknown = |error, id| matches!(after_lost_attempt(error, id), ConsensusError::OutcomeUnknown);
        let rejection = Rejection::new(RejectionKind::Conflict, "the lock is not held");
        assert!(is_unknown(ConsensusError::Rejected(rejection.clone()), None));
        assert!(!is_unknown(ConsensusError::Rejected(rejection), id));
        assert!(is_unknown(ConsensusError::Busy("full".into()), id));
        assert!(is_unknown(ConsensusError::NoLeader, id));
        assert!(!is_unknown(ConsensusError::Stopped("disk".into()), id));
    }
}
