//! A thread with a large stack.

use std::thread;

use crate::error::LineError;

/// Stack size for parsing and executing, which are recursive.
const STACK_BYTES: usize = 16 << 20;

/// Runs `work` on a thread with a large stack and waits for it.
pub(crate) fn on_large_stack<T: Send>(work: impl FnOnce() -> Result<T, LineError> + Send) -> Result<T, LineError> {
    let builder = thread::Builder::new().name("template".into()).stack_size(STACK_BYTES);
    thread::scope(|scope| {
        let thread = builder
            .spawn_scoped(scope, work)
            .map_err(|error| LineError::without_line(format!("cannot start a thread for rendering: {error}")))?;
        thread.join().unwrap_or_else(|_| Err(LineError::without_line("rendering panicked")))
    })
}
