//! The log: appended records can be read at once, and are durable when their callback is called.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use crate::disk::{self, LogDisk, NamedFile};
use crate::error::Error;
use crate::format::{self, RecordKind, to_usize};
use crate::op::{Done, Op, Records, ValueKind};
use crate::options::Options;
use crate::recovery::{self, MinimumExtent, Recovered, Recovery, SyncedPosition};
use crate::segment::{ActiveSegment, SEGMENT_HEADER, SegmentHeader};
use crate::slot_file::{self, SlotFile, StoredSlots};
use crate::state::{LogState, RecordSource, SharedState};
use crate::table::{Bounds, RecordLocation, RecordTable};
use crate::writer::{OpenedLog, Writer};

/// Maximum size of a record, in bytes.
pub(crate) const MAX_RECORD_BYTES: usize = 64 << 20;
const MAX_SEGMENT_BYTES: u64 = 1 << 30;
const VOTE_FILE: &str = "vote";
const META_FILE: &str = "meta";
/// Holds the number of the newest segment, to detect the loss of that file.
const NEWEST_FILE: &str = "newest";
/// Holds how far the log was synced, to distinguish the loss of durable records from an unfinished write.
const SYNCED_FILE: &str = "synced";

/// A durable log of records with consecutive indexes, a vote and metadata.
///
/// Readers see an operation as soon as its call returns. One writer thread makes operations durable in the order of the
/// calls, as many as are waiting with one sync. A callback with `Ok` means that its operation and all earlier ones are
/// durable. After the first failed write or sync, all waiting and later operations, reads included, fail with that
/// error.
///
/// Clones are handles of the same log. Dropping the last one writes the queue and joins the thread.
#[derive(Debug, Clone)]
pub struct Log {
    writer: Arc<WriterHandle>,
}

impl Log {
    /// Opens the log on `disk`, or creates one.
    ///
    /// A write that a crash left unfinished at the end is cut off and reported in [`Recovery`]. Any other damage is an
    /// error that names file and offset; nothing is changed then.
    pub fn open(disk: Arc<dyn LogDisk>, options: Options) -> Result<(Log, Recovery), Error> {
        let options = Options { segment_bytes: options.segment_bytes.clamp(4096, MAX_SEGMENT_BYTES), ..options };
        let [vote, meta, newest] = [VOTE_FILE, META_FILE, NEWEST_FILE].map(|name| read_slot_file(&*disk, name));
        let vote = vote?;
        let meta = meta?;
        let newest = newest?;
        let value = |stored: &Option<StoredSlots>| stored.as_ref().and_then(|stored| stored.value().cloned());
        let number = value(&newest).and_then(|value| value.first_chunk().copied()).map(u64::from_le_bytes);
        // An unreadable file counts as absent: it is written without a sync, so a power failure can tear both of its
        // slots.
        let synced = read_slot_file(&*disk, SYNCED_FILE).ok().flatten();
        let expected = MinimumExtent {
            newest: number,
            is_used: value(&vote).is_some() || value(&meta).is_some(),
            synced: value(&synced).and_then(|value| SyncedPosition::decode(&value)),
        };
        let found = recovery::recover(&*disk, options.segment_bytes, expected)?;
        let vote = open_slot_file(&*disk, VOTE_FILE, vote, found.is_some())?;
        let meta = open_slot_file(&*disk, META_FILE, meta, found.is_some())?;
        // Earlier versions did not write this file.
        let mut newest = open_slot_file(&*disk, NEWEST_FILE, newest, false)?;
        let found = match found {
            Some(found) => found,
            None => begin(&*disk, &options)?,
        };
        let synced = SlotFile::open_or_replace(&*disk, SYNCED_FILE)?;
        if number != Some(found.active.number) {
            newest.write(found.active.number.to_le_bytes().into())?;
        }
        disk::sync_dir(&*disk)?;
        let Recovered { table, active, log_id, seq, torn } = found;
        let bounds = table.bounds;
        let recovery = Recovery { indexes: bounds.first().zip(bounds.last()), segments: table.segment_count(), torn };
        let state = LogState::new(table, vote.value().cloned(), meta.value().cloned());
        let shared = Arc::new(SharedState::new(state));
        let path = disk.path("");
        let queue_bytes = options.queue_bytes;
        let opened = OpenedLog { log_id, seq, active, vote, meta, newest, synced };
        let writer = Writer::new(shared.clone(), disk, options, bounds, opened);
        let thread = std::thread::Builder::new()
            .name("wal-writer".to_owned())
            .spawn(move || writer.run())
            .map_err(|source| Error::Io { action: "start the writer thread of", path, source })?;
        let writer = WriterHandle { shared, queue_bytes, thread: Mutex::new(Some(thread)) };
        Ok((Log { writer: Arc::new(writer) }, recovery))
    }

