//! The extents of a sparse file: the ranges that are not holes.

use std::fs::File;
use std::ops::Range;

use rustix::fs::SeekFrom;
use rustix::io::Errno;

use super::records::BLOCK;

/// With more extents, the map of a file would exceed the size limit of an entry's headers.
const MAX_EXTENTS: usize = 100_000;

/// The data in the first `size` bytes, widened to multiples of `grain`. The ranges do not overlap.
pub(super) fn data_ranges(file: &File, size: u64, grain: u64) -> impl Iterator<Item = Range<u64>> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let data = match rustix::fs::seek(file, SeekFrom::Data(offset)) {
            Ok(data) => data,
            Err(Errno::NXIO) => size,
            Err(_) => offset,
        };
        if data >= size {
            return None;
        }
        let hole = rustix::fs::seek(file, SeekFrom::Hole(data)).ok().filter(|hole| *hole > data);
        offset = hole.map_or(size, |hole| hole.next_multiple_of(grain).min(size));
        Some(data / grain * grain..offset)
    })
}

/// The map of a file for an archive, in whole blocks of tar.
pub(super) fn for_archive(file: &File, size: u64) -> Vec<Range<u64>> {
    at_most(MAX_EXTENTS, data_ranges(file, size, BLOCK))
}

/// The first `bytes` of the data, rounded up to a block of tar.
pub(super) fn first_bytes(extents: Vec<Range<u64>>, bytes: u64) -> Vec<Range<u64>> {
    let cut = |left: &mut u64, extent: Range<u64>| {
        let length = (extent.end - extent.start).min(*left);
        *left -= length;
        (length > 0).then_some(extent.start..extent.start + length)
    };
    extents.into_iter().scan(bytes.next_multiple_of(BLOCK), cut).collect()
}

/// Joins ranges over the smallest holes until at most `limit` are left. Those holes are sent as zeros.
fn at_most(limit: usize, ranges: impl Iterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut found: Vec<Range<u64>> = Vec::new();
    let mut joined_gap = 0;
    for range in ranges {
        match found.last_mut() {
            Some(last) if range.start - last.end <= joined_gap => last.end = range.end,
            _ => found.push(range),
        }
        while found.len() > limit {
            joined_gap = joined_gap.saturating_mul(2).max(BLOCK);
            found.dedup_by(|next, last| {
                let is_joined = next.start - last.end <= joined_gap;
                if is_joined {
                    last.end = next.end;
                }
                is_joined
            });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_too_many_holes_keeps_the_largest() {
        let far = 1 << 40;
        let ranges = [0..512, 1024..1536, 2048..2560, far..far + 512];
        assert_eq!(at_most(2, ranges.into_iter()), [0..2560, far..far + 512]);
    }
}
