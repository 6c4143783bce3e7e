//! The driver. Its tasks have no process: a running task stands for a confirmed binary.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use async_trait::async_trait;
use orch_driver::{
    Capabilities, Driver, Error, ExitStatus, Fingerprint, FsIsolation, TaskHandle, TaskId, TaskSpec, TaskStats,
};
use orch_model::{AllocId, Nanos};
use parking_lot::Mutex;
use semver::Version;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, Upgrade, signed_upgrade};
use crate::release::Release;
use crate::slots::{Setback, SlotRecord, Slots, TrialFailure};

/// The driver's name in job files.
pub const NAME: &str = orch_model::driver::AGENT_UPGRADE.name;

/// Time with a server before a trial, in which the node reports the last trial, and learns if its job was stopped.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Length of [`SlotRecord::finished`].
const REMEMBERED_ALLOCS: usize = 16;

/// The binary of this agent.
#[derive(Debug, Clone)]
pub struct RunningBinary {
    /// Its signed version, or the one that it was built as.
    pub version: String,
    /// The version of the installed binary, which has started it.
    pub installed: String,
    /// Its digest, if it is a confirmed binary.
    pub sha256: Option<String>,
    /// Whether it is yet to be confirmed.
    pub is_on_trial: bool,
}

/// The driver `agent_upgrade`.
#[derive(Debug)]
pub struct UpgradeDriver {
    config: Config,
    slots: Slots,
    binary: RunningBinary,
    restart: CancellationToken,
    created_at: Instant,
    first_connected_at: OnceLock<Instant>,
    is_connected: watch::Sender<bool>,
    /// Held by the start that uses the slots.
    turn: tokio::sync::Mutex<()>,
    tasks: Mutex<BTreeMap<TaskId, (TaskHandle, CancellationToken)>>,
}

impl UpgradeDriver {
    /// The driver cancels `restart` when a binary awaits its trial.
    pub fn new(config: Config, slots: Slots, binary: RunningBinary, restart: CancellationToken) -> Self {
        Self {
            config,
            slots,
            binary,
            restart,
            created_at: Instant::now(),
            first_connected_at: OnceLock::new(),
            is_connected: watch::Sender::new(false),
            turn: tokio::sync::Mutex::default(),
            tasks: Mutex::default(),
        }
    }

    /// Returns when the release is confirmed. Before that, it stops the agent, whose successor calls this function
    /// again.
    async fn install(&self, Upgrade { release, min_uptime }: Upgrade, spec: &TaskSpec) -> Result<(), Error> {
        let alloc = spec.id.alloc_id;
        let download = spec.dirs.local.join("orch");
        if self.slots.load().finished.contains(&alloc) {
            return Ok(());
        }
        if self.binary.is_on_trial {
            spec.progress.report(format!("Version {} is on trial", self.binary.version));
            return std::future::pending().await;
        }
        let _turn = self.turn.lock().await;
        let mut record = SlotRecord { installed: self.binary.installed.clone(), ..self.slots.load() };
        if let Some(active) = record.active.as_mut().filter(|active| active.sha256 == release.sha256) {
            // Not `min_healthy_time`, which goes on counting while the agent crashes.
            spec.progress.report(format!(
                "Version {} is confirmed, and must run for {}",
                release.version,
                Nanos::from(min_uptime)
            ));
            tokio::time::sleep(min_uptime.saturating_sub(self.created_at.elapsed())).await;
            active.alloc = alloc;
            record.finished.insert(0, alloc);
            record.finished.truncate(REMEMBERED_ALLOCS);
            self.save(record).await?;
            // The slot has the binary. If the copy stays, it is removed with the allocation.
            drop(tokio::fs::remove_file(download).await);
            return Ok(());
        }
        self.refuse_downgrade(&release)?;
        self.await_server().await;
        if let Some(setback) = record.setback.as_mut().filter(|setback| setback.alloc == alloc) {
            self.judge(setback);
            let message = format!("Version {} was rolled back: {}", release.version, setback.failure);
            let is_given_up = setback.is_final();
            self.save(record.clone()).await?;
            if is_given_up {
                return Err(Error::permanent(message));
            }
            spec.progress.report(message);
        }
        spec.progress.report(format!("Restarting the agent with version {}", release.version));
        tokio::time::sleep(SETTLE_TIME).await;
        self.begin_trial(record, download, release, alloc).await?;
        std::future::pending().await
    }

    fn refuse_downgrade(&self, release: &Release) -> Result<(), Error> {
        let is_older =
            Version::parse(&self.binary.version).is_ok_and(|own| release.version.cmp_precedence(&own).is_lt());
        if is_older && !release.allows_downgrade {
            let own = &self.binary.version;
            let new = &release.version;
            return Err(Error::permanent(format_args!("the agent has version {own}: {new} needs -allow-downgrade")));
        }
        Ok(())
    }

    /// A trial is fair only on a link that works.
    async fn await_server(&self) {
        // The sender lives as long as `self`.
        drop(self.is_connected.subscribe().wait_for(|is_connected| *is_connected).await);
    }

