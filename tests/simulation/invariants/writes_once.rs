//! A write applies once, however often it is proposed.

use std::collections::BTreeSet;

use orch_state::{Entry, ProposalId};

#[derive(Debug, Default)]
pub(super) struct AppliedWrites(BTreeSet<ProposalId>);

impl AppliedWrites {
    /// Takes an entry that the state has carried out.
    pub(super) fn check(&mut self, entry: &Entry) {
        assert!(entry.id.is_none_or(|id| self.0.insert(id)), "one {} was applied twice", entry.command.name());
    }
}
