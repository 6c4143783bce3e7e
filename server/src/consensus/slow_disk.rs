//! Names the disk of the Raft log when it is slow enough to delay elections and writes.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::warn;

/// A vote that takes this long to store nearly misses the shortest election timeout.
pub(super) const SLOW_VOTE: Duration = Duration::from_millis(250);

/// Entries are larger than votes, and wait for each other.
pub(super) const SLOW_ENTRIES: Duration = Duration::from_secs(1);

const WARNING_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    dir: PathBuf,
    warned_at: Mutex<Option<Instant>>,
}

impl DiskWatch {
    pub(super) fn of(dir: PathBuf) -> Self {
        Self { dir, warned_at: Mutex::default() }
    }

    /// Notes the time that a write has taken to become durable.
    pub(super) fn record(&self, took: Duration, slow: Duration) {
        if took < slow {
            return;
        }
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            warn!(path = %self.dir.display(), ?took, "slow disk: fsync of the raft log delays elections and writes");
        }
    }
}
