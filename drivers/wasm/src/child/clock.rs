//! Timeouts of guests. Code that computes is interrupted by wasmtime's epochs, which also let instances share threads.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;
use wasmtime::{Engine, Store, UpdateDeadline};

use crate::config::Timeout;

/// Length of an epoch: the longest time that code runs without yielding, and the precision of timeouts.
const TICK: Duration = Duration::from_millis(10);
/// Time for a caller to take more of a response. Buffers on the way can hold minutes of a slow download.
pub(super) const CALLER_TIMEOUT: Duration = Duration::from_secs(300);

/// The program or request exceeded its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum TimedOut {
    #[error("timed out: exceeded its timeout of {0:?}")]
    Whole(Duration),
    #[error("timed out: nothing was sent or received for {0:?}; `timeout` in the task's config allows longer pauses")]
    Silence(Duration),
    #[error("timed out: the caller has read nothing for {CALLER_TIMEOUT:?}")]
    Caller,
}

/// The side whose turn it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Awaited {
    Guest,
    Caller,
}

/// The time that a program or request has left.
#[derive(Debug)]
pub(super) struct Deadline {
    timeout: Timeout,
    due: Mutex<(Instant, TimedOut)>,
}

impl Deadline {
    pub(super) fn new(timeout: Timeout) -> Self {
        Self { timeout, due: Mutex::new(from_now(timeout)) }
    }

    /// Notes that bytes of the request or the response have moved.
    pub(super) fn note_progress(&self, awaited: Awaited) {
        let due = match (self.timeout, awaited) {
            (Timeout::Whole(_), _) => return,
            (Timeout::Silence(_), Awaited::Guest) => from_now(self.timeout),
            (Timeout::Silence(_), Awaited::Caller) => (Instant::now() + CALLER_TIMEOUT, TimedOut::Caller),
        };
        *self.due.lock() = due;
    }

    fn check(&self) -> Result<(), TimedOut> {
        let (due, error) = *self.due.lock();
        if Instant::now() >= due { Err(error) } else { Ok(()) }
    }

    /// Waits until the time is over. For a guest that waits: the ticker interrupts one that computes.
    pub(super) async fn passed(&self) -> TimedOut {
        loop {
            // The due time moves closer when a caller reads again.
            let due = self.due.lock().0.min(Instant::now() + self.timeout.duration());
            // Slightly later than the ticker, whose error has a backtrace.
            tokio::time::sleep_until(due + TICK * 2).await;
            if let Err(error) = self.check() {
                return error;
            }
        }
    }
}

fn from_now(timeout: Timeout) -> (Instant, TimedOut) {
    let error = match timeout {
        Timeout::Whole(limit) => TimedOut::Whole(limit),
        Timeout::Silence(limit) => TimedOut::Silence(limit),
    };
    (Instant::now() + timeout.duration(), error)
}

#[derive(Debug, Default)]
struct Watched {
    instances: usize,
    /// Their engine, while there are any.
    engine: Option<Engine>,
}

/// Increments the engine's epoch while any instance is running, so that an idle process is not woken.
#[derive(Debug, Clone)]
pub(super) struct EpochTicker(Arc<(Mutex<Watched>, Condvar)>);

impl EpochTicker {
    /// Starts the ticking thread, which runs until the process exits.
    pub(super) fn start() -> Result<Self, String> {
        let ticker = Self(Arc::default());
        let shared = Arc::clone(&ticker.0);
        let tick = move || {
            let (watched, started) = &*shared;
            loop {
                started.wait_while(&mut watched.lock(), |watched| watched.instances == 0);
                std::thread::sleep(TICK);
                if let Some(engine) = &watched.lock().engine {
                    engine.increment_epoch();
                }
            }
        };
        let thread = std::thread::Builder::new().name("ticker".to_owned()).stack_size(64 << 10).spawn(tick);
        thread.map_err(|error| format!("cannot start the epoch ticker: {error}"))?;
        Ok(ticker)
    }

    /// Interrupts the code in `store` once per epoch, to yield its thread, and aborts it with [`TimedOut`] at the
    /// `deadline`. Works until the returned guard is dropped.
    ///
    /// Stores that are watched at the same time must have the same engine.
    pub(super) fn watch<T: 'static>(&self, store: &mut Store<T>, deadline: Arc<Deadline>) -> TickGuard {
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(move |_| {
            deadline.check()?;
            // Unlike the engine's own yield, it lets the runtime look at its sockets first.
            Ok(UpdateDeadline::YieldCustom(1, Box::pin(tokio::task::yield_now())))
        });
        let (watched, started) = &*self.0;
        let mut watched = watched.lock();
        watched.instances += 1;
        if watched.instances == 1 {
            watched.engine = Some(store.engine().clone());
            started.notify_one();
        }
        drop(watched);
        TickGuard(self.clone())
    }
}

/// Keeps the epochs advancing for one instance.
#[derive(Debug)]
pub(super) struct TickGuard(EpochTicker);

impl Drop for TickGuard {
    fn drop(&mut self) {
        let (watched, _) = &*self.0.0;
        let mut watched = watched.lock();
        watched.instances -= 1;
        if watched.instances == 0 {
            watched.engine = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn progress_extends_a_timeout_of_silence_and_no_stated_timeout() {
        let [silence, whole] = [Timeout::Silence(LIMIT), Timeout::Whole(LIMIT)].map(Deadline::new);
        for _ in 0..3 {
            tokio::time::sleep(LIMIT / 2).await;
            silence.note_progress(Awaited::Guest);
            whole.note_progress(Awaited::Guest);
        }
        assert_eq!((silence.check(), whole.check()), (Ok(()), Err(TimedOut::Whole(LIMIT))));
        assert_eq!(silence.passed().await, TimedOut::Silence(LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_caller_is_not_the_silence_of_the_guest() {
        let deadline = Deadline::new(Timeout::Silence(LIMIT));
        deadline.note_progress(Awaited::Caller);
        tokio::time::sleep(LIMIT * 2).await;
        assert_eq!(deadline.check(), Ok(()));
        assert_eq!(deadline.passed().await, TimedOut::Caller);
    }
}
