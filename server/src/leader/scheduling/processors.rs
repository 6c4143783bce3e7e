//! The limit on parallel runs of the scheduler: `num_schedulers`, which operators can change at run time.

use std::sync::atomic::{AtomicUsize, Ordering};

use orch_model::Timestamp;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

use crate::clock::wall_clock;

/// Permits to run the scheduler. They belong to the server, so a changed number outlasts elections.
#[derive(Debug)]
pub struct Processors {
    permits: Semaphore,
    count: AtomicUsize,
    /// Held while the number changes.
    resizing: Mutex<()>,
    pub started: Timestamp,
}

impl Processors {
    pub fn new(count: usize) -> Self {
        let count = count.max(1);
        Self { permits: Semaphore::new(count), count: count.into(), resizing: Mutex::default(), started: wall_clock() }
    }

    pub(super) async fn acquire(&self) -> SemaphorePermit<'_> {
        self.permits.acquire().await.expect("the semaphore is never closed")
    }

    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Number of evaluations that are being scheduled.
    pub fn busy(&self) -> usize {
        self.count().saturating_sub(self.permits.available_permits())
    }

    /// Changes the number of permits. A lower number waits for running evaluations.
    pub async fn resize(&self, count: usize) {
        let _resizing = self.resizing.lock().await;
        while self.count() > count.max(1) {
            self.acquire().await.forget();
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
        let missing = count.saturating_sub(self.count());
        self.count.fetch_add(missing, Ordering::Relaxed);
        self.permits.add_permits(missing);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_new_number_limits_the_next_evaluations() {
        let processors = Processors::new(3);
        processors.resize(1).await;
        let _running = processors.acquire().await;
        assert_eq!((processors.count(), processors.busy()), (1, 1));
        assert!(processors.acquire().now_or_never().is_none());
        processors.resize(2).await;
        assert!(processors.acquire().now_or_never().is_some());
    }
}
