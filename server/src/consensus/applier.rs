//! The thread that applies log entries to a copy of the state and publishes it after each batch.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use orch_model::StateIndex;
use orch_state::{Changes, Entry, State, apply};
use tokio::sync::oneshot;
use tracing::{error, trace};

use super::store::Store;
use super::types::EntryResult;
use crate::metrics;

/// Log index and content of an entry; `None` if it contains no command.
pub(super) type IndexedEntry = (u64, Option<Arc<Entry>>);

struct Batch {
    /// In log order.
    entries: Vec<IndexedEntry>,
    done: oneshot::Sender<Vec<EntryResult>>,
}

/// Handle to the thread, which ends when the last handle is dropped.
#[derive(Debug, Clone)]
pub(super) struct Applier {
    batches: mpsc::SyncSender<Batch>,
}

impl Applier {
    pub(super) fn start(store: Arc<Store>) -> std::io::Result<Self> {
        // One batch is applied while the next is collected. More buffering would only move entries from the log to
        // memory.
        let (batches, queue) = mpsc::sync_channel::<Batch>(2);
        thread::Builder::new().name("apply".into()).spawn(move || {
            while let Ok(batch) = queue.recv() {
                let results = apply_batch(&store, batch.entries);
                // The receiver is gone if the server is stopping.
                drop(batch.done.send(results));
            }
        })?;
        Ok(Self { batches })
    }

    /// Applies entries and returns the result of each.
    pub(super) async fn apply(&self, entries: Vec<IndexedEntry>) -> std::io::Result<Vec<EntryResult>> {
        let (done, results) = oneshot::channel();
        let batches = self.batches.clone();
        let stopped = || std::io::Error::other("the thread that applies log entries has ended");
        match batches.try_send(Batch { entries, done }) {
            Ok(()) => {}
            Err(mpsc::TrySendError::Full(batch)) => {
                tokio::task::spawn_blocking(move || batches.send(batch).map_err(|_| ()))
                    .await
                    .map_err(std::io::Error::other)?
                    .map_err(|()| stopped())?;
            }
            Err(mpsc::TrySendError::Disconnected(_)) => return Err(stopped()),
        }
        results.await.map_err(|_| stopped())
    }
}

/// Applies entries on the calling thread, and publishes the state.
pub(super) fn apply_batch(store: &Store, entries: Vec<IndexedEntry>) -> Vec<EntryResult> {
    let published = store.snapshot();
    let mut state = (*published).clone();
    let mut changes = Changes::default();
    let mut results = Vec::with_capacity(entries.len());
    let mut last = store.applied();
    for (position, (index, entry)) in entries.iter().enumerate() {
        let index = *index;
        last = index;
        let Some(entry) = entry else {
            let index = StateIndex(state.meta().index_base.saturating_add(index));
            results.push(EntryResult { index, reply: None });
            continue;
        };
        let name = entry.command.name();
        let began = Instant::now();
        match catch_unwind(AssertUnwindSafe(|| apply(&mut state, index, entry))) {
            Ok(applied) => {
                trace!(raft.index = index, command = name, "applied log entry");
                metrics::applied(name, began.elapsed());
                if let Some(id) = entry.id {
                    store.first_results.offer(id, &applied);
                }
                changes.absorb(applied.changes);
                results.push(EntryResult { index: applied.index, reply: Some(applied.reply) });
            }
            Err(_) => {
                error!(raft.index = index, command = name, "panic while applying a log entry: it has no effect here");
                metrics::apply_panicked();
                // Keeping a copy of the state before each entry would be simpler, but would make each write copy table
                // nodes.
                state = replay(&published, entries.iter().take(position), &results);
                results.push(EntryResult {
                    index: StateIndex(state.meta().index_base.saturating_add(index)),
                    reply: None,
                });
            }
        }
    }
    store.publish(state, last, changes);
    results
}

/// Applies the entries that have a reply again, which leaves out the entries that panicked.
fn replay<'a>(published: &State, entries: impl Iterator<Item = &'a IndexedEntry>, results: &[EntryResult]) -> State {
    let mut state = published.clone();
    for ((index, entry), result) in entries.zip(results) {
        if let (Some(entry), Some(_)) = (entry, &result.reply) {
            drop(apply(&mut state, *index, entry));
        }
    }
    state
}