    /// Appends records. They can be read at once and are durable when `done` is called.
    ///
    /// Indexes must be consecutive and continue the log. An empty log may skip indexes, but not go back. Blocks while
    /// the queue has [`Options::queue_bytes`] or more. On an error, nothing is appended and `done` is not called.
    pub fn append(&self, records: Vec<(u64, Vec<u8>)>, done: Done) -> Result<(), Error> {
        let records: Records = records.into_iter().map(|(index, bytes)| (index, bytes.into())).collect();
        if let Some((_, large)) = records.iter().find(|(_, bytes)| bytes.len() > MAX_RECORD_BYTES) {
            return Err(Error::TooLarge { what: "a record", bytes: large.len(), limit: MAX_RECORD_BYTES });
        }
        let shared = &self.writer.shared;
        let mut state = shared.lock();
        while state.usable().is_ok() && state.queued_bytes >= self.writer.queue_bytes {
            state = shared.room.wait(state).expect("no panic while the log is locked");
        }
        state.usable()?;
        state.append(records, done)?;
        shared.work.notify_one();
        Ok(())
    }

    /// Removes all records after `last_kept`, or all records if it is `None`.
    pub fn truncate_after(&self, last_kept: Option<u64>, done: Done) {
        let next = last_kept.map_or(0, |index| index.saturating_add(1));
        self.enqueue(done, |state, done| {
            state.cut(RecordKind::Truncate, next);
            Op::Cut { kind: RecordKind::Truncate, index: next, done }
        });
    }

    /// Removes all records up to and including `index`, which may be beyond the end. Disk space is freed in whole
    /// segments.
    pub fn purge_to(&self, index: u64, done: Done) {
        let start = index.saturating_add(1);
        self.enqueue(done, |state, done| {
            state.cut(RecordKind::Start, start);
            Op::Cut { kind: RecordKind::Start, index: start, done }
        });
    }

    /// Reads the existing records in `range`: at least one, then as many as fit into `max_bytes`.
    pub fn read(&self, range: Range<u64>, max_bytes: Option<usize>) -> Result<Records, Error> {
        let mut records = Vec::new();
        let mut on_disk = Vec::new();
        {
            let state = self.writer.shared.lock();
            state.usable()?;
            let mut budget = max_bytes.unwrap_or(usize::MAX);
            for index in range.start.max(state.view.start)..range.end.min(state.view.next) {
                let source = state.source(index).expect("every index between the bounds has a record");
                let bytes = source.bytes();
                if bytes > budget && !(records.is_empty() && on_disk.is_empty()) {
                    break;
                }
                budget = budget.saturating_sub(bytes);
                match source {
                    RecordSource::Memory(bytes) => records.push((index, bytes.clone())),
                    RecordSource::Disk(file, location) => {
                        on_disk.push(DiskRecord { index, file: file.clone(), location })
                    }
                }
            }
        }
        // The disk is read without the lock, so that the writer is not held up. Records on disk precede those in
        // memory.
        if on_disk.is_empty() {
            return Ok(records);
        }
        let mut read = read_from_disk(&on_disk)?;
        read.append(&mut records);
        Ok(read)
    }

    /// Index of the first record; `None` if the log is empty.
    pub fn first_index(&self) -> Option<u64> {
        self.writer.shared.lock().view.first()
    }

    /// Index of the last record, durable or not; `None` if the log is empty.
    pub fn last_index(&self) -> Option<u64> {
        self.writer.shared.lock().view.last()
    }

    /// Index of the last purged record. If nothing was purged, it is the index before the first record, or `None` if
    /// that is 0.
    pub fn purged_to(&self) -> Option<u64> {
        self.writer.shared.lock().view.start.checked_sub(1)
    }

    /// Size of all records with their headers, in bytes.
    pub fn bytes(&self) -> u64 {
        self.writer.shared.lock().live_bytes
    }

    /// While the disk is full, how many bytes can still be written. See [`Options::reserve_bytes`].
    pub fn reserve_left(&self) -> Option<u64> {
        self.writer.shared.lock().reserve_left
    }

    /// Lowest index from which the records up to the end fit into `max_bytes`. If the last record is larger, the next
    /// index.
    pub fn oldest_within(&self, max_bytes: u64) -> u64 {
        let state = self.writer.shared.lock();
        let mut bytes = 0;
        let fits = (state.view.start..state.view.next).rev().take_while(|index| {
            bytes += state.bytes_of(*index);
            bytes <= max_bytes
        });
        fits.last().unwrap_or(state.view.next)
    }

    /// Calls `done` when all earlier operations are durable.
    pub fn sync(&self, done: Done) {
        self.enqueue(done, |_, done| Op::Sync { done });
    }

    /// Replaces the metadata, at most [`crate::MAX_SLOT_BYTES`]. [`Log::meta`] returns it at once.
    pub fn set_meta(&self, value: Vec<u8>, done: Done) {
        self.set_value(ValueKind::Meta, value, done);
    }

    /// The current metadata.
    pub fn meta(&self) -> Option<Arc<[u8]>> {
        self.writer.shared.lock().meta.clone()
    }

    /// Replaces the vote, at most [`crate::MAX_SLOT_BYTES`]. [`Log::vote`] returns it at once.
    pub fn set_vote(&self, value: Vec<u8>, done: Done) {
        self.set_value(ValueKind::Vote, value, done);
    }

