//! Two places on disk for binaries of the agent, and the record of which one runs.
//!
//! The installed binary reads the record at every start, however old it is: fields may be added, but none may change.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use orch_host::files::{self, Durability, Mode};
use orch_model::AllocId;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::release::{Release, digest_of, open_binary};

const RECORD_FILE: &str = "slots.json";

/// The directory of the slots. All methods block.
#[derive(Debug, Clone)]
pub struct Slots {
    dir: PathBuf,
}

/// What the slots hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotRecord {
    /// The version of the installed binary. When another version is installed, it takes the place of the binaries in
    /// the slots.
    pub installed: String,
    /// The confirmed binary, which runs in place of the installed one.
    pub active: Option<Build>,
    /// The previous confirmed binary, until a trial needs its slot.
    pub former: Option<Build>,
    /// The binary that is on trial.
    pub trial: Option<Build>,
    /// The last trial that failed, or the last binary that was withdrawn.
    pub setback: Option<Setback>,
    /// The last allocations whose binary was confirmed. They do not bring their binary back over a later one.
    pub finished: Vec<AllocId>,
}

/// A binary in a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    slot: Slot,
    /// The version that was signed.
    pub version: String,
    pub sha256: String,
    /// The last allocation that has brought this binary.
    pub(crate) alloc: AllocId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Slot {
    A,
    B,
}

/// The failed trials of an allocation's binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setback {
    pub(crate) alloc: AllocId,
    /// The reason of the last failure.
    pub(crate) failure: TrialFailure,
    /// Whether the last failure is yet to be counted or excused.
    pub(crate) is_new: bool,
    /// The number of failures that were the binary's fault.
    pub(crate) faults: u32,
}

/// Why a trial has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum TrialFailure {
    /// The binary could not be started, or has ended.
    #[error("{0}")]
    Crashed(String),
    #[error("it hung")]
    Hung,
    #[error("it reached no server")]
    NoServer,
    #[error("it lost its connection to the server")]
    LostServer,
}

impl Setback {
    /// Whether the binary gets no further trial. One fault may come from a busy machine, and a bad link breaks often.
    pub(crate) const fn is_final(&self) -> bool {
        match self.failure {
            TrialFailure::Crashed(_) | TrialFailure::Hung | TrialFailure::NoServer => self.faults >= 2,
            TrialFailure::LostServer => self.faults >= 6,
        }
    }
}

impl SlotRecord {
    /// Ends the trial.
    pub fn conclude(&mut self, result: Result<(), TrialFailure>) {
        let Some(build) = self.trial.take() else { return };
        let faults = self.setback.take().filter(|last| last.alloc == build.alloc).map_or(0, |last| last.faults);
        match result {
            Ok(()) => self.former = self.active.replace(build),
            Err(failure) => self.setback = Some(Setback { alloc: build.alloc, failure, is_new: true, faults }),
        }
    }

    /// Gives up the confirmed binary for its predecessor. Its allocation fails with `reason`.
    pub fn withdraw(&mut self, reason: String) {
        let Some(Build { alloc, .. }) = std::mem::replace(&mut self.active, self.former.take()) else { return };
        self.finished.retain(|finished| *finished != alloc);
        self.setback = Some(Setback { alloc, failure: TrialFailure::Crashed(reason), is_new: false, faults: u32::MAX });
    }
}

