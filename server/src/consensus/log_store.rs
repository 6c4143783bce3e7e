//! openraft's log storage on top of [`orch_wal::Log`].

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use futures::{Stream, TryStreamExt as _, stream};
use openraft::OptionalSend;
use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::entry::{EntryPayload, RaftEntry};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use orch_model::document;
use orch_wal::Log;
use tokio::sync::{oneshot, watch};

use super::recent_entries::{RecentEntries, size};
use super::slow_disk::{DiskWatch, SLOW_ENTRIES, SLOW_VOTE};
use super::types::{RaftMembership, TypeConfig};
use crate::metrics;

/// Approximate size limit of the entries in one request to a follower. A single larger entry is still sent.
///
/// It is far below the size limit of a gRPC message, so that a backlog of large entries cannot block replication.
const REQUEST_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(super) struct LogStore {
    log: Log,
    recent: RecentEntries,
    /// Index after the last durable entry.
    durable_end: watch::Sender<u64>,
    disk: Arc<DiskWatch>,
}

impl LogStore {
    pub(super) fn new(log: Log) -> Self {
        let durable_end = watch::Sender::new(log.last_index().map_or(0, |last| last + 1));
        Self { log, recent: RecentEntries::default(), durable_end, disk: Arc::default() }
    }

    /// Sets the directory that a warning about a slow disk names.
    pub(super) fn on_disk(self, dir: PathBuf) -> Self {
        Self { disk: Arc::new(DiskWatch::of(dir)), ..self }
    }

    /// Follows the index after the last durable entry.
    pub(super) fn durable_end(&self) -> watch::Receiver<u64> {
        self.durable_end.subscribe()
    }

    /// Whether the log has the entry with this id.
    pub(super) fn contains(&self, id: LogIdOf<TypeConfig>) -> Result<bool, io::Error> {
        Ok(self.entries(id.index, id.index + 1, None)?.first().is_some_and(|entry| entry.log_id() == id))
    }

