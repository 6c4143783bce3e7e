//! Waiting for a condition, with a timeout.

use std::time::{Duration, Instant};

use anyhow::Result;

/// Between these limits, the pause between two checks is a twentieth of the time waited so far. Checks of a long wait
/// would otherwise take more CPU time than the agents that they wait for.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Calls `check` until it returns `Ok`, and returns that value. `what` completes the sentence "timed out waiting until
/// ..".
///
/// # Panics
///
/// After `timeout`, with the last error of `check`.
#[track_caller]
pub fn wait_for<T>(what: &str, timeout: Duration, check: impl FnMut() -> Result<T>) -> T {
    // Not `unwrap_or_else`: the panic would be located in its closure instead of the caller.
    match try_wait_for(timeout, check) {
        Ok(value) => value,
        Err(error) => panic!("timed out after {timeout:?} waiting until {what}: {error:#}"),
    }
}

/// [`wait_for`] that returns the last error after `timeout`.
pub fn try_wait_for<T, E>(timeout: Duration, mut check: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let start = Instant::now();
    loop {
        match check() {
            Ok(value) => return Ok(value),
            Err(error) if start.elapsed() >= timeout => return Err(error),
            Err(_) => std::thread::sleep((start.elapsed() / 20).clamp(MIN_PAUSE, MAX_PAUSE)),
        }
    }
}
