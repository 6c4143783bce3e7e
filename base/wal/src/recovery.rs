//! Recovery: reads a log back, and distinguishes an unfinished write at its end from damage.
//!
//! An unfinished write can only be the last one, and was never acknowledged. So an invalid batch is damage if anything
//! proves that it was synced: a later batch or flush mark, a later segment, or the positions noted in
//! [`MinimumExtent`].

use std::path::PathBuf;

use crate::disk::{self, LogDisk, NamedFile};
use crate::error::Error;
use crate::format::{self, ALIGN, BATCH_HEADER, BatchAddress, BatchHeader, RECORD_HEADER, RecordKind, to_usize};
use crate::segment::{self, ActiveSegment, HeaderBlock, SEGMENT_HEADER, SegmentHeader};
use crate::table::{Bounds, Change, RecordLocation, RecordTable};

/// State of a log after opening it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// First and last index; `None` if the log is empty.
    pub indexes: Option<(u64, u64)>,
    /// Number of segment files.
    pub segments: usize,
    /// The unfinished write that a crash left at the end. It was cut off; none of it had been acknowledged.
    pub torn: Option<TornTail>,
}

/// An unfinished write that was cut off the end of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// The segment file.
    pub path: PathBuf,
    /// Offset at which it was cut off, in bytes.
    pub offset: u64,
    /// Why the write counts as unfinished.
    pub detail: String,
}

/// A log read from its segments.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) table: RecordTable,
    pub(crate) active: ActiveSegment,
    pub(crate) log_id: u64,
    /// Sequence number of the next batch.
    pub(crate) seq: u64,
    pub(crate) torn: Option<TornTail>,
}

/// How far the log must reach at least, according to the files beside its segments.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MinimumExtent {
    /// Number of the newest durable segment; `None` if an earlier version wrote the log.
    pub(crate) newest: Option<u64>,
    /// Whether a vote or metadata was ever stored, so that there must be a segment.
    pub(crate) is_used: bool,
    /// The last known sync; `None` if an earlier version wrote the log.
    pub(crate) synced: Option<SyncedPosition>,
}

/// The position up to which a log was synced. It is written after each sync, so it is never ahead of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SyncedPosition {
    pub(crate) log_id: u64,
    /// Sequence number of the batch after the last synced one.
    pub(crate) seq: u64,
}

impl SyncedPosition {
    pub(crate) fn encode(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.log_id.to_le_bytes());
        bytes[8..].copy_from_slice(&self.seq.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (log_id, seq) = bytes.split_first_chunk()?;
        Some(Self { log_id: u64::from_le_bytes(*log_id), seq: u64::from_le_bytes(*seq.first_chunk()?) })
    }
}

impl MinimumExtent {
    /// Fails if the newest segment is missing.
    fn check(self, disk: &dyn LogDisk, last: Option<u64>) -> Result<(), Error> {
        let missing = match (self.newest, last) {
            (Some(newest), last) if last.is_none_or(|last| last < newest) => segment::file_name(newest),
            (None, None) if self.is_used => "log-*.seg".to_owned(),
            (Some(_) | None, _) => return Ok(()),
        };
        Err(Error::Missing { path: disk.path(&missing) })
    }

    /// Whether the newest of `count` segments is known to have had content.
    fn includes(self, number: u64, count: usize) -> bool {
        self.newest.map_or(self.is_used && count == 1, |newest| number <= newest)
    }
}

