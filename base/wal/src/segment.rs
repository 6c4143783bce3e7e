//! Segment files of a log: name, header, and growth in zero-filled steps.

use crate::disk::{LogDisk, NamedFile, sync_dir};
use crate::error::Error;
use crate::format::{self, FormatVersion, VERSION, u32_at, u64_at};

/// Size of the header block: a sector of its own, so that writing batches cannot tear the header.
pub(crate) const SEGMENT_HEADER: usize = 512;
const MAGIC: [u8; 5] = *b"ORLOG";
const FIELDS: usize = 56;

/// State of the log when the segment was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// Random id of the log, to detect segments of another log.
    pub(crate) log_id: u64,
    pub(crate) number: u64,
    /// Sequence number of the first batch. All earlier batches were synced.
    pub(crate) first_seq: u64,
    /// First index that was not purged.
    pub(crate) start: u64,
    /// Index of the next record.
    pub(crate) next: u64,
}

impl SegmentHeader {
    fn encode(&self) -> [u8; SEGMENT_HEADER] {
        let mut bytes = [0; SEGMENT_HEADER];
        bytes[..8].copy_from_slice(&format::version_mark(MAGIC));
        let fields = [self.log_id, self.number, self.first_seq, self.start, self.next];
        for (slot, field) in bytes[8..48].chunks_exact_mut(8).zip(fields) {
            slot.copy_from_slice(&field.to_le_bytes());
        }
        let crc = crc32fast::hash(&bytes[..48]);
        bytes[48..52].copy_from_slice(&crc.to_le_bytes());
        bytes
    }
}

/// The decoded header block of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderBlock {
    Valid(SegmentHeader),
    Newer(u8),
    Damaged,
}

pub(crate) fn read_header(bytes: &[u8]) -> HeaderBlock {
    match format::read_version(bytes, MAGIC) {
        FormatVersion::Newer(found) => return HeaderBlock::Newer(found),
        FormatVersion::Damaged => return HeaderBlock::Damaged,
        FormatVersion::Current => {}
    }
    if bytes.len() < FIELDS || u32_at(bytes, 48) != crc32fast::hash(&bytes[..48]) {
        return HeaderBlock::Damaged;
    }
    HeaderBlock::Valid(SegmentHeader {
        log_id: u64_at(bytes, 8),
        number: u64_at(bytes, 16),
        first_seq: u64_at(bytes, 24),
        start: u64_at(bytes, 32),
        next: u64_at(bytes, 40),
    })
}

pub(crate) fn newer(file: &NamedFile, found: u8) -> Error {
    Error::Newer { path: file.path.to_path_buf(), found, supported: VERSION }
}

pub(crate) fn file_name(number: u64) -> String {
    format!("log-{number:012}.seg")
}

/// The segment number in a file name; `None` for other files.
pub(crate) fn number_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("log-")?.strip_suffix(".seg")?;
    let number = digits.parse().ok()?;
    // `parse` also accepts spellings such as `+7`, which are not our files.
    (file_name(number) == name).then_some(number)
}

/// The segment to which batches are written.
#[derive(Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) file: NamedFile,
    pub(crate) number: u64,
    /// Offset of the next batch.
    pub(crate) position: u64,
    /// Size of the file. Apart from a flush mark, it is zero from `position` on.
    pub(crate) zeroed_to: u64,
    /// Size of the file at which the next one begins.
    pub(crate) capacity: u64,
    /// The end of the room that the file is known to own. It may lie beyond `capacity`.
    pub(crate) reserved_to: u64,
}

impl ActiveSegment {
    /// Creates a segment file and makes it durable.
    pub(crate) fn create(
        disk: &dyn LogDisk,
        header: &SegmentHeader,
        capacity: u64,
        grow: u64,
    ) -> Result<ActiveSegment, Error> {
        ActiveSegment::begin(disk, NamedFile::create(disk, &file_name(header.number))?, header, capacity, grow)
    }

    /// As [`ActiveSegment::create`], for a file that owns `reserve` bytes. `None` if the disk has no room for them.
    pub(crate) fn create_reserved(
        disk: &dyn LogDisk,
        header: &SegmentHeader,
        capacity: u64,
        grow: u64,
        reserve: u64,
    ) -> Result<Option<ActiveSegment>, Error> {
        let name = file_name(header.number);
        let file = match NamedFile::create(disk, &name) {
            Err(error) if reserve > 0 && error.kind() == std::io::ErrorKind::StorageFull => return Ok(None),
            created => created?,
        };
        if !file.reserve(0, reserve) {
            // Synced, because recovery would take a file that came back for an unfinished beginning of the next segment.
            crate::disk::remove(disk, &name)?;
            return sync_dir(disk).map(|()| None);
        }
        ActiveSegment::begin(disk, file, header, capacity, grow).map(Some)
    }

    fn begin(
        disk: &dyn LogDisk,
        file: NamedFile,
        header: &SegmentHeader,
        capacity: u64,
        grow: u64,
    ) -> Result<ActiveSegment, Error> {
        file.write_at(&header.encode(), 0)?;
        let zeroed_to = capacity.min(SEGMENT_HEADER as u64 + grow);
        file.write_zeros(SEGMENT_HEADER as u64, zeroed_to)?;
        file.sync_data()?;
        sync_dir(disk)?;
        let position = SEGMENT_HEADER as u64;
        Ok(ActiveSegment { file, number: header.number, position, zeroed_to, capacity, reserved_to: 0 })
    }

    /// Owns at least `reserve` bytes after the zeros, by `step`s. If the disk is full, returns how many are left.
    pub(crate) fn top_up(&mut self, reserve: u64, step: u64) -> Option<u64> {
        self.reserved_to = self.reserved_to.max(self.zeroed_to);
        // In steps, because after a restart only trying tells how much of an earlier reserve is left.
        while reserve > 0 && self.reserved_to < self.zeroed_to + reserve {
            if !self.file.reserve(self.reserved_to, self.reserved_to + step) {
                return Some(self.reserved_to - self.position);
            }
            self.reserved_to += step;
        }
        None
    }

    pub(crate) fn fits(&self, bytes: u64) -> bool {
        self.position + bytes <= self.capacity
    }

    /// Writes a batch without syncing it, and extends the file by `grow` zeros if the batch reaches its end.
    pub(crate) fn write(&mut self, batch: &[u8], grow: u64) -> Result<(), Error> {
        self.file.write_at(batch, self.position)?;
        let end = self.position + batch.len() as u64;
        if end + format::BATCH_HEADER as u64 > self.zeroed_to {
            let target = self.capacity.min(end + grow).max(end);
            self.file.write_zeros(end.max(self.zeroed_to), target)?;
            self.zeroed_to = target;
        }
        self.position = end;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_segments_have_a_number() {
        assert_eq!(number_of(&file_name(42)), Some(42));
        for other in ["log-42.seg", "log-000000000042.seg.bak", "vote", "log-00000000004x.seg"] {
            assert_eq!(number_of(other), None, "{other}");
        }
    }

    #[test]
    fn a_header_with_any_flipped_bit_in_its_fields_is_damaged() {
        let header = SegmentHeader { log_id: 1, number: 2, first_seq: 3, start: 4, next: 5 };
        let bytes = header.encode();
        assert_eq!(read_header(&bytes), HeaderBlock::Valid(header));
        for bit in 0..52 * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read_header(&flipped), HeaderBlock::Damaged, "bit {bit}");
        }
    }
}
