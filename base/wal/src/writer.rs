//! The writer thread: it drains the queue, commits all operations with one sync, then calls their callbacks.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use orch_failure::ErrorChain;

use crate::disk::{self, LogDisk};
use crate::error::Error;
use crate::format::{self, BATCH_HEADER, BatchAddress, BatchHeader, RecordKind};
use crate::op::{Done, Op, ValueKind};
use crate::options::Options;
use crate::recovery::SyncedPosition;
use crate::segment::{self, ActiveSegment, SEGMENT_HEADER, SegmentHeader};
use crate::slot_file::SlotFile;
use crate::state::SharedState;
use crate::table::{Bounds, Change, RecordLocation};

/// A batch is committed when it reaches this size, even if the queue has more.
const BATCH_BYTES: usize = 4 << 20;
/// A buffer larger than this is freed when the queue is empty.
const IDLE_BUFFER_BYTES: usize = 256 << 10;

/// The opened files of a log, and its position.
pub(crate) struct OpenedLog {
    pub(crate) log_id: u64,
    /// Sequence number of the next batch.
    pub(crate) seq: u64,
    pub(crate) active: ActiveSegment,
    pub(crate) vote: SlotFile,
    pub(crate) meta: SlotFile,
    /// Number of the newest segment.
    pub(crate) newest: SlotFile,
    /// How far the log was synced.
    pub(crate) synced: SlotFile,
}

pub(crate) struct Writer {
    shared: Arc<SharedState>,
    disk: Arc<dyn LogDisk>,
    options: Options,
    log_id: u64,
    /// Sequence number of the next batch.
    seq: u64,
    active: ActiveSegment,
    /// Bounds after the last commit.
    durable: Bounds,
    vote: SlotFile,
    meta: SlotFile,
    newest: SlotFile,
    synced: SlotFile,
    batch: Batch,
    /// Whether a flush mark was written after the last batch.
    marked: bool,
}

/// Changes collected for the next commit.
#[derive(Default)]
struct Batch {
    /// Space for the batch header, then records.
    bytes: Vec<u8>,
    /// Offsets are relative to `bytes` until the batch is written.
    changes: Vec<Change>,
    bounds: Bounds,
    last_number: u64,
    done: Vec<Done>,
}

