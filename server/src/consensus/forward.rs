//! Proposals and read barriers that a follower forwards to the leader.

use std::time::Duration;

use orch_failure::ErrorChain;
use orch_model::RaftId;
use orch_proto::v1::peers_client::PeersClient;
use orch_state::Entry;
use orch_state::forwarded::{ForwardedProposal, ForwardedResult};
use tonic::{Code, Status};
use tracing::debug;

use super::ConsensusError;
use super::node::{LEADER_TIMEOUT, RaftNode, check_size};
use super::types::EntryResult;
use crate::transport::channels::{MAX_MESSAGE, Purpose};
use crate::transport::envelope;

const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a replaced leader may still answer a proposal. One that has handed over does, which spares a repetition.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a proposal to one server failed.
#[derive(Debug)]
pub(crate) enum ProposeError {
    /// The server does not lead, and has appended nothing.
    NotLeader,
    /// The command may or may not have been committed.
    Lost,
    /// A retry would fail, too.
    Failed(ConsensusError),
}

/// The leader's response to a forwarded proposal.
pub(crate) fn to_forwarded_result(result: Result<EntryResult, ProposeError>) -> ForwardedResult {
    match result {
        Ok(answer) => ForwardedResult::Done(answer),
        Err(ProposeError::NotLeader) => ForwardedResult::NotLeader,
        Err(ProposeError::Lost) => ForwardedResult::Lost,
        Err(ProposeError::Failed(error)) => ForwardedResult::Failed(error.to_string()),
    }
}

fn from_forwarded_result(result: ForwardedResult) -> Result<EntryResult, ProposeError> {
    match result {
        ForwardedResult::Done(answer) => Ok(answer),
        ForwardedResult::NotLeader => Err(ProposeError::NotLeader),
        ForwardedResult::Lost => Err(ProposeError::Lost),
        ForwardedResult::Failed(message) => Err(ProposeError::Failed(ConsensusError::Internal(message))),
    }
}

impl RaftNode {
    /// Proposes the command of `entry` to another server.
    pub(super) async fn forward_proposal(
        &self,
        (leader, addr): (RaftId, &str),
        entry: &Entry,
    ) -> Result<EntryResult, ProposeError> {
        let failed = |message: String| ProposeError::Failed(ConsensusError::Internal(message));
        let encoded = ForwardedProposal::encode(entry.id, &entry.command)
            .map_err(|error| failed(ErrorChain(&error).to_string()))?;
        let envelope = envelope::seal_encoded(&self.identity, leader.0, encoded);
        // The leader would refuse it too, but its response does not distinguish this error from others.
        check_size(envelope.document.len()).map_err(ProposeError::Failed)?;
        let channel = self.channels.to(addr, Purpose::General).map_err(|error| failed(error.to_string()))?;
        let mut client =
            PeersClient::new(channel).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE);
        let response = tokio::select! {
            biased;
            response = tokio::time::timeout(LEADER_TIMEOUT, client.propose(envelope)) => response,
            // A leader that has lost its power or its network closes no connection.
            () = self.replaced(leader) => return Err(ProposeError::Lost),
        };
        match response.map_err(|_| ProposeError::Lost)? {
            Ok(envelope) => {
                let result = ForwardedResult::decode(&envelope.into_inner().document)
                    .map_err(|error| failed(ErrorChain(&error).to_string()))?;
                from_forwarded_result(result)
            }
            Err(status) => Err(propose_error(&status)),
        }
    }

    /// Waits until another server than `leader` has been elected, and then for [`FORMER_LEADER_TIMEOUT`].
    async fn replaced(&self, leader: RaftId) {
        let mut leadership = self.leadership.subscribe();
        // It cannot fail, because `self` has the sender.
        drop(leadership.wait_for(|now| now.leader.is_some_and(|id| id != leader)).await);
        tokio::time::sleep(FORMER_LEADER_TIMEOUT).await;
    }

    /// Asks the leader for the log index that a linearizable read must wait for.
    pub(super) async fn forward_read_index(&self, (leader, addr): (RaftId, &str)) -> Result<u64, ConsensusError> {
        let envelope = envelope::seal(&self.identity, leader.0, &())
            .map_err(|error| ConsensusError::Internal(ErrorChain(&error).to_string()))?;
        let channel =
            self.channels.to(addr, Purpose::Heartbeat).map_err(|error| ConsensusError::Internal(error.to_string()))?;
        let mut client = PeersClient::new(channel);
        match tokio::time::timeout(READ_INDEX_TIMEOUT, client.read_index(envelope)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner().log_index),
            Ok(Err(_)) | Err(_) => Err(ConsensusError::NoLeader),
        }
    }
}

/// What a gRPC error implies for the proposal.
fn propose_error(status: &Status) -> ProposeError {
    match status.code() {
        // The receiver refused the request before it appended anything, because of a wrong cluster, server or certificate.
        Code::FailedPrecondition | Code::Unauthenticated => ProposeError::NotLeader,
        Code::InvalidArgument | Code::Unimplemented | Code::ResourceExhausted | Code::OutOfRange => {
            ProposeError::Failed(ConsensusError::Internal(status.message().to_owned()))
        }
        // Any other code can come from a connection that broke while the leader failed.
        _ => {
            debug!(code = ?status.code(), error = status.message(), "connection to the leader lost during a proposal");
            ProposeError::Lost
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_broken_connection_the_outcome_is_unknown() {
        for code in [Code::Unavailable, Code::Unknown, Code::Internal, Code::Cancelled, Code::Aborted] {
            assert!(matches!(propose_error(&Status::new(code, "transport error")), ProposeError::Lost), "{code:?}");
        }
        assert!(matches!(propose_error(&Status::invalid_argument("?")), ProposeError::Failed(_)));
        assert!(matches!(propose_error(&Status::failed_precondition("?")), ProposeError::NotLeader));
        assert!(matches!(propose_error(&Status::unauthenticated("?")), ProposeError::NotLeader));
    }
}
