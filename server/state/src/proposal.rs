//! IDs of proposals, by which the state applies a write once although its proposer repeats it.
//!
//! The state remembers an ID for 30 to 60 seconds. The ID names the index at which it was minted, so the state also
//! knows when it may have forgotten one, and then applies nothing. The state keeps no replies: the proposer applies the
//! log too, and takes the reply to the first entry from its own applier. Entries from before rules 10 have no ID; for
//! them, single commands recognise their own repetition.

use imbl::OrdSet;
use orch_model::{Nanos, StateIndex, Timestamp};
use serde::{Deserialize, Serialize};

/// Minimum time for which an ID is remembered. A server retries a proposal for a third of that time.
pub const PROPOSAL_LIFETIME: Nanos = Nanos::from_secs(30);

/// Maximum number of log entries in one generation of IDs. It bounds their memory while the clock of the state stands
/// still.
const GENERATION_ENTRIES: u64 = 1_000_000;

/// Identifies a proposal and its repetitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProposalId {
    /// An index that the log had reached before the first attempt. It gives the ID an age without the proposer's clock.
    pub after: StateIndex,
    /// A random number.
    pub nonce: u64,
}

/// What the state knows of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sighting {
    First,
    Repeated,
    /// The IDs of that age are forgotten, so the proposal may be a repetition.
    Expired,
}

/// The bounds of the two generations of remembered IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Generations {
    /// IDs below this index are forgotten.
    older_from: StateIndex,
    /// The entry with which the newer generation began, and its time.
    newer_from: StateIndex,
    newer_since: Timestamp,
}

/// The IDs of the proposals that were applied recently.
///
/// They are kept in two generations, so that forgetting drops a whole set instead of removing its IDs one by one.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentProposals {
    pub(crate) generations: Generations,
    older: OrdSet<ProposalId>,
    newer: OrdSet<ProposalId>,
}

impl RecentProposals {
    /// Forgets expired IDs. The arguments are index and time of the previous and the present entry.
    pub(crate) fn expire(&mut self, previous: (StateIndex, Timestamp), present: (StateIndex, Timestamp)) {
        let (previous_index, previous_time) = previous;
        let (index, now) = present;
        let Generations { newer_from, newer_since, .. } = self.generations;
        let is_full = index.0.saturating_sub(newer_from.0) >= GENERATION_ENTRIES;
        if now.since(previous_time) >= PROPOSAL_LIFETIME {
            let generations = Generations { older_from: previous_index, newer_from: index, newer_since: now };
            *self = Self { generations, ..Self::default() };
        } else if now.since(newer_since) >= PROPOSAL_LIFETIME || is_full {
            self.generations = Generations { older_from: newer_from, newer_from: index, newer_since: now };
            self.older = std::mem::take(&mut self.newer);
        }
    }

    /// Lets the newer generation count from `now`, after a step of the clock.
    pub(crate) fn restart_generation(&mut self, now: Timestamp) {
        self.generations.newer_since = now;
    }

    /// Remembers an ID, unless it has expired.
    pub(crate) fn record(&mut self, id: ProposalId) -> Sighting {
        if id.after < self.generations.older_from {
            return Sighting::Expired;
        }
        let generation = if id.after < self.generations.newer_from { &mut self.older } else { &mut self.newer };
        if generation.insert(id).is_some() { Sighting::Repeated } else { Sighting::First }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &ProposalId> {
        self.older.iter().chain(&self.newer)
    }

    pub(crate) fn len(&self) -> usize {
        self.older.len() + self.newer.len()
    }
}
