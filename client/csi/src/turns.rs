//! The order of calls: one at a time for each volume, and each to its end.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use orch_model::csi::VolumeKey;
use orch_model::csi::calls::CsiFailure;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// A lock for each volume.
#[derive(Debug, Default)]
pub(crate) struct VolumeLocks(parking_lot::Mutex<BTreeMap<VolumeKey, Weak<Mutex<()>>>>);

impl VolumeLocks {
    pub(crate) async fn take(&self, volume: &VolumeKey) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(volume).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(volume.clone(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

/// Runs `work` in a task of its own, which goes on if the caller is dropped. The timeouts of its calls end it.
pub(crate) async fn uninterrupted<T: Send + 'static>(
    work: impl Future<Output = Result<T, CsiFailure>> + Send + 'static,
) -> Result<T, CsiFailure> {
    tokio::spawn(work).await.map_err(|error| CsiFailure::undecided(error.to_string()))?
}
