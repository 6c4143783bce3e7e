//! The job versions that a client has received in its session. It keeps each until the server releases it.

use std::collections::BTreeSet;

use orch_model::{JobVersionKey, NodeId};
use orch_state::State;

/// Versions that may be unused before any is released.
const SLACK: usize = 16;

#[derive(Debug, Default)]
pub(super) struct SentJobs {
    versions: BTreeSet<JobVersionKey>,
    /// Number of versions that were in use at the last release.
    in_use: usize,
}

impl SentJobs {
    pub(super) fn contains(&self, version: &JobVersionKey) -> bool {
        self.versions.contains(version)
    }

    pub(super) fn insert(&mut self, version: JobVersionKey) {
        self.versions.insert(version);
    }

    /// Forgets and returns the versions that no allocation of the node has.
    pub(super) fn release_unused(&mut self, state: &State, node: &NodeId) -> Vec<JobVersionKey> {
        // The search visits all allocations of the node, so it waits until the set has doubled.
        if self.versions.len() < 2 * self.in_use + SLACK {
            return Vec::new();
        }
        let used: BTreeSet<_> = state.allocs_of_node(node).map(|alloc| alloc.job.version_key()).collect();
        let unused = self.versions.extract_if(.., |version| !used.contains(version)).collect();
        self.in_use = self.versions.len();
        unused
    }
}

#[cfg(test)]
mod tests {
    use orch_model::testing;

    use super::*;

    #[test]
    fn versions_without_an_allocation_are_released_once() {
        let mut sent = SentJobs::default();
        let mut released = BTreeSet::new();
        for number in 0..1000 {
            sent.insert(testing::job(&format!("job-{number}"), 1).version_key());
            for version in sent.release_unused(&State::default(), &NodeId::default()) {
                assert!(!sent.contains(&version) && released.insert(version));
            }
        }
        assert!(released.len() > 1000 - SLACK, "{}", released.len());
    }
}