impl Slots {
    /// The slots of the agent with this data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self { dir: data_dir.join("upgrade") }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A missing or damaged record counts as empty: the installed binary runs.
    pub fn load(&self) -> SlotRecord {
        let Ok(bytes) = fs::read(self.dir.join(RECORD_FILE)) else { return SlotRecord::default() };
        let damaged = |error: &serde_json::Error| warn!(%error, "ignoring the damaged record of agent upgrades");
        serde_json::from_slice(&bytes).inspect_err(damaged).unwrap_or_default()
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, record: &SlotRecord) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        files::replace(&self.dir.join(RECORD_FILE), &serde_json::to_vec(record)?, Mode::Ordinary, Durability::Synced)
    }

    /// The path of a binary whose content is still the signed one.
    ///
    /// # Errors
    /// If it is missing or damaged.
    pub fn verified(&self, build: &Build) -> io::Result<PathBuf> {
        let path = self.path(build.slot);
        if digest_of(&path)? != build.sha256 {
            return Err(io::Error::other("the file does not have the signed SHA-256"));
        }
        Ok(path)
    }

    /// Copies a binary into the slot that is not active.
    pub(crate) fn fill(
        &self,
        record: &SlotRecord,
        source: &Path,
        release: &Release,
        alloc: AllocId,
    ) -> io::Result<Build> {
        let slot = if record.active.as_ref().is_some_and(|active| active.slot == Slot::A) { Slot::B } else { Slot::A };
        let path = self.path(slot);
        let dir = path.parent().unwrap_or(&self.dir);
        // Not overwritten in place: a supervisor or proxy may still run from the old file.
        if dir.exists() {
            fs::remove_dir_all(dir)?;
        }
        fs::create_dir_all(dir)?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o755).open(&path)?;
        io::copy(&mut open_binary(source)?, &mut file)?;
        file.sync_all()?;
        File::open(dir)?.sync_all()?;
        let build = Build { slot, version: release.version.to_string(), sha256: release.sha256.clone(), alloc };
        self.verified(&build).map(|_| build)
    }

    /// The file keeps its name, by which `ps` and `pkill` know the process.
    fn path(&self, slot: Slot) -> PathBuf {
        self.dir.join(match slot {
            Slot::A => "a/orch",
            Slot::B => "b/orch",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(slots: &Slots, record: &SlotRecord, content: &str) -> Build {
        let source = tempfile::NamedTempFile::new().unwrap();
        fs::write(&source, content).unwrap();
        let release = Release::new("1.0.0", &digest_of(source.path()).unwrap(), false).unwrap();
        slots.fill(record, source.path(), &release, AllocId::default()).unwrap()
    }

    #[test]
    fn a_new_binary_never_replaces_the_active_one() {
        let dir = tempfile::tempdir().unwrap();
        let slots = Slots::new(dir.path());
        let mut record = SlotRecord::default();
        for (content, result, active) in
            [("1", Ok(()), "1"), ("2", Err(TrialFailure::Hung), "1"), ("3", Ok(()), "3"), ("4", Ok(()), "4")]
        {
            record.trial = Some(filled(&slots, &record, content));
            record.conclude(result);
            slots.save(&record).unwrap();
            let path = slots.verified(&slots.load().active.unwrap()).unwrap();
            assert_eq!(fs::read_to_string(path).unwrap(), active);
        }
    }

    #[test]
    fn a_binary_that_has_changed_on_disk_is_not_run() {
        let dir = tempfile::tempdir().unwrap();
        let slots = Slots::new(dir.path());
        let build = filled(&slots, &SlotRecord::default(), "whole");
        fs::write(slots.verified(&build).unwrap(), "torn").unwrap();
        assert!(slots.verified(&build).is_err());
    }

    #[test]
    fn a_withdrawn_binary_gives_way_to_the_former_one_and_that_to_the_installed_one() {
        let dir = tempfile::tempdir().unwrap();
        let slots = Slots::new(dir.path());
        let mut record = SlotRecord::default();
        for content in ["1", "2"] {
            record.trial = Some(filled(&slots, &record, content));
            record.conclude(Ok(()));
        }
        record.withdraw("it crashed".into());
        assert_eq!(fs::read_to_string(slots.verified(record.active.as_ref().unwrap()).unwrap()).unwrap(), "1");
        record.withdraw("it crashed".into());
        assert!(record.active.is_none() && record.setback.unwrap().is_final());
    }
}
