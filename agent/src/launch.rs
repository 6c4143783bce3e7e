//! Chooses the binary that runs the agent: the installed one, or one that an upgrade has put into a slot.
//!
//! Every start, restart and reboot takes the same path. The installed binary executes the confirmed one, if there is
//! one. If a trial is due, that binary becomes the watchdog of the new one, and afterwards starts over. So the process
//! keeps the ID that the service manager knows.
//!
//! The installed binary counts early ends of the confirmed one, and withdraws it after three. The task supervisor is
//! not involved: it outlives all of these binaries.

use std::convert::Infallible;
use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail};
use orch_driver_upgrade::{Build, RunningBinary, SlotRecord, Slots, TrialFailure};
use tracing::{error, info, warn};

use crate::watchdog::{self, TrialEnd};
use crate::{VERSION, helpers};

// Binaries of different versions pass these variables on to each other, so they never change.
/// The directory of the slots from which the process was started. Tasks inherit it, and may be agents of their own.
const SLOTS_VARIABLE: &str = "ORCH_UPGRADE_SLOTS";
/// The path of the installed binary.
const INSTALLED_VARIABLE: &str = "ORCH_UPGRADE_INSTALLED";
/// Set during a trial, to the formats that the previous binary reads.
const TRIAL_VARIABLE: &str = "ORCH_UPGRADE_TRIAL";

/// A confirmed binary is withdrawn when so many starts in a row have ended early.
const MAX_EARLY_ENDS: u32 = 3;
/// An exit after this time does not count as early.
const SETTLE_TIME: Duration = Duration::from_secs(600);

/// How this process came to run the agent.
#[derive(Debug)]
pub(crate) struct Launch {
    installed: PathBuf,
    slots: Slots,
    pub(crate) binary: RunningBinary,
}

impl Launch {
    /// Returns if this binary is the one to run the agent, and `None` if a signal has ended a trial.
    pub(crate) fn choose(
        data_dir: &Path,
        upgrades: Option<orch_driver_upgrade::Config>,
    ) -> anyhow::Result<Option<Self>> {
        let slots = Slots::new(data_dir);
        let inherited = env::var_os(SLOTS_VARIABLE).filter(|dir| dir == slots.dir());
        let launcher = inherited.and_then(|_| env::var_os(INSTALLED_VARIABLE));
        let is_installed = launcher.is_none();
        let installed = launcher.map_or_else(env::current_exe, |path| Ok(path.into()));
        let installed = installed.context("cannot find the path of the orch binary")?;
        let binary = RunningBinary {
            version: VERSION.to_owned(),
            installed: VERSION.to_owned(),
            sha256: None,
            is_on_trial: false,
        };
        let mut launch = Self { installed, slots: slots.clone(), binary };
        let Some(settings) = upgrades else { return Ok(Some(launch)) };
        let mut record = slots.load();
        if is_installed {
            launch.execute_active(&mut record)?;
        } else {
            launch.binary.installed.clone_from(&record.installed);
            launch.binary.is_on_trial = is_on_trial()?;
            let own = if launch.binary.is_on_trial { &record.trial } else { &record.active };
            own.iter().for_each(|build| launch.binary.version.clone_from(&build.version));
            launch.binary.sha256 =
                own.as_ref().filter(|_| !launch.binary.is_on_trial).map(|build| build.sha256.clone());
        }
        let Some(trial) = record.trial.clone().filter(|_| !launch.binary.is_on_trial) else { return Ok(Some(launch)) };

        // An end during the trial says nothing about this binary.
        launch.settle();
        info!(version = trial.version, "starting a new agent binary on trial");
        let result = match launch.command(&trial) {
            Ok(mut command) => match watchdog::watch(command.env(TRIAL_VARIABLE, formats()), settings.trial_timeout)? {
                TrialEnd::Stopped => return Ok(None),
                TrialEnd::Decided(result) => result,
            },
            Err(error) => Err(TrialFailure::Crashed(error.to_string())),
        };
        match &result {
            Ok(()) => info!(version = trial.version, "agent upgrade confirmed"),
            Err(failure) => warn!(version = trial.version, %failure, "agent upgrade rolled back"),
        }
        record.conclude(result);
        if let Err(error) = slots.save(&record) {
            // A restart would repeat the trial for as long as the disk is full.
            error!(%error, "cannot record the result of an agent upgrade: running the previous binary");
            return Ok(Some(launch));
        }
        Err(launch.restart())
    }

    /// Starts the agent anew in this process. Returns only if that fails.
    pub(crate) fn restart(&self) -> anyhow::Error {
        let error = agent_command(&self.installed).env_remove(SLOTS_VARIABLE).exec();
        anyhow::Error::from(error).context(format!("cannot restart the agent as {}", self.installed.display()))
    }

    /// Records that this start has not ended in a crash.
    pub(crate) fn settle(&self) {
        self.slots.settle_starts();
    }

    /// Settles this start once the agent has run long enough.
    pub(crate) async fn settle_later(&self) -> Infallible {
        tokio::time::sleep(SETTLE_TIME).await;
        self.settle();
        std::future::pending().await
    }

    /// Executes the confirmed binary, or else its predecessor. Returns if neither can run.
    fn execute_active(&self, record: &mut SlotRecord) -> anyhow::Result<()> {
        if record.installed != VERSION && (record.active.is_some() || record.trial.is_some()) {
            info!(version = VERSION, "another version was installed: it replaces the upgraded binary");
            (record.active, record.former, record.trial) = (None, None, None);
            return self.slots.save(record).context("cannot record that the installed binary runs");
        }
        let mut newest_setback = None;
        while let Some(active) = &record.active {
            let early_ends = self.slots.count_start(orch_host::process::boot_id().unwrap_or_default());
            let reason = if early_ends >= MAX_EARLY_ENDS {
                format!("it ended {early_ends} times soon after its start")
            } else {
                format!(
                    "it cannot run: {}",
                    self.command(active).map_or_else(|error| error, |mut command| command.exec())
                )
            };
            error!(version = active.version, reason, "withdrawing the upgraded binary: running the one before it");
            record.withdraw(reason);
            // If both slots are lost, the allocation that still runs belongs to the newer binary.
            newest_setback = newest_setback.or(record.setback.take());
            record.setback.clone_from(&newest_setback);
            self.slots.save(record).context("cannot record that the upgraded binary is withdrawn")?;
            self.settle();
        }
        Ok(())
    }

    fn command(&self, build: &Build) -> std::io::Result<Command> {
        let mut command = agent_command(&self.slots.verified(build)?);
        command.env(SLOTS_VARIABLE, self.slots.dir()).env(INSTALLED_VARIABLE, &self.installed);
        Ok(command)
    }
}

fn agent_command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    command.args(helpers::own_arguments()).env_remove(TRIAL_VARIABLE);
    command
}

/// The formats in which this binary writes its state and speaks with the supervisor.
fn formats() -> OsString {
    format!("state={} supervisor={}", orch_client::STATE_FORMAT, orch_supervisor::PROTOCOL_VERSION).into()
}

/// Fails if the previous binary could not take over again. A version that changes a format has to write the former
/// format until it is confirmed.
fn is_on_trial() -> anyhow::Result<bool> {
    match env::var_os(TRIAL_VARIABLE) {
        Some(former) if former != formats() => {
            bail!("the agent reads {}, but this binary writes {}", former.display(), formats().display())
        }
        former => Ok(former.is_some()),
    }
}
