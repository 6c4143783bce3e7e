//! Entries of the replicated log.

use orch_model::{Timestamp, document};
use serde::{Deserialize, Serialize};

use crate::commands::Command;
use crate::proposal::ProposalId;
use crate::rules::RULES;

/// An entry of the replicated log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The rules that the leader proposed it under.
    pub rules: u16,
    /// The cluster's time. The state's time is the latest stamp so far: only a step of the clock takes it back.
    pub stamp: Timestamp,
    pub command: Command,
    /// `None` if its proposer never repeats it, and before [`RULES_WITH_PROPOSAL_IDS`](crate::RULES_WITH_PROPOSAL_IDS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<ProposalId>,
}

/// An entry that this build cannot apply.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("the log holds an entry of rules {found}, this build knows rules up to {RULES}: run a newer orch")]
    NewerRules { found: u16 },
    #[error(transparent)]
    Document(#[from] document::Error),
}

impl Entry {
    /// An entry without an ID.
    pub const fn new(rules: u16, stamp: Timestamp, command: Command) -> Self {
        Self { rules, stamp, command, id: None }
    }

    /// Encodes the entry for the log.
    pub fn encode(&self) -> Result<Vec<u8>, document::Error> {
        document::encode(self)
    }

    /// Decodes an entry of the log.
    ///
    /// Unknown fields are errors: a server that skipped them would diverge from the others.
    pub fn decode(bytes: &[u8]) -> Result<Self, EntryError> {
        #[derive(Deserialize)]
        struct Head {
            rules: u16,
        }
        match document::decode_strict::<Self>(bytes) {
            Ok(entry) if entry.rules > RULES => Err(EntryError::NewerRules { found: entry.rules }),
            Ok(entry) => Ok(entry),
            Err(error) => match document::decode::<Head>(bytes) {
                Ok(head) if head.rules > RULES => Err(EntryError::NewerRules { found: head.rules }),
                Ok(_) | Err(_) => Err(error.into()),
            },
        }
    }
}
