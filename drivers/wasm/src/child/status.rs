//! Status messages from the process of a task to the agent, and lines for the task's log.

use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use crate::run_dir::ChildStatus;

/// Maximum size of an error message in bytes: the status has to fit into the pipe even if the agent does not read it.
pub(super) const MAX_ERROR_BYTES: usize = 8 << 10;
/// Maximum size of a fault's message in bytes: its JSON has to fit into `PIPE_BUF`, so that it is written completely or
/// not at all.
const MAX_FAULT_BYTES: usize = 1 << 10;
/// Minimum interval between reported faults. Each becomes an event of the task, which keeps only a few events.
const FAULT_INTERVAL: Duration = Duration::from_secs(600);

/// Reports failed requests to the agent, at most one per [`FAULT_INTERVAL`], with the number of failures in between.
#[derive(Debug)]
pub(super) struct FaultReporter {
    pipe: File,
    last_report: Option<Instant>,
    unreported: u32,
}

impl FaultReporter {
    pub(super) fn new(pipe: File) -> Self {
        Self { pipe, last_report: None, unreported: 0 }
    }

    pub(super) fn report(&mut self, message: &str) {
        if self.last_report.is_some_and(|last| last.elapsed() < FAULT_INTERVAL) {
            self.unreported = self.unreported.saturating_add(1);
            return;
        }
        let more = if self.unreported > 0 {
            format!(" ({} more since the last event)", self.unreported)
        } else {
            String::new()
        };
        (self.last_report, self.unreported) = (Some(Instant::now()), 0);
        send(&mut self.pipe, &ChildStatus::Fault { message: truncate(format!("{message}{more}"), MAX_FAULT_BYTES) });
    }
}

pub(super) fn send(pipe: &mut File, status: &ChildStatus) {
    let line = serde_json::to_vec(status).map(|mut line| {
        line.push(b'\n');
        line
    });
    // Fails if the agent has exited. Its successor gets the exit status of the process.
    let _sent = line.map_err(Into::into).and_then(|line| pipe.write_all(&line));
}

pub(super) fn failed(message: String) -> ChildStatus {
    ChildStatus::Failed { message: truncate(message, MAX_ERROR_BYTES) }
}

/// Writes `text` to standard error in one piece, so that it does not mix with the output of instances.
pub(super) fn log(text: &str) {
    let _without_log = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}

pub(super) fn truncate(mut text: String, max_bytes: usize) -> String {
    text.truncate(text.floor_char_boundary(max_bytes));
    text
}
