//! Opens log, snapshots and state of a server, and checks them against each other.

use std::path::Path;
use std::sync::Arc;

use orch_failure::ErrorChain;
use orch_wal::{Log, LogDisk, OnFatal, Options};
use tracing::warn;

use super::applied_file::{AppliedFile, AppliedRecord};
use super::log_store::LogStore;
use super::peers_json;
use super::restart::{self, Freshness};
use super::snapshots::{SnapshotError, Snapshots};
use super::state_machine::StateMachine;
use super::store::Store;
use crate::data_dir::{Identity, RECOVERY};

#[derive(Debug)]
pub(super) struct Storage {
    pub(super) log: Log,
    pub(super) entries: LogStore,
    pub(super) machine: StateMachine,
    pub(super) store: Arc<Store>,
    pub(super) snapshots: Snapshots,
    pub(super) applied_file: AppliedFile,
    pub(super) freshness: Freshness,
}

impl Storage {
    /// Opens log and snapshots in `dir`, and applies what is known to be committed. Errors are complete sentences with
    /// advice. Blocks.
    ///
    /// A server must never start with less than it has acknowledged, so a file that is missing or outdated is an error.
    pub(super) fn open(
        disk: Arc<dyn LogDisk>,
        dir: &Path,
        identity: &Identity,
        on_fatal: OnFatal,
    ) -> Result<Self, String> {
        // `RecentEntries` caches the newest entries, so the log needs only a small cache of its own.
        let reserve_bytes = super::reserve::RESERVE_BYTES;
        let options = Options { on_fatal: Some(on_fatal), tail_bytes: 256 << 10, reserve_bytes, ..Options::default() };
        let (log, recovery) = Log::open(Arc::clone(&disk), options).map_err(|error| match error {
            orch_wal::Error::Damaged { .. } | orch_wal::Error::Missing { .. } => {
                damaged(&ErrorChain(&error).to_string())
            }
            other => ErrorChain(&other).to_string(),
        })?;
        if let Some(torn) = &recovery.torn {
            warn!(path = %torn.path.display(), offset = torn.offset, detail = torn.detail,
                "truncated the raft log after a crash: its last record was incomplete");
        }
        let entries = LogStore::new(log.clone()).on_disk(dir.join("raft"));
        entries.finish_purge().map_err(|error| format!("the log in {} cannot be purged: {error}", dir.display()))?;
        let last = entries.check().map_err(|damage| damaged(&format!("the log in {} {damage}", dir.display())))?;
        if last.is_some() && identity.cluster_id().is_none() {
            let path = dir.join("cluster");
            return Err(damaged(&format!("{} is missing although the log beside it is not new", path.display())));
        }
        let snapshots = Snapshots::open(dir.join("snapshots")).map_err(|error| ErrorChain(&error).to_string())?;
        let (machine, store) = StateMachine::open(snapshots.clone(), log.purged_to()).map_err(|error| {
            if error.is_damage() || matches!(error, SnapshotError::LogStartsLater { .. }) {
                damaged(&ErrorChain(&error).to_string())
            } else {
                ErrorChain(&error).to_string()
            }
        })?;
        let cannot_apply = |error: std::io::Error| format!("the log in {} cannot be applied: {error}", dir.display());
        let (applied_file, mut record) = AppliedFile::open(&*disk).map_err(cannot_apply)?;
        let has_new_members = peers_json::recover(&dir.join("raft"), identity.raft_id(), &entries, &machine)
            .map_err(|error| ErrorChain(&error).to_string())?;
        if has_new_members {
            // A majority of the survivors may lack entries that the former members had committed.
            record = AppliedRecord::default();
        }
        let is_exact = restart::replay_committed(&entries, &machine, &applied_file, &record).map_err(cannot_apply)?;
        let freshness = if is_exact {
            Freshness::Current
        } else if identity.cluster_id().is_none() {
            Freshness::New
        } else {
            restart::replay_unconfirmed(&entries, &machine, &store).map_err(cannot_apply)?;
            Freshness::Behind
        };
        let machine = machine.recording_in(applied_file.clone(), entries.durable_end());
        Ok(Self { log, entries, machine, store, snapshots, applied_file, freshness })
    }
}

/// Appends advice to a description of damage.
fn damaged(description: &str) -> String {
    format!("{description}. {RECOVERY}")
}

#[cfg(test)]
mod tests {
    use openraft::alias::VoteOf;
    use openraft::testing::blank_ent;
    use orch_wal::RealDisk;
    use uuid::Uuid;

    use super::super::types::TypeConfig;
    use super::*;

    fn open(dir: &Path) -> Result<Storage, String> {
        let identity = Identity::open(dir).unwrap();
        let disk = Arc::new(RealDisk::open(dir.join("raft")).unwrap());
        Storage::open(disk, dir, &identity, Arc::new(|_| {}))
    }

    /// The data directory of a cluster member with a log entry of term 3.
    fn member_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let cluster = orch_model::ids::ClusterId::from_uuid(Uuid::from_u128(1));
        Identity::open(dir.path()).unwrap().record_join(cluster).unwrap();
        let storage = open(dir.path()).unwrap();
        let entry = blank_ent::<TypeConfig>(3, 1, 0);
        LogStore::new(storage.log.clone()).append_now(VoteOf::<TypeConfig>::new(3, 1), &entry).unwrap();
        dir
    }

    #[test]
    fn files_that_contradict_the_log_are_reported_with_advice() {
        assert!(open(member_dir().path()).is_ok());
        for (name, damage) in [("raft/vote", "is of an earlier term"), ("cluster", "cluster is missing")] {
            let dir = member_dir();
            let path = dir.path().join(name);
            match std::fs::metadata(&path).unwrap().len() {
                len if name == "raft/vote" => std::fs::write(path, vec![0; usize::try_from(len).unwrap()]).unwrap(),
                _ => std::fs::remove_file(path).unwrap(),
            }
            let error = open(dir.path()).unwrap_err();
            assert!(error.contains(damage) && error.contains("orch operator snapshot restore"), "{error}");
        }
    }
}