/// Reads all segments and makes their content durable; `None` if there are none.
pub(crate) fn recover(
    disk: &dyn LogDisk,
    segment_bytes: u64,
    expected: MinimumExtent,
) -> Result<Option<Recovered>, Error> {
    let mut numbers: Vec<u64> = disk::list(disk)?.iter().filter_map(|name| segment::number_of(name)).collect();
    numbers.sort_unstable();
    expected.check(disk, numbers.last().copied())?;
    if let Some(last) = numbers.last()
        && never_used(disk, *last)?
    {
        if expected.includes(*last, numbers.len()) {
            let file = NamedFile::open(disk, &segment::file_name(*last))?;
            return Err(file.damaged(0, "the segment is empty, but it had content"));
        }
        disk::remove(disk, &segment::file_name(*last))?;
        disk::sync_dir(disk)?;
        numbers.pop();
    }
    let (Some(first), Some(last)) = (numbers.first().copied(), numbers.last().copied()) else { return Ok(None) };

    let mut replay: Option<Replay> = None;
    // Every number in the range, not only the listed files, so that a missing segment in between is an error.
    for number in first..=last {
        let file = NamedFile::open(disk, &segment::file_name(number)).map_err(|e| missing_segment(e, disk, number))?;
        let mut bytes = vec![0; to_usize(file.size()?)];
        file.read_at(&mut bytes, 0)?;
        let header = valid_header(&file, &bytes)?;
        let mut current = match replay.take() {
            Some(before) => before.continued(&file, number, &header)?,
            None => Replay::begin(&file, number, &header)?,
        };
        current.table.push_segment(number, file.clone());
        let end = current.segment(&file, number, &bytes)?;
        if number == last {
            return current.finish(file, number, &bytes, end, segment_bytes, expected.synced).map(Some);
        }
        // Not an error yet: if the next header continues from here, this was only a torn flush mark.
        if let SegmentEnd::Invalid { offset, detail } = end {
            current.invalid_end = Some((file, offset as u64, detail));
        }
        replay = Some(current);
    }
    Ok(None)
}

/// Whether the creation of a segment was interrupted: it has no valid header and no content.
fn never_used(disk: &dyn LogDisk, number: u64) -> Result<bool, Error> {
    let file = NamedFile::open(disk, &segment::file_name(number))?;
    let size = to_usize(file.size()?);
    let mut header = vec![0; size.min(SEGMENT_HEADER)];
    file.read_at(&mut header, 0)?;
    if segment::read_header(&header) != HeaderBlock::Damaged {
        return Ok(false);
    }
    let mut body = vec![0; size - header.len()];
    file.read_at(&mut body, header.len() as u64)?;
    Ok(format::end_of_content(&body) == 0)
}

fn missing_segment(error: Error, disk: &dyn LogDisk, number: u64) -> Error {
    if error.kind() == std::io::ErrorKind::NotFound {
        Error::Missing { path: disk.path(&segment::file_name(number)) }
    } else {
        error
    }
}

fn valid_header(file: &NamedFile, bytes: &[u8]) -> Result<SegmentHeader, Error> {
    match segment::read_header(bytes) {
        HeaderBlock::Valid(header) => Ok(header),
        HeaderBlock::Newer(found) => Err(segment::newer(file, found)),
        HeaderBlock::Damaged => Err(file.damaged(0, "the segment's header fails its checksum")),
    }
}

/// The end of the valid batches of a segment, with its offset.
#[derive(Debug)]
enum SegmentEnd {
    /// Zeros follow.
    Zeros { offset: usize },
    /// A flush mark follows: all batches before it were synced.
    Mark { offset: usize },
    /// An invalid batch follows.
    Invalid { offset: usize, detail: String },
}

/// The state of a log while its segments are read in order.
#[derive(Debug, Default)]
struct Replay {
    table: RecordTable,
    log_id: u64,
    seq: u64,
    /// Records below this index were in segments that no longer exist, so they must have been purged.
    removed_below: u64,
    /// The invalid end of the previous segment: a torn flush mark or damage, which the next segment's header decides.
    invalid_end: Option<(NamedFile, u64, String)>,
    /// Offset of the last valid batch, or of the header if there is none. All content before it was synced, the batch
    /// itself perhaps not.
    unsynced_from: usize,
}

