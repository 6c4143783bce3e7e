//! Counts and explains requests that did not get their whole response: in the log, in events and for the agent's metrics.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use orch_driver::RequestStats;
use parking_lot::Mutex;

use crate::child::status::{FaultReporter, log};

/// Each version of the counters is padded to this length, so that one write replaces the former.
const STATS_BYTES: usize = 160;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mishap {
    /// The guest has failed.
    Failed,
    /// The request cannot be given to a guest.
    Invalid,
    /// The caller has left.
    Abandoned,
    /// The request found no room in time.
    Rejected,
}

#[derive(Debug)]
pub(in crate::child) struct Reports {
    events: Mutex<FaultReporter>,
    stats: Mutex<RequestStats>,
    /// Where the agent reads `stats`.
    file: File,
}

impl Reports {
    pub(in crate::child) fn new(events: FaultReporter, file: File) -> Self {
        Self { events: Mutex::new(events), stats: Mutex::default(), file }
    }

    pub(super) fn report(&self, mishap: Mishap, text: &str) {
        log(text);
        self.change(|stats| match mishap {
            Mishap::Failed | Mishap::Invalid => stats.failed += 1,
            Mishap::Abandoned => stats.abandoned += 1,
            Mishap::Rejected => stats.rejected += 1,
        });
        match mishap {
            Mishap::Failed | Mishap::Rejected => self.events.lock().report(text),
            // Any caller could push the task's failures out of its events.
            Mishap::Invalid | Mishap::Abandoned => {}
        }
    }

    pub(super) fn set_limit(&self, limit: u16) {
        self.change(|stats| stats.limit = limit);
    }

    fn change(&self, change: impl FnOnce(&mut RequestStats)) {
        let mut stats = self.stats.lock();
        let before = *stats;
        change(&mut stats);
        if *stats != before
            && let Ok(json) = serde_json::to_string(&*stats)
        {
            let _disk_is_full = self.file.write_all_at(format!("{json:STATS_BYTES$}").as_bytes(), 0);
        }
    }
}