    /// Counts a failed trial, unless this binary has not reached a server in the same time either.
    fn judge(&self, setback: &mut Setback) {
        let in_time = |at: &Instant| at.duration_since(self.created_at) <= self.config.trial_timeout;
        let is_fault = match setback.failure {
            TrialFailure::Crashed(_) | TrialFailure::Hung => true,
            TrialFailure::NoServer | TrialFailure::LostServer => self.first_connected_at.get().is_some_and(in_time),
        };
        if std::mem::take(&mut setback.is_new) && is_fault {
            setback.faults += 1;
        }
    }

    async fn begin_trial(
        &self,
        mut record: SlotRecord,
        download: PathBuf,
        release: Release,
        alloc: AllocId,
    ) -> Result<(), Error> {
        let slots = self.slots.clone();
        let fill = move || {
            record.former = None;
            record.trial = Some(slots.fill(&record, &download, &release, alloc)?);
            Ok(record)
        };
        let record = blocking("cannot put local/orch into a slot", fill).await?;
        // No `await` between these steps, at which the start could be cancelled.
        self.slots.save(&record).map_err(|error| Error::failed("cannot record the upgrade", error))?;
        self.restart.cancel();
        Ok(())
    }

    async fn save(&self, record: SlotRecord) -> Result<(), Error> {
        let slots = self.slots.clone();
        blocking("cannot record the upgrade", move || slots.save(&record)).await
    }

    fn stopped(&self, id: &TaskId) -> Result<CancellationToken, Error> {
        self.tasks.lock().get(id).map(|(_, stopped)| stopped.clone()).ok_or_else(|| Error::UnknownTask(id.clone()))
    }
}

async fn blocking<T: Send + 'static>(
    failure: &str,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let result = tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other).flatten();
    result.map_err(|error| Error::failed(failure, error))
}

#[async_trait]
impl Driver for UpgradeDriver {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        let fs_isolation = FsIsolation::None;
        Capabilities { signals: false, exec: false, mounts: false, devices: false, fs_isolation, logs: false }
    }

    async fn fingerprint(&self) -> Fingerprint {
        let mut fingerprint = Fingerprint::healthy(NAME, "Healthy");
        fingerprint.attributes.insert(format!("driver.{NAME}.version"), self.binary.version.clone());
        fingerprint
            .attributes
            .extend(self.binary.sha256.clone().map(|digest| (format!("driver.{NAME}.sha256"), digest)));
        fingerprint
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        signed_upgrade(config, &self.config.public_keys).map(drop)
    }

    fn gives_up_starts(&self) -> bool {
        true
    }

    fn set_cut_off(&self, is_cut_off: bool) {
        if !is_cut_off {
            self.first_connected_at.get_or_init(Instant::now);
        }
        self.is_connected.send_replace(!is_cut_off);
    }

    async fn start(&self, spec: TaskSpec) -> Result<TaskHandle, Error> {
        self.install(signed_upgrade(&spec.config, &self.config.public_keys)?, &spec).await?;
        let started_at = SystemTime::now().into();
        let handle = TaskHandle { id: spec.id, driver: NAME.to_owned(), started_at, state: vec![], warnings: vec![] };
        self.recover(&handle).await.map(|()| handle)
    }

    async fn recover(&self, handle: &TaskHandle) -> Result<(), Error> {
        self.tasks.lock().entry(handle.id.clone()).or_insert_with(|| (handle.clone(), CancellationToken::new()));
        Ok(())
    }

    async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error> {
        let stopped = self.stopped(task)?;
        let is_withdrawn = |setback: &Setback| setback.alloc == task.alloc_id && setback.is_final();
        if let Some(Setback { failure, .. }) = self.slots.load().setback.filter(is_withdrawn) {
            let message = format!("The binary was withdrawn: {failure}");
            return Ok(ExitStatus { code: Some(1), message, ..ExitStatus::default() });
        }
        stopped.cancelled().await;
        Ok(ExitStatus { code: Some(0), ..ExitStatus::default() })
    }

    async fn stop(&self, task: &TaskId, _: Option<&str>, _: Duration) -> Result<(), Error> {
        self.stopped(task).map(|stopped| stopped.cancel())
    }

    async fn signal(&self, _: &TaskId, _: &str) -> Result<(), Error> {
        Err(Error::Unsupported { driver: NAME, operation: "signals" })
    }

    async fn stats(&self, task: &TaskId) -> Result<TaskStats, Error> {
        self.stopped(task).map(|_| TaskStats::default())
    }

    async fn destroy(&self, task: &TaskId) -> Result<(), Error> {
        self.tasks.lock().remove(task).into_iter().for_each(|(_, stopped)| stopped.cancel());
        Ok(())
    }

    async fn list(&self) -> Result<Vec<TaskHandle>, Error> {
        Ok(self.tasks.lock().values().map(|(handle, _)| handle.clone()).collect())
    }
}
