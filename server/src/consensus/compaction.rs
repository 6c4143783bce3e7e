//! Keeps the log short: snapshots by size and age, and purging what they cover. openraft itself only counts entries.

use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::node::RaftNode;

const INTERVAL: Duration = Duration::from_secs(10);

impl RaftNode {
    /// Writes snapshots that are due and purges the log, until `shutdown`.
    pub async fn compact_log(&self, shutdown: CancellationToken) {
        let started = Instant::now();
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while shutdown.run_until_cancelled(ticks.tick()).await.is_some() {
            if self.is_snapshot_due(started.elapsed())
                && let Err(error) = self.raft.trigger().snapshot().await
            {
                warn!(%error, "cannot begin a snapshot");
            }
            self.purge_log().await;
        }
    }

    /// Whether the entries since the newest snapshot are too large or too old. `uptime` is the age if there is none.
    pub(super) fn is_snapshot_due(&self, uptime: Duration) -> bool {
        let Some(log) = self.log() else { return false };
        let covered = self.raft.metrics().borrow_watched().snapshot.map_or(0, |id| id.index);
        if self.store().applied() <= covered {
            return false;
        }
        let (size, age) = self.snapshots.newest_size_and_age().unwrap_or((0, uptime));
        // At least the size of a snapshot, so that a large state is not written again and again for little gain.
        let max_bytes = self.options.snapshot_bytes.max(size);
        age >= self.options.snapshot_age || log.oldest_within(max_bytes) > covered + 1
    }

    /// Purges log entries that both kept snapshots cover, except the newest ones for slow followers.
    async fn purge_log(&self) {
        let Some(log) = self.log() else { return };
        let keep_from = log.oldest_within(self.options.trailing_bytes);
        let upto = self.snapshots.fallback_index().min(keep_from.saturating_sub(1));
        if upto > log.purged_to().unwrap_or(0)
            && let Err(error) = self.raft.trigger().purge_log(upto).await
        {
            warn!(%error, "cannot purge the raft log");
        }
    }
}
