//! Saves backups on the schedule of `server.backup`.

use std::convert::Infallible;
use std::time::Duration;

use async_trait::async_trait;
use orch_failure::Backoff;
use orch_model::notify::FaultKind;
use orch_model::{Nanos, Timestamp};
use orch_state::{State, Table};
use tracing::warn;

use super::{BUSY, IDLE, Task, report_faults};
use crate::backup::{Rotation, open_store};
use crate::clock::wall_clock;
use crate::config::BackupConfig;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;
use crate::metrics;

const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_secs(300);

/// Bounds of the time that a backup may take, which is its interval. A directory on a dead share never answers.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));

pub(super) struct SaveBackups {
    config: BackupConfig,
    /// `None` until the store was opened.
    rotation: Option<Rotation>,
    /// `None` until this leader knows a verified backup.
    due: Option<Timestamp>,
    /// The pause after the last run, if that has failed.
    retry: Option<Duration>,
    backoff: Backoff,
    has_warned: bool,
    /// Whether a recovery key was created after the newest backup.
    is_key_unsaved: bool,
}

impl SaveBackups {
    pub(super) fn new(config: BackupConfig) -> Self {
        let backoff = Backoff::new(FIRST_RETRY.min(config.interval), LONGEST_RETRY.min(config.interval));
        Self { config, rotation: None, due: None, retry: None, backoff, has_warned: false, is_key_unsaved: false }
    }

    async fn advance(&mut self, context: &LeaderContext) -> Result<(), String> {
        let state = context.store.snapshot();
        let now = wall_clock();
        // Names need the ID, which a new cluster gets in a moment.
        let Some(cluster) = state.meta().cluster_id else { return Ok(()) };
        let BackupConfig { interval, retain, destination } = &self.config;
        // A due time beyond the interval means that the clock was set back.
        if self.due.is_some_and(|due| now < due && due.since(now).to_std() <= *interval) {
            return Ok(());
        }
        let rotation = match &mut self.rotation {
            Some(rotation) => rotation,
            unopened => {
                let store = open_store(destination, &context.config.data_dir)?;
                unopened.insert(Rotation::new(store, *interval, *retain, context.config.version.clone()))
            }
        };
        if self.is_key_unsaved {
            rotation.outdate();
        }
        self.due = Some(rotation.advance(state, cluster, now).await?);
        self.is_key_unsaved = false;
        Ok(())
    }

    fn warn_without_recovery_key(&mut self, state: &State) {
        let is_missing = crate::keyring::lacks_recovery_key(state);
        match (self.has_warned, is_missing) {
            (false, true) => warn!(
                "no recovery key: secrets in backups are lost with the servers; run `orch operator keyring recovery-key`"
            ),
            (true, false) => (self.is_key_unsaved, self.due) = (true, None),
            (false, false) | (true, true) => {}
        }
        self.has_warned = is_missing;
    }
}

#[async_trait]
impl Task for SaveBackups {
    fn name(&self) -> &'static str {
        "save_backups"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        let until_due = self.due.map_or(BUSY, |due| due.since(wall_clock()).to_std());
        // Wakes in between, because the wall clock can be adjusted.
        self.retry.unwrap_or(until_due.min(IDLE))
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        // With tables, a failed run would be repeated each second.
        if self.retry.is_some() { &[] } else { &[Table::RootKeys] }
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        self.warn_without_recovery_key(&context.store.snapshot());
        let patience = self.config.interval.clamp(PATIENCE.0, PATIENCE.1);
        let result = tokio::select! {
            result = self.advance(context) => result,
            never = report_hang(context, patience) => match never {},
        };
        metrics::backup_needs_key(self.has_warned || self.is_key_unsaved);
        if result.is_ok() {
            self.backoff.reset();
        } else {
            metrics::backup_failed();
        }
        self.retry = result.is_err().then(|| self.backoff.next_delay());
        let errors = result.clone().err().map(|error| (String::new(), error));
        report_faults(context, FaultKind::Backup, errors.into_iter().collect()).await?;
        result.map_err(ConsensusError::Internal)
    }
}

/// Reports a backup that takes longer than `patience`, while it goes on.
async fn report_hang(context: &LeaderContext, patience: Duration) -> Infallible {
    let error = format!("the backup has not ended after {}", Nanos::from(patience));
    loop {
        tokio::time::sleep(patience).await;
        // The next round reports it again.
        drop(report_faults(context, FaultKind::Backup, [(String::new(), error.clone())].into()).await);
    }
}
