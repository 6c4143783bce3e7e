//! The encoding of a proposal that a follower forwards to the leader, and of the leader's response.
//!
//! No function here is generic, so that only this crate compiles the encoders and decoders of commands and replies.

use orch_model::{StateIndex, document};
use serde::{Deserialize, Serialize};

use crate::commands::{Command, Reply};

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

impl Command {
    /// Encodes the command for the leader.
    pub fn encode(&self) -> Result<Vec<u8>, document::Error> {
        document::encode(self)
    }

    /// Decodes a forwarded command. Unknown fields are ignored.
    pub fn decode(bytes: &[u8]) -> Result<Self, document::Error> {
        document::decode(bytes)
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