    /// The first of the entries `first..end`, about a MiB of them. Fails if entry `first` is missing.
    pub(super) fn piece(&self, first: u64, end: u64) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        let entries = self.entries(first, end, Some(REQUEST_BYTES))?;
        if entries.first().map(RaftEntry::index) != Some(first) {
            return Err(io::Error::other(format!("entry {first} is missing")));
        }
        Ok(entries)
    }

    fn last_purged(&self) -> Result<Option<LogIdOf<TypeConfig>>, io::Error> {
        self.log.meta().map(|bytes| document::decode(&bytes).map_err(io::Error::other)).transpose()
    }

    /// Id of the last entry, even if it was purged.
    pub(super) fn last_log_id(&self) -> Result<Option<LogIdOf<TypeConfig>>, io::Error> {
        let last = match self.log.last_index() {
            Some(last) => self.entries(last, last + 1, None)?.first().map(RaftEntry::log_id),
            None => None,
        };
        Ok(last.or(self.last_purged()?))
    }

    /// Checks vote and metadata against the entries. Returns the id of the last entry, or a description of the damage.
    /// Blocks.
    pub(super) fn check(&self) -> Result<Option<LogIdOf<TypeConfig>>, String> {
        let unreadable = |error: io::Error| format!("cannot be read: {error}");
        let purged = self.last_purged().map_err(unreadable)?;
        if let Some(index) = self.log.purged_to()
            && purged.is_none_or(|purged| purged.index < index)
        {
            return Err(format!(
                "was purged up to entry {index}, but its file `meta` does not record that: it is outdated or empty"
            ));
        }
        let last = self.last_log_id().map_err(unreadable)?;
        let vote: Option<VoteOf<TypeConfig>> = self.vote().map_err(unreadable)?;
        // A server stores the vote for a leader before it accepts entries from it.
        match last.filter(|last| last.leader_id.term > 0) {
            Some(last) if vote.is_none_or(|vote| vote.leader_id < last.leader_id) => Err(format!(
                "has an entry of term {}, but its file `vote` is of an earlier term: it is outdated or empty",
                last.leader_id.term
            )),
            Some(_) | None => Ok(last),
        }
    }

    fn vote(&self) -> Result<Option<VoteOf<TypeConfig>>, io::Error> {
        self.log.vote().map(|bytes| document::decode(&bytes).map_err(io::Error::other)).transpose()
    }

    /// The newest membership in the log, and the id of its entry. Blocks.
    pub(super) fn newest_membership(&self) -> Result<Option<(LogIdOf<TypeConfig>, RaftMembership)>, io::Error> {
        const BATCH: u64 = 256;
        let (Some(first), Some(last)) = (self.log.first_index(), self.log.last_index()) else { return Ok(None) };
        let mut end = last + 1;
        while end > first {
            let start = end.saturating_sub(BATCH).max(first);
            for entry in self.entries(start, end, None)?.into_iter().rev() {
                let log_id = entry.log_id();
                if let EntryPayload::Membership(membership) = entry.payload {
                    return Ok(Some((log_id, membership)));
                }
            }
            end = start;
        }
        Ok(None)
    }

    /// Appends an entry, and replaces an older vote by `vote`. Both are durable on return. Blocks.
    pub(super) fn append_now(&self, vote: VoteOf<TypeConfig>, entry: &EntryOf<TypeConfig>) -> Result<(), io::Error> {
        if self.vote()?.is_none_or(|current| current.leader_id < vote.leader_id) {
            let vote = document::encode(&vote).map_err(io::Error::other)?;
            wait(|done| self.log.set_vote(vote, done))?;
        }
        let record = (entry.index(), document::encode(entry).map_err(io::Error::other)?);
        let mut accepted = Ok(());
        let written = wait(|done| accepted = self.log.append(vec![record], done).map_err(|error| error.to_io()));
        accepted.and(written)?;
        self.durable_end.send_replace(entry.index() + 1);
        Ok(())
    }

    /// Completes a purge that a crash interrupted. openraft would treat the remaining entries as damage. Blocks.
    pub(super) fn finish_purge(&self) -> Result<(), io::Error> {
        match self.last_purged()? {
            Some(purged) if self.log.purged_to().is_none_or(|to| to < purged.index) => self.purge_now(purged),
            Some(_) | None => Ok(()),
        }
    }

    /// Purges the entries up to `upto`, even beyond the end of the log. Durable on return. Blocks.
    pub(super) fn purge_now(&self, upto: LogIdOf<TypeConfig>) -> Result<(), io::Error> {
        let meta = document::encode(&upto).map_err(io::Error::other)?;
        wait(|done| self.log.set_meta(meta, done))?;
        wait(|done| self.log.purge_to(upto.index, done))
    }

    /// The entries `first..end`. With a `limit` in bytes, only as many as fit, but at least one.
    fn entries(&self, first: u64, end: u64, limit: Option<usize>) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        let first = first.max(self.log.first_index().unwrap_or(u64::MAX));
        let end = end.min(self.log.last_index().map_or(0, |last| last + 1));
        if first >= end {
            return Ok(Vec::new());
        }
        let mut newest = self.recent.get(first, end);
        let end = newest.first().map_or(end, RaftEntry::index);
        let mut entries = Vec::new();
        if first < end {
            let records = self.log.read(first..end, limit).map_err(|error| error.to_io())?;
            let decoded = records.iter().map(|(_, bytes)| document::decode(bytes).map_err(io::Error::other));
            entries = decoded.collect::<Result<Vec<_>, _>>()?;
        }
        // After a read that stopped at the limit, the cached entries do not continue it.
        if entries.last().is_none_or(|last: &EntryOf<TypeConfig>| last.index() + 1 == end) {
            entries.append(&mut newest);
        }
        if let Some(limit) = limit {
            entries.truncate(fitting(limit, &entries));
        }
        Ok(entries)
    }
}