impl Replay {
    fn begin(file: &NamedFile, number: u64, header: &SegmentHeader) -> Result<Replay, Error> {
        if header.number != number {
            return Err(file.damaged(0, format!("the segment is number {} by its header", header.number)));
        }
        let bounds = Bounds { start: header.start, next: header.next };
        Ok(Replay {
            table: RecordTable::new(bounds),
            log_id: header.log_id,
            seq: header.first_seq,
            removed_below: header.next,
            invalid_end: None,
            unsynced_from: 0,
        })
    }

    /// Continues with the next segment, whose header must match the end of the previous one.
    fn continued(mut self, file: &NamedFile, number: u64, header: &SegmentHeader) -> Result<Replay, Error> {
        let Bounds { start, next } = self.table.bounds;
        let expected = SegmentHeader { log_id: self.log_id, number, first_seq: self.seq, start, next };
        let invalid_end = self.invalid_end.take();
        if *header == expected {
            return Ok(self);
        }
        if header.log_id != self.log_id {
            return Err(file.damaged(0, "the segment belongs to another log"));
        }
        if header.number != number {
            return Err(file.damaged(0, format!("the segment is number {} by its header", header.number)));
        }
        let gap = format!(
            "the next segment continues at batch {} and record {}, but the batches before it end at batch {} and record \
             {next}",
            header.first_seq, header.next, self.seq
        );
        match invalid_end {
            Some((before, offset, detail)) => Err(before.damaged(offset, format!("{detail}, and {gap}"))),
            None => Err(file.damaged(0, gap)),
        }
    }

    /// Applies the valid batches of one segment.
    fn segment(&mut self, file: &NamedFile, number: u64, bytes: &[u8]) -> Result<SegmentEnd, Error> {
        let mut offset = SEGMENT_HEADER;
        self.unsynced_from = 0;
        loop {
            let rest = bytes.get(offset..).unwrap_or(&[]);
            let address = BatchAddress { log_id: self.log_id, segment: number, offset: offset as u64 };
            let Some(header) = BatchHeader::decode(rest, address) else {
                let head = &rest[..rest.len().min(BATCH_HEADER)];
                if format::end_of_content(head) == 0 {
                    return Ok(SegmentEnd::Zeros { offset });
                }
                return Ok(SegmentEnd::Invalid { offset, detail: "a batch header fails its checksum".to_owned() });
            };
            let next = self.table.bounds.next;
            if header.seq != self.seq || header.flushed_next != next {
                let detail = format!(
                    "batch {} follows, flushed up to record {}, where batch {} and record {next} were expected",
                    header.seq, header.flushed_next, self.seq
                );
                return Err(file.damaged(offset as u64, detail));
            }
            if header.count == 0 {
                return Ok(SegmentEnd::Mark { offset });
            }
            let changes = match parse_batch(&header, bytes, offset + BATCH_HEADER) {
                Ok(changes) => changes,
                Err((offset_of_error, detail)) => {
                    let detail = format!("{detail} (at byte {offset_of_error}, in a batch of {})", header.count);
                    return Ok(SegmentEnd::Invalid { offset, detail });
                }
            };
            for change in changes {
                if !self.table.apply(change) {
                    let detail = format!("record {} does not continue the log", change.index);
                    return Err(file.damaged(u64::from(change.location.offset), detail));
                }
                if change.kind == RecordKind::Truncate {
                    self.removed_below = self.removed_below.min(change.index);
                }
            }
            self.seq += 1;
            self.unsynced_from = offset;
            offset += BATCH_HEADER + to_usize(header.body);
        }
    }