impl Batch {
    fn add(&mut self, kind: RecordKind, index: u64, payload: &[u8]) {
        if self.bytes.is_empty() {
            self.bytes.resize(BATCH_HEADER, 0);
        }
        let offset = u32::try_from(self.bytes.len()).expect("a batch is far below 4 GiB");
        let length = u32::try_from(payload.len()).expect("Log::append refuses larger records");
        format::encode_record(&mut self.bytes, kind, index, payload);
        self.changes.push(Change { kind, index, location: RecordLocation { offset, length } });
        self.bounds = self.bounds.after(kind, index).expect("LogState::append checks that indexes are consecutive");
    }
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<SharedState>,
        disk: Arc<dyn LogDisk>,
        options: Options,
        bounds: Bounds,
        opened: OpenedLog,
    ) -> Writer {
        let OpenedLog { log_id, seq, active, vote, meta, newest, synced } = opened;
        let batch = Batch { bounds, ..Batch::default() };
        Writer {
            shared,
            disk,
            options,
            log_id,
            seq,
            active,
            durable: bounds,
            vote,
            meta,
            newest,
            synced,
            batch,
            marked: false,
        }
    }

    pub(crate) fn run(mut self) {
        let guard = PanicGuard { shared: self.shared.clone() };
        self.top_up();
        while let Some(mut ops) = self.take() {
            let weight: usize = ops.iter().map(Op::weight).sum();
            if let Err(error) = self.process(&mut ops) {
                self.fail(&error, ops);
                break;
            }
            self.shared.lock().queued_bytes -= weight;
            self.shared.room.notify_all();
        }
        drop(guard);
    }

    /// Waits for operations and takes all of them; `None` when the log is closed and the queue empty. Writes a flush
    /// mark before it waits.
    fn take(&mut self) -> Option<VecDeque<Op>> {
        let shared = self.shared.clone();
        let mut state = shared.lock();
        loop {
            if !state.queue.is_empty() {
                return Some(std::mem::take(&mut state.queue));
            }
            if !self.marked {
                drop(state);
                if let Err(error) = self.write_flush_mark() {
                    self.fail(&error, VecDeque::new());
                    return None;
                }
                state = shared.lock();
                continue;
            }
            if state.closed {
                drop(state);
                // The flush mark is the only write that has not been synced.
                if let Err(error) = self.active.file.sync_data() {
                    self.fail(&error, VecDeque::new());
                }
                return None;
            }
            state = shared.work.wait(state).expect("no panic while the log is locked");
        }
    }

    fn process(&mut self, ops: &mut VecDeque<Op>) -> Result<(), Error> {
        while let Some(op) = ops.pop_front() {
            match op {
                Op::Append { records, last_number, weight: _, done } => {
                    if let Err(error) = self.gather(&records) {
                        self.batch.done.push(done);
                        return Err(error);
                    }
                    self.batch.last_number = last_number;
                    self.batch.done.push(done);
                }
                Op::Cut { kind, index, done } => {
                    self.batch.add(kind, index, &[]);
                    self.batch.done.push(done);
                }
                Op::Sync { done } => self.batch.done.push(done),
                Op::SetValue { kind, value, done } => self.replace(kind, value, done)?,
            }
        }
        self.commit()
    }

    fn gather(&mut self, records: &[(u64, Arc<[u8]>)]) -> Result<(), Error> {
        for (index, bytes) in records {
            if *index > self.batch.bounds.next {
                // Only an empty log can skip indexes. The record tells recovery where the log now begins.
                self.batch.add(RecordKind::Start, *index, &[]);
            }
            if self.batch.bytes.len() > BATCH_HEADER
                && self.batch.bytes.len() + format::record_size(bytes.len()) > BATCH_BYTES
            {
                self.commit()?;
            }
            self.batch.add(RecordKind::Record, *index, bytes);
        }
        Ok(())
    }

    /// Replaces the vote or metadata. Commits earlier operations first, so that they are durable first.
    fn replace(&mut self, kind: ValueKind, value: Arc<[u8]>, done: Done) -> Result<(), Error> {
        let written = self.commit().and_then(|()| match kind {
            ValueKind::Vote => self.vote.write(value),
            ValueKind::Meta => self.meta.write(value),
        });
        match written {
            Ok(()) => {
                done(Ok(()));
                Ok(())
            }
            Err(error) => {
                self.batch.done.push(done);
                Err(error)
            }
        }
    }

    /// Makes the batch durable and calls the callbacks.
    fn commit(&mut self) -> Result<(), Error> {
        if !self.batch.changes.is_empty() {
            self.write_batch()?;
            self.publish();
            self.free_segments()?;
        }
        self.top_up();
        for done in self.batch.done.drain(..) {
            done(Ok(()));
        }
        Ok(())
    }

    fn top_up(&mut self) {
        let left = self.active.top_up(self.options.reserve_bytes, self.options.grow_bytes.max(1));
        self.shared.lock().reserve_left = left;
    }

    fn write_batch(&mut self) -> Result<(), Error> {
        let size = self.batch.bytes.len() as u64;
        if !self.active.fits(size) {
            self.next_segment(size)?;
        }
        let header = BatchHeader {
            seq: self.seq,
            flushed_next: self.durable.next,
            count: u32::try_from(self.batch.changes.len()).expect("a batch is far below 4 GiB"),
            body: size - BATCH_HEADER as u64,
        };
        let head = header.encode(self.next_address());
        self.batch.bytes[..BATCH_HEADER].copy_from_slice(&head);
        let base = u32::try_from(self.active.position).expect("segments are at most 1 GiB and one batch long");
        for change in &mut self.batch.changes {
            change.location.offset += base;
        }
        self.marked = false;
        self.active.write(&self.batch.bytes, self.options.grow_bytes)?;
        self.active.file.sync_data()?;
        self.seq += 1;
        self.durable = self.batch.bounds;
        // No second sync: recovery uses this position only as a lower bound, so an older value is harmless.
        self.synced.write_unsynced(Arc::new(SyncedPosition { log_id: self.log_id, seq: self.seq }.encode()))
    }

    fn next_segment(&mut self, batch: u64) -> Result<(), Error> {
        let Bounds { start, next } = self.durable;
        let number = self.active.number + 1;
        let header = SegmentHeader { log_id: self.log_id, number, first_seq: self.seq, start, next };
        let capacity = self.options.segment_bytes.max(SEGMENT_HEADER as u64 + batch);
        let Options { grow_bytes, reserve_bytes, .. } = self.options;
        let reserve = if reserve_bytes > 0 { reserve_bytes + grow_bytes + batch } else { 0 };
        let Some(next) = ActiveSegment::create_reserved(&*self.disk, &header, capacity, grow_bytes, reserve)? else {
            // On a full disk, the reserve of the present segment is all the room that there is.
            self.active.capacity = self.active.position + batch + grow_bytes;
            return Ok(());
        };
        let former = std::mem::replace(&mut self.active, next);
        if reserve > 0 {
            former.file.release_reserve()?;
        }
        // Only after the segment is durable, because recovery fails if the newest segment is missing.
        self.newest.write(number.to_le_bytes().into())?;
        self.shared.lock().table.push_segment(number, self.active.file.clone());
        Ok(())
    }

    /// Makes the batch available to readers from disk, so that its records can leave memory.
    fn publish(&mut self) {
        let mut state = self.shared.lock();
        for change in self.batch.changes.drain(..) {
            assert!(state.table.apply(change), "Batch::add checks the bounds");
        }
        state.trim_tail(self.batch.last_number, self.options.tail_bytes);
        drop(state);
        self.batch.bytes.clear();
    }

    /// Removes segments without live records, oldest first. Each removal is synced before the next, so that a crash
    /// leaves no gap.
    fn free_segments(&mut self) -> Result<(), Error> {
        loop {
            let unneeded = self.shared.lock().table.pop_unneeded();
            let Some(number) = unneeded else { return Ok(()) };
            disk::remove(&*self.disk, &segment::file_name(number))?;
            disk::sync_dir(&*self.disk)?;
        }
    }

    /// Writes a flush mark after the last batch. Recovery then knows that all batches before it were synced, and does
    /// not take damage in them for an unfinished write.
    fn write_flush_mark(&mut self) -> Result<(), Error> {
        self.marked = true;
        if self.batch.bytes.capacity() > IDLE_BUFFER_BYTES {
            self.batch.bytes = Vec::new();
        }
        if self.active.position + BATCH_HEADER as u64 > self.active.zeroed_to {
            return Ok(());
        }
        let mark = BatchHeader { seq: self.seq, flushed_next: self.durable.next, count: 0, body: 0 };
        // The position does not advance, so the next batch overwrites the mark.
        self.active.file.write_at(&mark.encode(self.next_address()), self.active.position)
    }

    fn next_address(&self) -> BatchAddress {
        BatchAddress { log_id: self.log_id, segment: self.active.number, offset: self.active.position }
    }

    /// Fails the log: calls all callbacks with the error, then `on_fatal`.
    fn fail(&mut self, error: &Error, ops: VecDeque<Op>) {
        let failure = (error.kind(), ErrorChain(error).to_string());
        let waiting = self.shared.refuse(failure.clone());
        let (kind, message) = failure;
        let error = Error::Failed { kind, message };
        let done = self.batch.done.drain(..).chain(ops.into_iter().chain(waiting).map(Op::into_done));
        for done in done {
            done(Err(error.to_io()));
        }
        if let Some(on_fatal) = &self.options.on_fatal {
            on_fatal(&error);
        }
    }
}

/// Fails the log if a callback panics on the writer thread, so that other callers do not wait forever.
struct PanicGuard {
    shared: Arc<SharedState>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let failure = (io::ErrorKind::Other, "the writer thread panicked".to_owned());
            for op in self.shared.refuse(failure.clone()) {
                let error = Error::Failed { kind: failure.0, message: failure.1.clone() };
                op.into_done()(Err(error.to_io()));
            }
        }
    }
}
