//! Rejoining: a server that has diverged or was removed sets its log and state aside, and gets a new Raft id.
//!
//! The file `diverged` in the data directory records the progress across restarts.

use std::fs;
use std::io;
use std::path::Path;

use orch_api::Time;
use orch_model::StateIndex;
use serde::{Deserialize, Serialize};
use tracing::info;

use super::{DataDirError, io_error, read_text, write_text};
use crate::clock::wall_clock;

const FILE: &str = "diverged";

/// Files that belong to the old Raft id.
const SET_ASIDE: [&str; 3] = ["raft", "snapshots", "raft-id"];

/// Why a server has to rejoin its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RejoinCause {
    /// Its state differed from the leader's.
    #[default]
    Diverged,
    /// It was removed from the cluster.
    Removed,
}

impl RejoinCause {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Diverged => "diverged",
            Self::Removed => "removed",
        }
    }
}

/// Content of the file `diverged`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejoinRecord {
    #[serde(default)]
    pub cause: RejoinCause,
    /// The checkpoint at which the states differed; 0 after a removal.
    pub index: StateIndex,
    /// When the cause was found, formatted for file names.
    pub found: String,
    /// RPC addresses of the other servers at that time.
    pub servers: Vec<String>,
    pub stage: RejoinStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RejoinStage {
    /// The server is still a member of the cluster.
    Found,
    /// The leader has removed the server from the cluster.
    Left,
    /// Log and snapshots were set aside. The server joins under its new Raft id.
    Aside,
}

/// Sets log, snapshots and Raft id aside if the server has left its cluster. Blocks.
///
/// Must run before anything else reads the data directory. Returns the record of a server that has yet to leave or to
/// rejoin.
pub fn prepare(dir: &Path) -> Result<Option<RejoinRecord>, DataDirError> {
    let Some(mut record) = read(dir)? else { return Ok(None) };
    if record.stage == RejoinStage::Left {
        for name in SET_ASIDE {
            let from = dir.join(name);
            let to = dir.join(format!("{name}.{}-{}", record.cause.as_str(), record.found));
            match fs::rename(&from, &to) {
                Ok(()) => info!(path = %to.display(), "set aside log and state of the old raft id"),
                // An earlier start was interrupted after this rename.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(source) => return Err(io_error("set aside", &from, source)),
            }
        }
        record.stage = RejoinStage::Aside;
        store(dir, &record)?;
    }
    Ok(Some(record))
}

/// Records that the cluster has removed this server, so that the next [`prepare`] sets its log and state aside. Blocks.
pub fn record_removal(dir: &Path, servers: Vec<String>) -> Result<(), DataDirError> {
    let cause = RejoinCause::Removed;
    let stage = RejoinStage::Left;
    store(dir, &RejoinRecord { cause, index: StateIndex(0), found: file_time(), servers, stage })
}

/// Deletes the record once the server is a member again. Blocks.
pub fn finish(dir: &Path) -> Result<(), DataDirError> {
    let path = dir.join(FILE);
    match fs::remove_file(&path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(io_error("remove", &path, source)),
    }
}

/// The current time, formatted for file names: without colons, to the second.
pub(crate) fn file_time() -> String {
    Time(wall_clock()).text().unwrap_or_default().chars().take(19).filter(|char| *char != ':').collect()
}

fn read(dir: &Path) -> Result<Option<RejoinRecord>, DataDirError> {
    let path = dir.join(FILE);
    let Some(text) = read_text(&path)? else { return Ok(None) };
    serde_json::from_str(&text).map(Some).map_err(|error| DataDirError::Damaged { path, reason: error.to_string() })
}

/// Writes the record. Blocks.
pub(crate) fn store(dir: &Path, record: &RejoinRecord) -> Result<(), DataDirError> {
    let path = dir.join(FILE);
    let text = serde_json::to_string(record).map_err(|error| io_error("write", &path, io::Error::other(error)))?;
    write_text(&path, &text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::Identity;

    fn record(stage: RejoinStage) -> RejoinRecord {
        RejoinRecord {
            cause: RejoinCause::Diverged,
            index: StateIndex(10_000),
            found: "2026-01-02T030405".into(),
            servers: vec!["10.0.0.1:4647".into()],
            stage,
        }
    }

    #[test]
    fn a_server_that_has_left_starts_with_a_new_raft_id_and_keeps_the_old_log() {
        let dir = tempfile::tempdir().unwrap();
        let old = Identity::open(dir.path()).unwrap().raft_id();
        fs::create_dir(dir.path().join("raft")).unwrap();
        fs::write(dir.path().join("raft/segment"), "old").unwrap();
        store(dir.path(), &record(RejoinStage::Left)).unwrap();
        let prepared = prepare(dir.path()).unwrap().unwrap();
        assert_eq!(prepared, record(RejoinStage::Aside));
        assert_ne!(Identity::open(dir.path()).unwrap().raft_id(), old);
        assert!(!dir.path().join("raft").exists());
        let kept = fs::read_to_string(dir.path().join("raft.diverged-2026-01-02T030405/segment")).unwrap();
        assert_eq!(kept, "old");
        let new = Identity::open(dir.path()).unwrap().raft_id();
        assert_eq!(prepare(dir.path()).unwrap(), Some(record(RejoinStage::Aside)), "nothing is set aside twice");
        assert_eq!(Identity::open(dir.path()).unwrap().raft_id(), new);
        finish(dir.path()).unwrap();
        assert_eq!(prepare(dir.path()).unwrap(), None);
    }

    #[test]
    fn a_server_that_is_still_a_member_keeps_its_log() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        store(dir.path(), &record(RejoinStage::Found)).unwrap();
        assert_eq!(prepare(dir.path()).unwrap(), Some(record(RejoinStage::Found)));
        assert!(dir.path().join("raft").exists());
    }
}