    /// Completes the recovery at the end of the last segment: cuts off an unfinished write, or fails if it is damage.
    /// Makes the rest durable.
    fn finish(
        self,
        file: NamedFile,
        number: u64,
        bytes: &[u8],
        end: SegmentEnd,
        segment_bytes: u64,
        synced: Option<SyncedPosition>,
    ) -> Result<Recovered, Error> {
        let (offset, skip, detail) = match end {
            SegmentEnd::Zeros { offset } => (offset, 0, "a batch has no header".to_owned()),
            SegmentEnd::Mark { offset } => (offset, BATCH_HEADER, "a batch has no header".to_owned()),
            SegmentEnd::Invalid { offset, detail } => (offset, 0, detail),
        };
        let after = (offset + skip).min(bytes.len());
        // A batch is written only after the previous one was synced. So a later valid header proves damage here.
        if let Some((at, later)) = self.valid_after(number, bytes, offset + ALIGN) {
            let flushed = later.flushed_next;
            let detail = format!(
                "{detail}, but a valid header follows at byte {at} and says that all before batch {} was flushed, up to \
                 record {flushed}",
                later.seq
            );
            return Err(file.damaged(offset as u64, detail));
        }
        if let Some(synced) = synced.filter(|synced| synced.log_id == self.log_id && synced.seq > self.seq) {
            let last = self.seq - 1;
            let lost = synced.seq - self.seq;
            return Err(
                file.damaged(offset as u64, format!("the log ends at batch {last}, but {lost} more were stored"))
            );
        }
        let bounds = self.table.bounds;
        if bounds.start < self.removed_below.min(bounds.next) {
            let detail = format!(
                "records {} to {} are missing: they were in earlier segments, which no longer exist",
                bounds.start,
                self.removed_below.min(bounds.next) - 1
            );
            return Err(file.damaged(0, detail));
        }
        let content = after + format::end_of_content(&bytes[after..]);
        let torn = (content > after).then(|| TornTail { path: file.path.to_path_buf(), offset: offset as u64, detail });
        // The writer and the next recovery rely on zeros after the last batch.
        file.write_zeros(after as u64, content as u64)?;
        // After a failed sync, Linux marks the unwritten pages as clean, and a later sync skips them. So write the part
        // that is not known to be durable again.
        file.write_at(&bytes[self.unsynced_from..offset], self.unsynced_from as u64)?;
        file.sync_data()?;
        let active = ActiveSegment {
            file,
            number,
            position: offset as u64,
            zeroed_to: bytes.len() as u64,
            capacity: segment_bytes.max(bytes.len() as u64),
            reserved_to: 0,
        };
        Ok(Recovered { table: self.table, active, log_id: self.log_id, seq: self.seq, torn })
    }

    /// The first valid batch header at or after `from`.
    fn valid_after(&self, number: u64, bytes: &[u8], from: usize) -> Option<(usize, BatchHeader)> {
        (from..bytes.len()).step_by(ALIGN).find_map(|at| {
            let address = BatchAddress { log_id: self.log_id, segment: number, offset: at as u64 };
            BatchHeader::decode(&bytes[at..], address).map(|header| (at, header))
        })
    }
}

/// Decodes the records of a batch, which begin at `from`. The error has the offset and a description.
fn parse_batch(header: &BatchHeader, bytes: &[u8], from: usize) -> Result<Vec<Change>, (usize, &'static str)> {
    let end = usize::try_from(header.body).ok().and_then(|body| from.checked_add(body));
    let Some(end) = end.filter(|end| *end <= bytes.len()) else { return Err((from, "a batch is cut short")) };
    let mut changes = Vec::new();
    let mut at = from;
    while at < end {
        let record = format::decode_record(&bytes[at..end]).map_err(|detail| (at, detail))?;
        let offset = u32::try_from(at).map_err(|_| (at, "a record is beyond the maximum size of a segment"))?;
        let length = u32::try_from(record.payload.len()).map_err(|_| (at, "a record is too large"))?;
        changes.push(Change { kind: record.kind, index: record.index, location: RecordLocation { offset, length } });
        at += format::record_size(record.payload.len());
    }
    let whole = at == end && changes.len() as u64 == u64::from(header.count);
    if whole { Ok(changes) } else { Err((from, "the number of records differs from the batch header")) }
}

const _: () = assert!(SEGMENT_HEADER.is_multiple_of(ALIGN) && BATCH_HEADER.is_multiple_of(ALIGN));
const _: () = assert!(RECORD_HEADER.is_multiple_of(ALIGN));
