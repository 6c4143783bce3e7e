//! The schedule of backups: save one when it is due, verify it, and only then delete old ones.
//!
//! The names in the store are the only record of the schedule, so a new leader continues it without replicated state.

use std::collections::BTreeSet;
use std::fmt;
use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use orch_failure::ErrorChain;
use orch_model::ids::ClusterId;
use orch_model::{Nanos, StateIndex, Timestamp};
use orch_state::{State, snapshot};
use tokio::task::spawn_blocking;
use tracing::{error, info};

use super::BackupError;
use super::store::BackupStore;
use crate::metrics;

/// A backup that is dated further ahead comes from a wrong clock, and must not hold up the schedule.
const MAX_CLOCK_SKEW: Nanos = Nanos::from_secs(60);

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// `orch-CLUSTER-TIME-INDEX.snap`. Names sort by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BackupName {
    time: jiff::Timestamp,
    index: StateIndex,
    cluster: ClusterId,
}

impl BackupName {
    fn prefix(cluster: ClusterId) -> String {
        format!("orch-{cluster}-")
    }

    /// `None` unless this cluster would have written exactly this name.
    fn parse(text: &str, cluster: ClusterId) -> Option<Self> {
        let (time, index) = text.strip_prefix(&Self::prefix(cluster))?.strip_suffix(".snap")?.split_once('-')?;
        let time = jiff::civil::DateTime::strptime(TIME_FORMAT, time).ok()?;
        let time = jiff::tz::Offset::UTC.to_timestamp(time).ok()?;
        Some(Self { time, index: StateIndex(index.parse().ok()?), cluster }).filter(|name| name.to_string() == text)
    }

    fn made(self) -> Timestamp {
        Timestamp(self.time.as_second().saturating_mul(1_000_000_000))
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{}.snap", Self::prefix(self.cluster), self.time.strftime(TIME_FORMAT), self.index.0)
    }
}

/// The outcome of reading a backup back.
enum Verification {
    Restorable,
    Damaged(String),
}

/// The backups of one cluster in one store.
pub(crate) struct Rotation {
    store: Arc<dyn BackupStore>,
    interval: Nanos,
    retain: usize,
    /// Version of this build.
    version: String,
    /// The newest backup that this leader has restored in memory.
    verified: Option<BackupName>,
    /// Backups that this leader could not restore. They do not count as retained.
    damaged: BTreeSet<BackupName>,
    /// Whether the next backup is due whatever the age of the newest.
    is_outdated: bool,
}

impl Rotation {
    pub(crate) fn new(store: Arc<dyn BackupStore>, interval: Duration, retain: usize, version: String) -> Self {
        Self {
            store,
            interval: interval.into(),
            retain,
            version,
            verified: None,
            damaged: BTreeSet::new(),
            is_outdated: false,
        }
    }

    pub(crate) const fn outdate(&mut self) {
        self.is_outdated = true;
    }

    /// Makes sure that a verified backup is younger than the interval. Returns when the next one is due.
    pub(crate) async fn advance(
        &mut self,
        state: Arc<State>,
        cluster: ClusterId,
        now: Timestamp,
    ) -> Result<Timestamp, String> {
        let names = self.store.list(&BackupName::prefix(cluster)).await?;
        let stored: BTreeSet<_> = names.iter().filter_map(|name| BackupName::parse(name, cluster)).collect();
        self.damaged.retain(|name| stored.contains(name));
        let current = match self.recent(&stored, now).await? {
            Some(recent) => recent,
            None => self.save(state, cluster, now).await?,
        };
        self.is_outdated = false;
        self.delete_old(&stored, current).await?;
        Ok(current.made().plus(self.interval))
    }

    /// The newest backup, if it is younger than the interval and can be restored.
    async fn recent(&mut self, stored: &BTreeSet<BackupName>, now: Timestamp) -> Result<Option<BackupName>, String> {
        let usable = |name: &&BackupName| name.made() <= now.plus(MAX_CLOCK_SKEW) && !self.damaged.contains(name);
        let newest = stored.iter().rev().find(usable).filter(|name| now < name.made().plus(self.interval));
        let Some(&newest) = newest.filter(|_| !self.is_outdated) else { return Ok(None) };
        // The previous leader may have failed between writing and verifying.
        if self.verified != Some(newest)
            && let Verification::Damaged(error) = self.verify(newest).await?
        {
            error!(backup = %newest, error, "stored backup cannot be restored: saving another");
            return Ok(None);
        }
        Ok(Some(newest))
    }

    async fn save(&mut self, state: Arc<State>, cluster: ClusterId, now: Timestamp) -> Result<BackupName, String> {
        let time = jiff::Timestamp::from_second(now.0 / 1_000_000_000).map_err(|error| error.to_string())?;
        let name = BackupName { time, index: state.last_index(), cluster };
        let version = self.version.clone();
        let dir = self.store.scratch_dir().to_owned();
        let written = spawn_blocking(move || super::write(&state, &version, &dir)).await;
        let archive = written.map_err(|error| error.to_string())?.map_err(|error| self.scratch_error(&error))?;
        self.store.put(&name.to_string(), archive.file).await?;
        if let Verification::Damaged(error) = self.verify(name).await? {
            // Otherwise each retry would add one, and a later leader would retain them in place of good ones.
            let undeleted = self.store.delete(&name.to_string()).await.err();
            let undeleted = undeleted.map(|error| format!("; {error}")).unwrap_or_default();
            return Err(format!("the backup {name} cannot be restored as it was stored: {error}{undeleted}"));
        }
        info!(backup = %name, bytes = archive.size, "backup saved and verified");
        Ok(name)
    }

    /// Reads a backup from the store, and builds the state from it as a restore would.
    async fn verify(&mut self, name: BackupName) -> Result<Verification, String> {
        let file = self.store.get(&name.to_string()).await?;
        let dir = self.store.scratch_dir().to_owned();
        let restored = spawn_blocking(move || {
            let size = file.metadata()?.len();
            let (_, state) = super::read(BufReader::new(file), &dir)?;
            let state = snapshot::read(&mut BufReader::new(state))?;
            Ok::<_, BackupError>((state.meta().cluster_id, state.last_index(), size))
        });
        let damage = match restored.await.map_err(|error| error.to_string())? {
            Ok((cluster, index, size)) if (cluster, index) == (Some(name.cluster), name.index) => {
                metrics::backup_verified(name.made(), crate::clock::wall_clock(), size);
                self.verified = Some(name);
                self.damaged.remove(&name);
                return Ok(Verification::Restorable);
            }
            Ok(_) => "it holds another state than its name says".to_owned(),
            Err(error @ BackupError::Io(_)) => return Err(self.scratch_error(&error)),
            Err(
                error @ (BackupError::Damaged(_)
                | BackupError::NewerFormat { .. }
                | BackupError::State(_)
                | BackupError::Refused(_)),
            ) => error.to_string(),
        };
        self.damaged.insert(name);
        Ok(Verification::Damaged(damage))
    }

    /// Deletes the backups before `current`, except for the newest that fill the retention.
    async fn delete_old(&self, stored: &BTreeSet<BackupName>, current: BackupName) -> Result<(), String> {
        let mut room = self.retain.saturating_sub(1);
        for name in stored.range(..current).rev() {
            if room == 0 {
                self.store.delete(&name.to_string()).await?;
            } else if !self.damaged.contains(name) {
                room -= 1;
            }
        }
        Ok(())
    }

    fn scratch_error(&self, error: &BackupError) -> String {
        format!("in {}: {}", self.store.scratch_dir().display(), ErrorChain(error))
    }
}

#[cfg(test)]
mod tests;
