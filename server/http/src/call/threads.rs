//! Threads for reads whose cost grows with what tenants have stored, so that other requests do not wait for them.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::access::Caller;
use crate::error::Error;

/// Reads that are computed at a time, for all callers and for one. Further ones wait.
const THREADS: usize = 8;
const THREADS_OF_CALLER: usize = 2;

#[derive(Debug)]
pub(crate) struct ReadThreads {
    all: Arc<Semaphore>,
    /// An entry lasts while its caller has a read.
    by_caller: Mutex<HashMap<String, Weak<Semaphore>>>,
}

/// The right to compute one read.
#[derive(Debug)]
pub(crate) struct ReadPermits {
    _held: [Result<OwnedSemaphorePermit, AcquireError>; 2],
}

/// The name under which a caller has its share of a budget.
pub(super) fn share_name(caller: &Caller) -> String {
    // A tenant can have any number of tasks, each with a token of its own.
    let of_tasks = caller.workload().map(|workload| format!("tasks of {}", workload.namespace));
    of_tasks.or_else(|| Some(caller.accessor()?.to_string())).unwrap_or_default()
}

impl ReadPermits {
    /// Computes a read that borrows from its request. The runtime moves its other tasks to another thread meanwhile.
    pub(crate) fn run_here<T>(self, compute: impl FnOnce() -> T) -> T {
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            return compute();
        }
        tokio::task::block_in_place(compute)
    }
}

impl ReadThreads {
    pub(crate) fn new() -> Self {
        Self { all: Arc::new(Semaphore::new(THREADS)), by_caller: Mutex::default() }
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        caller: &Caller,
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permits = self.permits(caller).await;
        // The thread goes on if the client leaves.
        let computed = tokio::task::spawn_blocking(move || {
            let _permits = permits;
            compute()
        });
        computed.await.map_err(|error| Error::internal(error.to_string()))
    }

    /// Waits until the caller may compute another read.
    pub(crate) async fn permits(&self, caller: &Caller) -> ReadPermits {
        let name = share_name(caller);
        ReadPermits { _held: [self.share_of(name).acquire_owned().await, Arc::clone(&self.all).acquire_owned().await] }
    }

    fn share_of(&self, caller: String) -> Arc<Semaphore> {
        let mut by_caller = self.by_caller.lock();
        by_caller.retain(|_, share| share.strong_count() > 0);
        let share = by_caller.get(&caller).and_then(Weak::upgrade);
        let share = share.unwrap_or_else(|| Arc::new(Semaphore::new(THREADS_OF_CALLER)));
        by_caller.insert(caller, Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn the_reads_of_one_caller_leave_threads_for_another() {
        let threads = ReadThreads::new();
        let busy = Caller::unchecked();
        let gate = Arc::new(parking_lot::RwLock::new(()));
        let closed = gate.write();
        let mut blocked: Vec<_> = (0..2 * THREADS)
            .map(|_| {
                let gate = Arc::clone(&gate);
                threads.run(&busy, move || drop(gate.read())).boxed()
            })
            .collect();
        assert!(blocked.iter_mut().all(|read| read.now_or_never().is_none()));
        assert_eq!(threads.all.available_permits(), THREADS - THREADS_OF_CALLER);
        assert_eq!(threads.share_of("another".to_owned()).available_permits(), THREADS_OF_CALLER);
        drop(closed);
    }
}
