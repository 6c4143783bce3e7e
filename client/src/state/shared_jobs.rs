//! Records of jobs that several allocations share, so that the local state grows with a job and not with its square.
//!
//! The key of a record is a hash of its content: after a restore of the servers, a version number can name another job.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_failure::ErrorChain;
use orch_model::{AllocId, Job, JobVersionKey, document};
use orch_wal::Journal;
use sha2::{Digest as _, Sha256};

pub(super) const KEY_PREFIX: &str = "job";

/// Which allocations use which record.
#[derive(Debug, Default)]
pub(super) struct SharedJobs {
    /// By key: the job, and the number of its allocations.
    records: BTreeMap<String, (Arc<Job>, usize)>,
    keys: BTreeMap<AllocId, String>,
    /// The newest record of each version, which saves encoding its job again.
    versions: BTreeMap<JobVersionKey, String>,
}

/// Where the job of an allocation is stored.
pub(super) struct Assignment {
    /// `None` if the job belongs into the allocation's own record.
    pub(super) key: Option<String>,
    /// Whether that record must be written.
    pub(super) is_new: bool,
    /// A record that no allocation uses any more.
    pub(super) released: Option<String>,
}

impl SharedJobs {
    pub(super) fn assign(&mut self, alloc: AllocId, job: &Arc<Job>) -> Assignment {
        let key = self.key_of(job);
        let is_new = key.as_ref().is_some_and(|key| !self.records.contains_key(key));
        let before = match &key {
            Some(key) => self.add_user(alloc, key, job),
            None => self.keys.remove(&alloc),
        };
        Assignment { key, is_new, released: before.and_then(|before| self.remove_user(before)) }
    }

    /// Returns the key of the allocation's record if no other allocation uses it.
    pub(super) fn release(&mut self, alloc: AllocId) -> Option<String> {
        let key = self.keys.remove(&alloc)?;
        self.remove_user(key)
    }

    /// The job in the record `key`, for an allocation that is read from the journal.
    pub(super) fn load(&mut self, alloc: AllocId, key: &str, journal: &Journal) -> Result<Arc<Job>, String> {
        let job = match self.records.get(key) {
            Some((job, _)) => Arc::clone(job),
            None => {
                let bytes = journal.get(key.as_bytes()).map_err(|error| ErrorChain(&error).to_string())?;
                let bytes = bytes.ok_or("the record of its job is missing")?;
                document::decode(&bytes).map_err(|error| ErrorChain(&error).to_string())?
            }
        };
        self.add_user(alloc, key, &job);
        Ok(job)
    }

    /// Whether `key` belongs to a job without allocations, as a crash can leave it.
    pub(super) fn is_unused(&self, key: &[u8]) -> bool {
        let is_of_job = |key: &&str| key.split_once('/').is_some_and(|(prefix, _)| prefix == KEY_PREFIX);
        str::from_utf8(key).ok().filter(is_of_job).is_some_and(|key| !self.records.contains_key(key))
    }

    fn key_of(&self, job: &Arc<Job>) -> Option<String> {
        // A second record would double the writes for dispatched jobs.
        if matches!(&job.task_groups[..], [only] if only.count <= 1) {
            return None;
        }
        let is_same =
            |key: &&String| self.records.get(*key).is_some_and(|(known, _)| Arc::ptr_eq(known, job) || known == job);
        match self.versions.get(&job.version_key()).filter(is_same) {
            Some(key) => Some(key.clone()),
            None => Some(format!("{KEY_PREFIX}/{}", hex::encode(Sha256::digest(document::encode(job).ok()?)))),
        }
    }

    /// Returns the key that the allocation had before.
    fn add_user(&mut self, alloc: AllocId, key: &str, job: &Arc<Job>) -> Option<String> {
        self.records.entry(key.to_owned()).or_insert_with(|| (Arc::clone(job), 0)).1 += 1;
        self.versions.insert(job.version_key(), key.to_owned());
        self.keys.insert(alloc, key.to_owned())
    }

    fn remove_user(&mut self, key: String) -> Option<String> {
        let (_, users) = self.records.get_mut(&key)?;
        *users -= 1;
        if *users > 0 {
            return None;
        }
        let (job, _) = self.records.remove(&key)?;
        self.versions.remove(&job.version_key());
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use orch_model::testing;

    use super::super::{LocalState, StoredAlloc};
    use super::*;
    use crate::config::Config;

    #[test]
    fn a_job_is_stored_once_and_as_long_as_an_allocation_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(dir.path().to_owned(), dir.path().join("alloc"));
        let job_records =
            |state: &LocalState| state.journal.keys().iter().filter(|key| key.starts_with(b"job/")).count();
        let put = |state: &LocalState, number, job: &Arc<Job>| {
            state.put_alloc(&StoredAlloc {
                alloc: testing::alloc(number, job),
                collected: false,
                stand_in: None,
                removed: false,
            });
        };
        let first = Arc::new(testing::job("web", 3));
        let single = Arc::new(testing::job("once", 1));
        let same_version = Arc::new(Job { priority: 70, ..(*first).clone() });
        let (state, _) = LocalState::open(&config).unwrap();
        for (number, job) in [(1, &first), (2, &first), (2, &first), (3, &same_version), (4, &single)] {
            put(&state, number, job);
        }
        assert_eq!(job_records(&state), 2);
        state.put(b"job/left-by-a-crash", &first);
        drop(state);

        let (state, stored) = LocalState::open(&config).unwrap();
        let jobs: Vec<_> = stored.allocs.values().map(|stored| &stored.alloc.job).collect();
        assert_eq!(jobs, [&first, &first, &same_version, &single]);
        assert_eq!(job_records(&state), 2);
        put(&state, 3, &first);
        assert_eq!(job_records(&state), 1);
        for (id, left) in stored.allocs.keys().zip([1, 1, 0, 0]) {
            state.delete_alloc(*id);
            assert_eq!(job_records(&state), left);
        }
    }
}
