//! Locations of all durable records, in eight bytes of memory per record.

use std::collections::VecDeque;

use crate::disk::NamedFile;
use crate::format::{RECORD_HEADER, RecordKind, to_usize};

/// The range of indexes of a log: `start..next`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Bounds {
    pub(crate) start: u64,
    pub(crate) next: u64,
}

impl Bounds {
    /// The bounds after a change; `None` if the index does not fit.
    pub(crate) fn after(self, kind: RecordKind, index: u64) -> Option<Bounds> {
        match kind {
            RecordKind::Record => (index == self.next).then(|| Bounds { next: index + 1, ..self }),
            RecordKind::Truncate => Some(Bounds { next: index.clamp(self.start, self.next), ..self }),
            RecordKind::Start => Some(Bounds { start: self.start.max(index), next: self.next.max(index) }),
        }
    }

    pub(crate) fn is_empty(self) -> bool {
        self.start == self.next
    }

    pub(crate) fn first(self) -> Option<u64> {
        (!self.is_empty()).then_some(self.start)
    }

    pub(crate) fn last(self) -> Option<u64> {
        if self.is_empty() { None } else { self.next.checked_sub(1) }
    }
}

/// Offset of a record in its segment and length of its payload.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecordLocation {
    pub(crate) offset: u32,
    pub(crate) length: u32,
}

/// A durable change to the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change {
    pub(crate) kind: RecordKind,
    pub(crate) index: u64,
    pub(crate) location: RecordLocation,
}

/// The live records of a segment, with consecutive indexes from `first` on.
#[derive(Debug)]
pub(crate) struct SegmentRecords {
    pub(crate) number: u64,
    pub(crate) file: NamedFile,
    first: u64,
    records: Vec<RecordLocation>,
}

impl SegmentRecords {
    fn next(&self) -> u64 {
        self.first + self.records.len() as u64
    }
}

/// Bounds, segments and record locations of the durable log.
///
/// Segments are sorted by `first`. A segment without live records has the `first` of its successor or, as the last one,
/// the log's next index.
#[derive(Debug, Default)]
pub(crate) struct RecordTable {
    pub(crate) bounds: Bounds,
    segments: VecDeque<SegmentRecords>,
}

impl RecordTable {
    pub(crate) fn new(bounds: Bounds) -> RecordTable {
        RecordTable { bounds, segments: VecDeque::new() }
    }

    /// Adds a segment. Changes that follow are in this segment.
    pub(crate) fn push_segment(&mut self, number: u64, file: NamedFile) {
        self.segments.push_back(SegmentRecords { number, file, first: self.bounds.next, records: Vec::new() });
    }

    /// Applies a change from the last segment; false if its index does not fit.
    pub(crate) fn apply(&mut self, change: Change) -> bool {
        let Some(bounds) = self.bounds.after(change.kind, change.index) else { return false };
        self.bounds = bounds;
        match change.kind {
            RecordKind::Record => {
                let Some(segment) = self.segments.back_mut() else { return false };
                if segment.records.is_empty() {
                    segment.first = change.index;
                }
                segment.records.push(change.location);
            }
            RecordKind::Truncate => self.truncate(),
            RecordKind::Start => self.drop_jumped(),
        }
        true
    }

    fn truncate(&mut self) {
        let next = self.bounds.next;
        for segment in self.segments.iter_mut().rev() {
            if segment.next() <= next && segment.first <= next {
                break;
            }
            segment.records.truncate(to_usize(next.saturating_sub(segment.first)));
            segment.first = segment.first.min(next);
        }
    }

    /// Resets the last segment after a purge beyond the end of the log, so that it does not seem to cover the skipped
    /// indexes.
    fn drop_jumped(&mut self) {
        if self.bounds.is_empty()
            && let Some(last) = self.segments.back_mut()
        {
            last.first = self.bounds.next;
            last.records = Vec::new();
        }
    }

    /// Location of a record; `None` if it does not exist.
    pub(crate) fn find(&self, index: u64) -> Option<(&SegmentRecords, RecordLocation)> {
        let after = self.segments.partition_point(|segment| segment.first <= index);
        let segment = self.segments.get(after.checked_sub(1)?)?;
        let location = segment.records.get(usize::try_from(index - segment.first).ok()?)?;
        Some((segment, *location))
    }

    /// Removes the oldest segment if it has no live records, and returns its number. The last segment always stays.
    pub(crate) fn pop_unneeded(&mut self) -> Option<u64> {
        if self.segments.len() < 2 || self.segments.front()?.next() > self.bounds.start {
            return None;
        }
        self.segments.pop_front().map(|segment| segment.number)
    }

    /// Size of a record with its header; 0 if it does not exist.
    pub(crate) fn bytes_of(&self, index: u64) -> u64 {
        self.find(index).map_or(0, |(_, location)| u64::from(location.length) + RECORD_HEADER as u64)
    }

    pub(crate) fn segment_count(&self) -> usize {
        self.segments.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FaultDisk;

    fn table() -> RecordTable {
        let disk = FaultDisk::new(1);
        let mut table = RecordTable::default();
        for number in 1..=3 {
            table.push_segment(number, NamedFile::create(&disk, &format!("{number}")).unwrap());
            for index in table.bounds.next..table.bounds.next + 10 {
                assert!(table.apply(change(RecordKind::Record, index)));
            }
        }
        table
    }

    fn change(kind: RecordKind, index: u64) -> Change {
        Change { kind, index, location: RecordLocation { offset: u32::try_from(index).unwrap(), length: 1 } }
    }

    fn segment_of(table: &RecordTable, index: u64) -> Option<u64> {
        table.find(index).map(|(segment, _)| segment.number)
    }

    #[test]
    fn records_are_found_after_a_truncation_that_empties_segments() {
        let mut table = table();
        assert!(table.apply(change(RecordKind::Truncate, 5)));
        assert!(table.apply(change(RecordKind::Record, 5)));
        assert_eq!(segment_of(&table, 4), Some(1));
        assert_eq!(segment_of(&table, 5), Some(3));
        assert_eq!(segment_of(&table, 6), None);
    }

    #[test]
    fn only_segments_without_live_records_are_removed() {
        let mut table = table();
        assert!(table.apply(change(RecordKind::Start, 19)));
        assert_eq!((table.pop_unneeded(), table.pop_unneeded()), (Some(1), None));
        assert!(table.apply(change(RecordKind::Start, 500)));
        assert_eq!((table.pop_unneeded(), table.pop_unneeded()), (Some(2), None));
        assert_eq!(table.bounds.last(), None);
        assert!(table.apply(change(RecordKind::Record, 500)));
        assert_eq!(segment_of(&table, 500), Some(3));
    }

    #[test]
    fn a_record_out_of_order_is_refused() {
        let mut table = table();
        assert!(!table.apply(change(RecordKind::Record, 29)));
        assert!(!table.apply(change(RecordKind::Record, 31)));
    }
}