    /// The current vote.
    pub fn vote(&self) -> Option<Arc<[u8]>> {
        self.writer.shared.lock().vote.clone()
    }

    /// Writes the queue and closes the log for all handles. Must not be called from a callback.
    pub fn close(self) {
        self.writer.close();
    }

    fn set_value(&self, kind: ValueKind, value: Vec<u8>, done: Done) {
        if let Err(error) = slot_file::check_size(&value) {
            return done(Err(error.to_io()));
        }
        self.enqueue(done, |state, done| {
            let value: Arc<[u8]> = value.into();
            let current = match kind {
                ValueKind::Vote => &mut state.vote,
                ValueKind::Meta => &mut state.meta,
            };
            *current = Some(value.clone());
            Op::SetValue { kind, value, done }
        });
    }

    fn enqueue(&self, done: Done, make: impl FnOnce(&mut LogState, Done) -> Op) {
        let shared = &self.writer.shared;
        let mut state = shared.lock();
        if let Err(error) = state.usable() {
            drop(state);
            return done(Err(error.to_io()));
        }
        let op = make(&mut state, done);
        state.queue.push_back(op);
        shared.work.notify_one();
    }
}

fn read_slot_file(disk: &dyn LogDisk, name: &str) -> Result<Option<StoredSlots>, Error> {
    let exists = disk::list(disk)?.iter().any(|found| found == name);
    exists.then(|| StoredSlots::read(disk, name)).transpose()
}

fn open_slot_file(
    disk: &dyn LogDisk,
    name: &str,
    stored: Option<StoredSlots>,
    must_exist: bool,
) -> Result<SlotFile, Error> {
    match stored {
        Some(stored) => {
            if must_exist {
                stored.check_length()?;
            }
            stored.open()
        }
        None if must_exist => Err(Error::Missing { path: disk.path(name) }),
        None => SlotFile::create(disk, name),
    }
}

fn begin(disk: &dyn LogDisk, options: &Options) -> Result<Recovered, Error> {
    let log_id = RandomState::new().hash_one("log id");
    let header = SegmentHeader { log_id, number: 1, first_seq: 1, start: 0, next: 0 };
    let active = ActiveSegment::create(disk, &header, options.segment_bytes, options.grow_bytes)?;
    let mut table = RecordTable::new(Bounds::default());
    table.push_segment(1, active.file.clone());
    debug_assert_eq!(active.position, SEGMENT_HEADER as u64);
    Ok(Recovered { table, active, log_id, seq: 1, torn: None })
}

/// A record to read, with its location.
struct DiskRecord {
    index: u64,
    file: NamedFile,
    location: RecordLocation,
}

impl DiskRecord {
    fn end(&self) -> u64 {
        u64::from(self.location.offset) + format::record_size(to_usize(u64::from(self.location.length))) as u64
    }
}

/// Reads records from their files, adjacent ones with a single read.
fn read_from_disk(records: &[DiskRecord]) -> Result<Records, Error> {
    const STRETCH: u64 = 1 << 20;
    let mut found = Vec::with_capacity(records.len());
    let mut rest = records;
    while let Some(first) = rest.first() {
        let from = u64::from(first.location.offset);
        let near = |next: &&DiskRecord| {
            Arc::ptr_eq(&next.file.path, &first.file.path) && next.end() > from && next.end() - from <= STRETCH
        };
        let count = 1 + rest[1..].iter().take_while(near).count();
        let (stretch, after) = rest.split_at(count);
        let end = stretch.iter().map(DiskRecord::end).max().unwrap_or(from);
        let mut buffer = vec![0; to_usize(end - from)];
        first.file.read_at(&mut buffer, from)?;
        for record in stretch {
            let offset = u64::from(record.location.offset);
            let parsed = format::decode_record(&buffer[to_usize(offset - from)..])
                .map_err(|detail| record.file.damaged(offset, format!("{detail} (record {})", record.index)))?;
            if parsed.kind != RecordKind::Record || parsed.index != record.index {
                let detail = format!("record {} was expected, but record {} was found", record.index, parsed.index);
                return Err(record.file.damaged(offset, detail));
            }
            found.push((record.index, parsed.payload.into()));
        }
        rest = after;
    }
    Ok(found)
}

#[derive(Debug)]
struct WriterHandle {
    shared: Arc<SharedState>,
    queue_bytes: usize,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl WriterHandle {
    fn close(&self) {
        self.shared.lock().closed = true;
        self.shared.work.notify_one();
        self.shared.room.notify_all();
        let thread = self.thread.lock().expect("no panic while the thread's handle is locked").take();
        let Some(thread) = thread else { return };
        // If a callback drops the last handle, this is the writer thread itself, which cannot join itself.
        if thread.thread().id() != std::thread::current().id() && thread.join().is_err() {
            tracing::error!("wal writer thread panicked");
        }
    }
}

impl Drop for WriterHandle {
    fn drop(&mut self) {
        self.close();
    }
}
