//! Cache of encoded jobs for clients. A job is encoded once, however many nodes run it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use orch_model::{Job, JobVersionKey, document};
use parking_lot::Mutex;

/// Size limit of the cache.
const MAX_BYTES: usize = 16 << 20;

/// Number of documents in the cache. A rollout needs its job for a short time, on all nodes at once.
const MAX_DOCUMENTS: usize = 128;

/// Encoded jobs by version. The oldest are evicted beyond the limits.
#[derive(Debug, Default)]
pub struct JobDocuments {
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    documents: BTreeMap<JobVersionKey, Document>,
    order: VecDeque<JobVersionKey>,
    bytes: usize,
}

#[derive(Debug)]
struct Document {
    /// Weak, so that the cache does not keep a job that the state has dropped.
    job: Weak<Job>,
    encoded: Bytes,
}

impl JobDocuments {
    pub fn get(&self, key: &JobVersionKey, job: &Arc<Job>) -> Result<Bytes, document::Error> {
        let mut cache = self.cache.lock();
        // A version can still change: it is marked as stable after a successful deployment.
        if let Some(known) = cache.documents.get(key).filter(|known| known.job.as_ptr() == Arc::as_ptr(job)) {
            return Ok(known.encoded.clone());
        }
        let encoded = Bytes::from(document::encode(&**job)?);
        cache.insert(key, Document { job: Arc::downgrade(job), encoded: encoded.clone() });
        Ok(encoded)
    }
}

impl Cache {
    fn insert(&mut self, key: &JobVersionKey, document: Document) {
        self.bytes += document.encoded.len();
        match self.documents.insert(key.clone(), document) {
            Some(replaced) => self.bytes -= replaced.encoded.len(),
            None => self.order.push_back(key.clone()),
        }
        while (self.bytes > MAX_BYTES || self.order.len() > MAX_DOCUMENTS)
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.documents.remove(&oldest).map_or(0, |document| document.encoded.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_model::testing;

    use super::*;

    #[test]
    fn a_job_is_encoded_again_only_after_a_change_or_eviction() {
        let documents = JobDocuments::default();
        let job = Arc::new(testing::job("a", 1));
        let first = documents.get(&job.version_key(), &job).unwrap();
        assert_eq!(documents.get(&job.version_key(), &job).unwrap().as_ptr(), first.as_ptr());
        let stable = Arc::new(Job { stable: true, ..(*job).clone() });
        assert_ne!(documents.get(&job.version_key(), &stable).unwrap(), first);
        for number in 0..40 {
            let mut large = testing::job(&format!("large-{number}"), 1);
            large.meta.insert("text".into(), "x".repeat(1 << 20));
            documents.get(&large.version_key(), &Arc::new(large)).unwrap();
        }
        let cache = documents.cache.lock();
        assert!(cache.bytes <= MAX_BYTES && !cache.documents.contains_key(&job.version_key()), "{}", cache.bytes);
        assert_eq!(cache.documents.len(), cache.order.len());
        assert_eq!(Arc::strong_count(&stable), 1);
    }
}
