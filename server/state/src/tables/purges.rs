//! The table of purged jobs. Nodes keep logs of jobs that were garbage collected, but must delete the logs of purged
//! jobs.

use orch_model::{JobKey, StateIndex};
use serde::{Deserialize, Serialize};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::state::State;
use crate::tx::Tx;

/// Number of purges that are remembered.
const MAX_PURGES: usize = 10_000;

/// The last purge of a job with some ID.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Purge {
    job: JobKey,
    index: StateIndex,
}

impl State {
    /// Jobs with this key that were created before the returned index, and are gone, count as purged.
    ///
    /// Once the table is full, a purge may have been forgotten, so that holds for every key up to the oldest one.
    pub fn purge_index(&self, key: &JobKey) -> StateIndex {
        let oldest = self.purges_by_index.get_min().filter(|_| self.purges.len() >= MAX_PURGES);
        self.purges.get(key).copied().or(oldest.map(|(index, _)| *index)).unwrap_or_default()
    }

    /// Index of the newest purge of any job.
    pub fn last_purge(&self) -> StateIndex {
        self.purges_by_index.get_max().map(|(index, _)| *index).unwrap_or_default()
    }

    /// The purges of jobs whose ID names a child of `parent`.
    pub fn purged_children(&self, parent: &JobKey) -> impl Iterator<Item = (&JobKey, &StateIndex)> {
        let first = JobKey::new(&parent.namespace, &format!("{}/", parent.job_id).as_str().into());
        self.purges.range(first.clone()..).take_while(move |(key, _)| {
            key.namespace == first.namespace && key.job_id.as_str().starts_with(first.job_id.as_str())
        })
    }

    pub(crate) fn insert_purge(&mut self, job: JobKey, index: StateIndex) {
        if let Some(earlier) = self.purges.insert(job.clone(), index) {
            self.purges_by_index.remove(&earlier);
        }
        self.purges_by_index.insert(index, job);
        if self.purges.len() > MAX_PURGES
            && let Some((index, job)) = self.purges_by_index.get_min().cloned()
        {
            self.purges_by_index.remove(&index);
            self.purges.remove(&job);
        }
    }
}

impl Tx<'_> {
    /// Records that this entry purges a job. An entry purges at most one.
    pub(crate) fn record_purge(&mut self, job: &JobKey) {
        self.digest.job(DigestTag::Purge, job, &[self.index.0]);
        self.state.insert_purge(job.clone(), self.index);
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    let mut purges = state.purges.iter().map(|(job, index)| Purge { job: job.clone(), index: *index });
    purges.try_for_each(|purge| writer.put(RecordTag::Purge, &purge))
}

pub(crate) fn load(loader: &mut SnapshotLoader, purge: Purge) {
    loader.state.insert_purge(purge.job, purge.index);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_takes_all_older_jobs_for_purged() {
        let key = |number: u64| JobKey::new(&"default".into(), &number.to_string().as_str().into());
        let mut state = State::default();
        for number in 1..10_000 {
            state.insert_purge(key(number), StateIndex(number));
        }
        assert_eq!(state.purge_index(&key(0)), StateIndex(0));
        for number in 10_000..10_003 {
            state.insert_purge(key(number), StateIndex(number));
        }
        assert_eq!((state.purges.len(), state.last_purge()), (MAX_PURGES, StateIndex(10_002)));
        assert_eq!([0, 1, 7].map(|number| state.purge_index(&key(number)).0), [3, 3, 7]);
    }
}
