//! A limit that each namespace has for itself, so that no tenant uses up what all share.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub struct NamespaceQuota {
    each: usize,
    by_namespace: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl NamespaceQuota {
    pub const fn new(each: usize) -> Self {
        Self { each, by_namespace: Mutex::new(BTreeMap::new()) }
    }

    /// `None` if the namespace has used up its part.
    pub fn try_take(&self, namespace: &str) -> Option<OwnedSemaphorePermit> {
        self.places_of(namespace).try_acquire_owned().ok()
    }

    /// Waits for a place. The semaphore is never closed, so there always is one.
    pub async fn take(&self, namespace: &str) -> Option<OwnedSemaphorePermit> {
        self.places_of(namespace).acquire_owned().await.ok()
    }

    fn places_of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut all = self.by_namespace.lock();
        if let Some(places) = all.get(namespace) {
            return Arc::clone(places);
        }
        // Each permit holds its semaphore.
        all.retain(|_, places| Arc::strong_count(places) > 1);
        let places = Arc::new(Semaphore::new(self.each));
        all.insert(namespace.to_owned(), Arc::clone(&places));
        places
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_namespace_takes_nothing_from_another() {
        let quota = NamespaceQuota::new(1);
        let held = quota.try_take("a").unwrap();
        assert!(quota.try_take("b").is_some());
        assert!(quota.try_take("a").is_none());
        drop(held);
        assert!(quota.try_take("a").is_some());
    }
}
