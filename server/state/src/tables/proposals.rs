//! The table of the IDs of recent proposals.

use orch_model::StateIndex;

use super::SnapshotLoader;
use crate::proposal::{Generations, ProposalId};
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::state::State;

/// Number of IDs in one record of a snapshot.
const IDS_PER_RECORD: usize = 10_000;

impl State {
    /// Number of proposals whose IDs are remembered.
    pub fn remembered_proposals(&self) -> usize {
        self.proposals.len()
    }
}

/// Saves the generations first, because loading needs their bounds to assign each ID to one.
pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    // Servers with older rules must be able to read the snapshot.
    if state.proposals.generations == Generations::default() && state.proposals.len() == 0 {
        return Ok(());
    }
    writer.put(RecordTag::ProposalGenerations, &state.proposals.generations)?;
    let ids: Vec<_> = state.proposals.ids().map(|id| (id.after, id.nonce)).collect();
    ids.chunks(IDS_PER_RECORD).try_for_each(|ids| writer.put(RecordTag::ProposalIds, ids))
}

pub(crate) fn load_generations(loader: &mut SnapshotLoader, generations: Generations) {
    loader.state.proposals.generations = generations;
}

pub(crate) fn load_ids(loader: &mut SnapshotLoader, ids: Vec<(StateIndex, u64)>) {
    for (after, nonce) in ids {
        loader.state.proposals.record(ProposalId { after, nonce });
    }
}
