//! openraft's state machine: passes log entries to the [`Applier`], and writes and installs snapshots.

use std::io;
use std::sync::Arc;

use futures::{FutureExt, Stream, StreamExt};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::entry::{EntryPayload, RaftEntry};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{OptionalSend, StoredMembership};
use orch_state::State;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;

use super::applied_file::AppliedFile;
use super::applier::{Applier, IndexedEntry, apply_batch};
use super::recent_entries::size;
use super::snapshots::{SnapshotError, Snapshots};
use super::store::Store;
use super::types::{RaftMembership, SnapshotFile, TypeConfig};

/// The most entries that are applied before the state is published.
const MAX_BATCH: usize = 512;
/// Size of the entries after which a batch ends sooner.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Position of the state in the log, and the membership at that position.
#[derive(Debug, Clone, Default)]
struct Position {
    last_applied: Option<LogIdOf<TypeConfig>>,
    membership: StoredMembershipOf<TypeConfig>,
}

#[derive(Debug, Clone)]
pub(crate) struct StateMachine {
    store: Arc<Store>,
    applier: Applier,
    snapshots: Snapshots,
    position: Arc<Mutex<Position>>,
    /// The file that records the position, and the index after the last durable entry of the log.
    recording: Option<(AppliedFile, watch::Receiver<u64>)>,
}

impl StateMachine {
    /// Loads the newest snapshot that the log continues, or starts with an empty state. The log was purged up to
    /// `purged`. Blocks.
    pub(super) fn open(snapshots: Snapshots, purged: Option<u64>) -> Result<(Self, Arc<Store>), SnapshotError> {
        let (position, state) = match snapshots.load(purged)? {
            Some((meta, state)) => {
                (Position { last_applied: meta.last_log_id, membership: meta.last_membership }, state)
            }
            None => (Position::default(), State::default()),
        };
        let applied = position.last_applied.map_or(0, |id| id.index);
        let store = Arc::new(Store::new(state, applied));
        let applier = Applier::start(Arc::clone(&store)).map_err(SnapshotError::Applier)?;
        let position = Arc::new(Mutex::new(position));
        Ok((Self { store: Arc::clone(&store), applier, snapshots, position, recording: None }, store))
    }

    /// From now on, entries are applied only when they are durable in this server's log, and recorded in `file`.
    pub(super) fn recording_in(self, file: AppliedFile, durable_end: watch::Receiver<u64>) -> Self {
        Self { recording: Some((file, durable_end)), ..self }
    }

    /// Applies committed entries before Raft starts. Blocks.
    pub(super) fn replay(&self, entries: Vec<EntryOf<TypeConfig>>) -> io::Result<()> {
        let work = entries.into_iter().map(|entry| self.advance(entry)).collect::<io::Result<_>>()?;
        apply_batch(&self.store, work);
        Ok(())
    }

    /// Id of the last applied entry.
    pub(super) fn last_applied(&self) -> Option<LogIdOf<TypeConfig>> {
        self.position.lock().last_applied
    }

    pub(super) fn membership(&self) -> RaftMembership {
        self.position.lock().membership.membership().clone()
    }

    /// Moves the position behind `entry`, and returns its command.
    fn advance(&self, entry: EntryOf<TypeConfig>) -> io::Result<IndexedEntry> {
        let log_id = entry.log_id();
        let command = match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(proposal) => Some(proposal.entry().map_err(io::Error::other)?),
            EntryPayload::Membership(membership) => {
                self.position.lock().membership = StoredMembership::new(Some(log_id), membership);
                None
            }
        };
        self.position.lock().last_applied = Some(log_id);
        Ok((log_id.index, command))
    }

    async fn apply_batch(&mut self, batch: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        if let (Some((file, durable_end)), Some((last, _))) = (&mut self.recording, batch.last()) {
            // Other servers can commit an entry before this one has synced it. A restart could not return to it.
            durable_end.wait_for(|end| *end > last.index()).await.map_err(io::Error::other)?;
            file.advance(last.log_id())?;
        }
        let mut work = Vec::with_capacity(batch.len());
        let mut responders = Vec::with_capacity(batch.len());
        for (entry, responder) in batch {
            work.push(self.advance(entry)?);
            responders.push(responder);
        }
        let results = self.applier.apply(work).await?;
        for (responder, result) in responders.into_iter().zip(results) {
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>), io::Error> {
        let position = self.position.lock().clone();
        Ok((position.last_applied, position.membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(first) = entries.next().await {
            let first = first?;
            let mut bytes = size(&first.0);
            let mut batch = vec![first];
            while batch.len() < MAX_BATCH && bytes < MAX_BATCH_BYTES {
                let Some(Some(next)) = entries.next().now_or_never() else { break };
                let next = next?;
                bytes += size(&next.0);
                batch.push(next);
            }
            self.apply_batch(batch).await?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if !force && self.snapshots.is_paused() {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let position = self.position.lock().clone();
        SnapshotBuilder {
            state: self.store.snapshot(),
            meta: SnapshotMetaOf::<TypeConfig> {
                last_log_id: position.last_applied,
                last_membership: position.membership,
            },
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let snapshots = self.snapshots.clone();
        let meta = meta.clone();
        let (meta, state) = tokio::task::spawn_blocking(move || {
            let state = match snapshot.state {
                Some(state) => Arc::unwrap_or_clone(state),
                None => Snapshots::read(&snapshot.path)?.1,
            };
            snapshots.adopt(&snapshot.path, &meta)?;
            Ok::<_, SnapshotError>((meta, state))
        })
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)?;
        let applied = meta.last_log_id.map_or(0, |id| id.index);
        info!(raft.index = applied, "installed snapshot");
        *self.position.lock() = Position { last_applied: meta.last_log_id, membership: meta.last_membership };
        self.store.replace(state, applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        let snapshots = self.snapshots.clone();
        let newest = tokio::task::spawn_blocking(move || snapshots.newest())
            .await
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;
        Ok(newest.map(|(meta, path)| openraft::Snapshot { meta, snapshot: SnapshotFile { path, state: None } }))
    }
}

/// Writes a snapshot of the state at the time when the builder was created.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    state: Arc<State>,
    meta: SnapshotMetaOf<TypeConfig>,
    snapshots: Snapshots,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    /// Returns empty metadata if the snapshot cannot be written, because an error would end openraft's core.
    ///
    /// openraft ignores a snapshot that is not newer than its last one, and requests another after further entries.
    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        let state = Arc::clone(&self.state);
        let meta = self.meta.clone();
        let snapshots = self.snapshots.clone();
        let written = tokio::task::spawn_blocking(move || snapshots.write(&meta, &state).ok().map(|path| (meta, path)));
        let (meta, path) = written.await.map_err(io::Error::other)?.unwrap_or_default();
        Ok(openraft::Snapshot { meta, snapshot: SnapshotFile { path, state: None } })
    }
}
