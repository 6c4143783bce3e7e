//! Interrupts running code by wasmtime's epochs, to enforce timeouts and to let instances share threads.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use wasmtime::{Engine, Store, UpdateDeadline};

/// Length of an epoch: the longest time that code runs without yielding, and the precision of timeouts.
pub(super) const TICK: Duration = Duration::from_millis(10);

/// Increments the engine's epoch while any instance is running, so that an idle process is not woken.
#[derive(Debug, Clone)]
pub(super) struct EpochTicker {
    /// Number of running instances.
    running: Arc<(Mutex<usize>, Condvar)>,
}

impl EpochTicker {
    /// Starts the ticking thread, which runs until the process exits.
    pub(super) fn start(engine: &Engine) -> std::io::Result<Self> {
        let running: Arc<(Mutex<usize>, Condvar)> = Arc::default();
        let shared = Arc::clone(&running);
        let engine = engine.clone();
        std::thread::Builder::new().name("ticker".to_owned()).stack_size(64 << 10).spawn(move || {
            let (count, started) = &*shared;
            loop {
                started.wait_while(&mut count.lock(), |count| *count == 0);
                std::thread::sleep(TICK);
                engine.increment_epoch();
            }
        })?;
        Ok(Self { running })
    }

    /// Interrupts the code in `store` once per epoch, to yield its thread, and aborts it with [`TimedOut`] after
    /// `limit`.
    ///
    /// Works only until the returned guard is dropped.
    pub(super) fn watch<T: 'static>(&self, store: &mut Store<T>, limit: Duration) -> TickGuard {
        let deadline = Instant::now().checked_add(limit);
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(move |_| {
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(TimedOut { limit }.into());
            }
            Ok(UpdateDeadline::Yield(1))
        });
        let (count, started) = &*self.running;
        let mut count = count.lock();
        *count += 1;
        if *count == 1 {
            started.notify_one();
        }
        drop(count);
        TickGuard { running: Arc::clone(&self.running) }
    }
}

/// Keeps the epochs advancing for one instance.
#[derive(Debug)]
pub(super) struct TickGuard {
    running: Arc<(Mutex<usize>, Condvar)>,
}

impl Drop for TickGuard {
    fn drop(&mut self) {
        *self.running.0.lock() -= 1;
    }
}

/// The program or request exceeded its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimedOut {
    pub(super) limit: Duration,
}

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "timed out: exceeded its timeout of {:?}", self.limit)
    }
}

impl std::error::Error for TimedOut {}
