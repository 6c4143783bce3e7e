//! Exit codes and reasons of programs.

use wasmtime::component::ResourceTableError;
use wasmtime::{Trap, WasmBacktrace};
use wasmtime_wasi::I32Exit;

use super::clock::TimedOut;
use super::grants::MAX_HANDLES;
use super::memory::OutOfMemory;
use crate::run_dir::ExitReason;

/// Exit code after a trap: as a shell reports SIGABRT.
const TRAPPED: u8 = 134;
/// Exit code after exceeding the memory: as a shell reports SIGKILL.
const OUT_OF_MEMORY: u8 = 137;
/// Exit code after a timeout: as the command `timeout` reports it.
const TIMED_OUT: u8 = 124;
/// Maximum size of an error message with its backtrace, in bytes.
const MAX_MESSAGE_BYTES: usize = 4096;

/// Exit code of the process, and the reason if there is more to report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) code: u8,
    pub(super) reason: Option<ExitReason>,
}

impl Outcome {
    pub(super) fn exited(code: u8) -> Self {
        Self { code, reason: None }
    }

    /// Outcome of a program that did not return normally.
    pub(super) fn of(error: &wasmtime::Error) -> Self {
        if let Some(I32Exit(code)) = error.downcast_ref::<I32Exit>() {
            // Like the kernel, which only keeps the lowest byte.
            return Self::exited(code.to_le_bytes()[0]);
        }
        let (code, out_of_memory) = if error.downcast_ref::<OutOfMemory>().is_some() {
            (OUT_OF_MEMORY, true)
        } else if error.downcast_ref::<TimedOut>().is_some() {
            (TIMED_OUT, false)
        } else if error.downcast_ref::<Trap>().is_some() {
            (TRAPPED, false)
        } else {
            (1, false)
        };
        Self { code, reason: Some(ExitReason { message: describe(error), out_of_memory }) }
    }
}

/// Describes an error with its cause and the backtrace of the program.
pub(super) fn describe(error: &wasmtime::Error) -> String {
    let cause =
        match (error.downcast_ref::<OutOfMemory>(), error.downcast_ref::<TimedOut>(), error.downcast_ref::<Trap>()) {
            (Some(cause), _, _) => cause.to_string(),
            (_, Some(cause), _) => cause.to_string(),
            (_, _, Some(Trap::OutOfFuel)) => "trap: the program used up its fuel".to_owned(),
            (_, _, Some(trap)) => format!("trap: {trap}"),
            (None, None, None) => match error.downcast_ref::<ResourceTableError>() {
                Some(ResourceTableError::Full) => format!("it has more than {MAX_HANDLES} open handles"),
                Some(_) | None => error.root_cause().to_string(),
            },
        };
    let mut text = match error.downcast_ref::<WasmBacktrace>() {
        Some(backtrace) if !backtrace.frames().is_empty() => format!("{cause}\n{backtrace}"),
        Some(_) | None => cause,
    };
    text.truncate(text.floor_char_boundary(MAX_MESSAGE_BYTES));
    text.trim_end().to_owned()
}
