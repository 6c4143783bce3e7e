//! The encoding of a proposal that a follower forwards to the leader, and of the leader's response.
//!
//! No function here is generic, so that only this crate compiles the encoders and decoders of commands and replies.

use orch_model::{StateIndex, document};
use serde::{Deserialize, Serialize};

use crate::commands::{Command, Reply};
use crate::proposal::ProposalId;

/// Result of applying a log entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntryResult {
    pub index: StateIndex,
    /// `None` if the entry contains no command, or if applying it panicked.
    pub reply: Option<Reply>,
}

/// The leader's response to a forwarded proposal.
#[derive(Debug, Serialize, Deserialize)]
pub enum ForwardedResult {
    Done(EntryResult),
    /// The server does not lead, and has appended nothing.
    NotLeader,
    /// The command may or may not have been committed.
    Lost,
    /// A retry would fail, too.
    Failed(String),
}

/// A command with the ID of its proposal.
#[derive(Debug, Deserialize)]
pub struct ForwardedProposal {
    pub id: Option<ProposalId>,
    pub command: Command,
}

impl ForwardedProposal {
    /// Encodes a proposal for the leader. Without an ID it is the bare command, which leaders with older rules read.
    pub fn encode(id: Option<ProposalId>, command: &Command) -> Result<Vec<u8>, document::Error> {
        #[derive(Serialize)]
        struct WithId<'a> {
            id: ProposalId,
            command: &'a Command,
        }
        match id {
            Some(id) => document::encode(&WithId { id, command }),
            None => document::encode(command),
        }
    }

    /// Decodes either form. Unknown fields are ignored.
    pub fn decode(bytes: &[u8]) -> Result<Self, document::Error> {
        document::decode(bytes).or_else(|_| document::decode(bytes).map(|command| Self { id: None, command }))
    }
}

impl ForwardedResult {
    /// Encodes the response for the follower.
    pub fn encode(&self) -> Result<Vec<u8>, document::Error> {
        document::encode(self)
    }

    /// Decodes the leader's response. Unknown fields are ignored.
    pub fn decode(bytes: &[u8]) -> Result<Self, document::Error> {
        document::decode(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::RaiseVersion;

    #[test]
    fn a_proposal_keeps_its_id_and_is_the_bare_command_without_one() {
        let command = Command::RaiseVersion(RaiseVersion { version: 4 });
        for id in [None, Some(ProposalId { after: StateIndex(3), nonce: 7 })] {
            let decoded = ForwardedProposal::decode(&ForwardedProposal::encode(id, &command).unwrap()).unwrap();
            assert_eq!((decoded.id, &decoded.command), (id, &command));
        }
        assert_eq!(ForwardedProposal::encode(None, &command).unwrap(), document::encode(&command).unwrap());
    }
}