/// Number of `entries` that fit into `limit` bytes, but at least one.
fn fitting(limit: usize, entries: &[EntryOf<TypeConfig>]) -> usize {
    let mut bytes = 0;
    let within_limit = entries.iter().take_while(|entry| {
        bytes += size(entry);
        bytes <= limit
    });
    within_limit.count().max(1)
}

/// Starts a log operation and blocks until it is durable.
fn wait(start: impl FnOnce(orch_wal::Done)) -> io::Result<()> {
    let (sender, outcome) = mpsc::channel();
    start(Box::new(move |result| drop(sender.send(result))));
    outcome.recv().unwrap_or_else(|_| Err(io::Error::other("the log was closed")))
}

/// Starts a log operation and waits until it is durable.
async fn durable(start: impl FnOnce(orch_wal::Done)) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    start(Box::new(move |result| {
        // The receiver is gone if the caller was cancelled.
        drop(sender.send(result));
    }));
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the log was closed")))
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let first = match range.start_bound() {
        Bound::Included(first) => *first,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    first..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        let Range { start, end } = indexes(&range);
        self.entries(start, end, None)
    }

    /// Reads in pieces. openraft's default would hold a whole backlog in memory while it is applied.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<EntryOf<TypeConfig>, io::Error>> + OptionalSend {
        let Range { start, end } = indexes(&range);
        let log = &*self;
        let pieces = stream::try_unfold(start, move |next| async move {
            let entries = log.entries(next, end, Some(REQUEST_BYTES))?;
            let Some(last) = entries.last().map(RaftEntry::index) else { return Ok::<_, io::Error>(None) };
            Ok(Some((stream::iter(entries.into_iter().map(Ok)), last + 1)))
        });
        Box::pin(pieces.try_flatten())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<EntryOf<TypeConfig>>, io::Error> {
        self.entries(start, end, Some(REQUEST_BYTES))
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<TypeConfig>>, io::Error> {
        self.vote()
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        Ok(LogState { last_log_id: self.last_log_id()?, last_purged_log_id: self.last_purged()? })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> Result<(), io::Error> {
        let bytes = document::encode(vote).map_err(io::Error::other)?;
        let began = Instant::now();
        durable(|done| self.log.set_vote(bytes, done)).await?;
        self.disk.record(began.elapsed(), SLOW_VOTE);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let records = entries
            .iter()
            .map(|entry| Ok((entry.index(), document::encode(entry).map_err(io::Error::other)?)))
            .collect::<Result<Vec<_>, io::Error>>()?;
        self.recent.push(&entries);
        let count = entries.len();
        let began = Instant::now();
        let end = entries.last().map(|last| last.index() + 1);
        let durable_end = self.durable_end.clone();
        let disk = Arc::clone(&self.disk);
        let done = move |result: io::Result<()>| {
            if let (Ok(()), Some(end)) = (&result, end) {
                durable_end.send_replace(end);
                metrics::log_synced(count, began.elapsed());
                disk.record(began.elapsed(), SLOW_ENTRIES);
            }
            callback.io_completed(result);
        };
        self.log.append(records, Box::new(done)).map_err(|error| error.to_io())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> Result<(), io::Error> {
        let end = last.as_ref().map_or(0, |id| id.index.saturating_add(1));
        self.recent.truncate_from(end);
        durable(|done| self.log.truncate_after(last.map(|id| id.index), done)).await?;
        self.durable_end.send_replace(end);
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf<TypeConfig>) -> Result<(), io::Error> {
        let bytes = document::encode(&upto).map_err(io::Error::other)?;
        self.recent.purge(upto.index);
        durable(|done| self.log.set_meta(bytes, done)).await?;
        durable(|done| self.log.purge_to(upto.index, done)).await
    }
}
