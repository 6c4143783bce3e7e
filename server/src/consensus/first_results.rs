//! The results of this server's own proposals, which the applier hands over.
//!
//! Each server applies every entry, so a proposer sees the result of its first attempt even if the leader's response is
//! lost. The replicated state therefore has to remember only IDs, whatever the size of a reply.

use std::collections::HashMap;

use orch_state::{Applied, ProposalId, Reply};
use parking_lot::Mutex;

use super::types::EntryResult;

/// The pending proposals of this server, each with its result once it has been applied here.
#[derive(Debug, Default)]
pub(super) struct FirstResults(Mutex<HashMap<ProposalId, Option<EntryResult>>>);

/// A pending proposal. Its result is kept until this is dropped.
pub(super) struct AwaitedResult<'a> {
    results: &'a FirstResults,
    pub(super) id: ProposalId,
}

impl FirstResults {
    pub(super) fn await_result(&self, id: ProposalId) -> AwaitedResult<'_> {
        self.0.lock().insert(id, None);
        AwaitedResult { results: self, id }
    }

    /// Keeps the result of an entry if it has applied a proposal of this server.
    pub(super) fn offer(&self, id: ProposalId, applied: &Applied) {
        if matches!(applied.reply, Reply::Repeated | Reply::Expired) {
            return;
        }
        if let Some(result) = self.0.lock().get_mut(&id) {
            *result = Some(EntryResult { index: applied.index, reply: Some(applied.reply.clone()) });
        }
    }
}

impl AwaitedResult<'_> {
    /// `None` until this server has applied the proposal, and if it has installed a snapshot that contains it instead.
    pub(super) fn take(&self) -> Option<EntryResult> {
        self.results.0.lock().get_mut(&self.id)?.take()
    }
}

impl Drop for AwaitedResult<'_> {
    fn drop(&mut self) {
        self.results.0.lock().remove(&self.id);
    }
}
