//! The state of a log in memory: what callers see at once, and the queue of operations for the disk.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use crate::disk::NamedFile;
use crate::error::Error;
use crate::format::{self, RecordKind, to_usize};
use crate::op::{Done, Op, Records};
use crate::table::{Bounds, RecordLocation, RecordTable};

/// State shared by the handles of a log and its writer thread.
#[derive(Debug)]
pub(crate) struct SharedState {
    state: Mutex<LogState>,
    /// Wakes the writer: the queue has operations, or the log is closed.
    pub(crate) work: Condvar,
    /// Wakes appenders: the queue has room, or the log has failed or is closed.
    pub(crate) room: Condvar,
}

impl SharedState {
    pub(crate) fn new(state: LogState) -> SharedState {
        SharedState { state: Mutex::new(state), work: Condvar::new(), room: Condvar::new() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().expect("no panic while the log is locked")
    }

    /// Marks the log as failed and returns the operations in its queue.
    pub(crate) fn refuse(&self, failure: (io::ErrorKind, String)) -> VecDeque<Op> {
        let mut state = self.lock();
        state.failed = Some(failure);
        let waiting = std::mem::take(&mut state.queue);
        drop(state);
        self.room.notify_all();
        waiting
    }
}

/// The log after the last call. The disk may be behind.
#[derive(Debug)]
pub(crate) struct LogState {
    /// Bounds that callers see. The bounds in `table` are durable.
    pub(crate) view: Bounds,
    pub(crate) table: RecordTable,
    /// The newest records, up to `view.next`: all that are not durable yet, and a cache of durable ones.
    tail: VecDeque<TailRecord>,
    tail_bytes: usize,
    /// Size of the records that callers see, with their headers.
    pub(crate) live_bytes: u64,
    /// Number of records ever appended. It distinguishes a record from a truncated one with the same index.
    appended: u64,
    pub(crate) queue: VecDeque<Op>,
    pub(crate) queued_bytes: usize,
    pub(crate) vote: Option<Arc<[u8]>>,
    pub(crate) meta: Option<Arc<[u8]>>,
    /// Set while the disk is too full to keep the whole reserve.
    pub(crate) reserve_left: Option<u64>,
    pub(crate) closed: bool,
    pub(crate) failed: Option<(io::ErrorKind, String)>,
}

#[derive(Debug)]
struct TailRecord {
    number: u64,
    bytes: Arc<[u8]>,
}

/// Where a record can be read.
pub(crate) enum RecordSource<'a> {
    Memory(&'a Arc<[u8]>),
    Disk(&'a NamedFile, RecordLocation),
}

impl RecordSource<'_> {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            RecordSource::Memory(bytes) => bytes.len(),
            RecordSource::Disk(_, location) => to_usize(u64::from(location.length)),
        }
    }
}

impl LogState {
    pub(crate) fn new(table: RecordTable, vote: Option<Arc<[u8]>>, meta: Option<Arc<[u8]>>) -> LogState {
        let Bounds { start, next } = table.bounds;
        LogState {
            view: table.bounds,
            live_bytes: (start..next).map(|index| table.bytes_of(index)).sum(),
            table,
            tail: VecDeque::new(),
            tail_bytes: 0,
            appended: 0,
            reserve_left: None,
            queue: VecDeque::new(),
            queued_bytes: 0,
            vote,
            meta,
            closed: false,
            failed: None,
        }
    }

    pub(crate) fn usable(&self) -> Result<(), Error> {
        match &self.failed {
            Some((kind, message)) => Err(Error::Failed { kind: *kind, message: message.clone() }),
            None if self.closed => Err(Error::Closed),
            None => Ok(()),
        }
    }

    pub(crate) fn append(&mut self, records: Records, done: Done) -> Result<(), Error> {
        let mut expected = self.view.next;
        if let Some((first, _)) = records.first()
            && self.view.is_empty()
        {
            expected = expected.max(*first);
        }
        for (offset, (index, _)) in records.iter().enumerate() {
            if *index != expected + offset as u64 {
                return Err(Error::NotConsecutive { expected: expected + offset as u64, found: *index });
            }
        }
        if expected > self.view.next {
            self.cut(RecordKind::Start, expected);
        }
        let before = self.live_bytes;
        for (_, bytes) in &records {
            self.appended += 1;
            self.tail_bytes += bytes.len();
            self.live_bytes += (bytes.len() + format::RECORD_HEADER) as u64;
            self.tail.push_back(TailRecord { number: self.appended, bytes: bytes.clone() });
        }
        self.view.next += records.len() as u64;
        let weight = to_usize(self.live_bytes - before);
        self.queued_bytes += weight;
        self.queue.push_back(Op::Append { records, last_number: self.appended, weight, done });
        Ok(())
    }

    /// Applies a truncation or purge to the state that callers see.
    pub(crate) fn cut(&mut self, kind: RecordKind, index: u64) {
        let Bounds { start, next } = self.view;
        let bounds = self.view.after(kind, index).expect("cuts fit any bounds");
        let dropped = (start..bounds.start.min(next)).chain(bounds.next.min(next)..next);
        self.live_bytes -= dropped.map(|index| self.bytes_of(index)).sum::<u64>();
        let tail_first = next - self.tail.len() as u64;
        for _ in tail_first..bounds.start.min(next) {
            self.drop_oldest();
        }
        for _ in bounds.next.max(tail_first).min(next)..next {
            let newest = self.tail.pop_back();
            self.tail_bytes -= newest.map_or(0, |record| record.bytes.len());
        }
        self.view = bounds;
    }

    fn drop_oldest(&mut self) {
        let oldest = self.tail.pop_front();
        self.tail_bytes -= oldest.map_or(0, |record| record.bytes.len());
    }

    pub(crate) fn source(&self, index: u64) -> Option<RecordSource<'_>> {
        let tail_first = self.view.next - self.tail.len() as u64;
        match index.checked_sub(tail_first) {
            Some(offset) => {
                self.tail.get(usize::try_from(offset).ok()?).map(|record| RecordSource::Memory(&record.bytes))
            }
            None => self.table.find(index).map(|(segment, location)| RecordSource::Disk(&segment.file, location)),
        }
    }

    pub(crate) fn bytes_of(&self, index: u64) -> u64 {
        self.source(index).map_or(0, |source| (source.bytes() + format::RECORD_HEADER) as u64)
    }

    /// Removes the oldest records from memory until at most `keep` bytes are left. Records numbered above `durable`
    /// stay.
    pub(crate) fn trim_tail(&mut self, durable: u64, keep: usize) {
        while self.tail_bytes > keep && self.tail.front().is_some_and(|record| record.number <= durable) {
            self.drop_oldest();
        }
    }
}
