//! What a copy has of each file of a volume, so that the next round sends only changes.
//!
//! The list that the other node gets has records of a stamp, a flag and four more bytes. Agents of 0.3.0 set the flag for
//! a file that they have compared by CRC-32, which misses changes. Such records are ignored, and a file with a digest is
//! listed under two derived stamps that those agents do not know. So between two versions, a doubtful file is sent again.

use std::collections::{BTreeMap, HashSet};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};

use super::extents;

/// A hash of a file's path, inode, size and ctime on the node that it comes from.
pub(super) type Stamp = [u8; 16];
/// SHA-256 of a file's content.
pub(super) type Digest = [u8; 32];

const RECORD_BYTES: usize = 21;

/// Content is hashed in blocks of this size.
const PAGE_BYTES: usize = 4096;
const BUFFER_BYTES: usize = 32 * PAGE_BYTES;

/// The complete files of a copy. Files that may have changed without a new stamp have their digest.
#[derive(Debug, Default)]
pub struct Manifest(pub(super) BTreeMap<PathBuf, (Stamp, Option<Digest>)>);

/// A [`Manifest`] as the other node gets it.
#[derive(Debug, Default)]
pub struct Stamps(HashSet<Stamp>);

impl Manifest {
    /// Files beyond [`Stamps::MAX_BYTES`] are left out, and so are sent again.
    pub fn encode(&self) -> Vec<u8> {
        let stamps = self.0.values().flat_map(|(stamp, digest)| match digest {
            None => [Some(*stamp), None],
            Some(digest) => [Some(derived(stamp, &[])), Some(derived(stamp, digest))],
        });
        let record = |stamp: Stamp| stamp.into_iter().chain([0; RECORD_BYTES - size_of::<Stamp>()]);
        stamps.flatten().take(Stamps::MAX_BYTES / RECORD_BYTES).flat_map(record).collect()
    }
}

impl Stamps {
    /// Size limit of the list, enough for three million files.
    pub const MAX_BYTES: usize = 64 << 20;

    pub fn decode(bytes: &[u8]) -> Self {
        let unflagged = |&[stamp @ .., flag, _, _, _, _]: &[u8; RECORD_BYTES]| (flag == 0).then_some(stamp);
        Self(bytes.as_chunks().0.iter().filter_map(unflagged).collect())
    }

    /// Whether the copy has a file with this stamp, whose content may still differ.
    pub(super) fn has_stamp(&self, stamp: &Stamp) -> bool {
        self.0.contains(stamp) || self.0.contains(&derived(stamp, &[]))
    }

    /// Whether the copy has the content of `file`. Reads the file only if the stamp does not tell.
    pub(super) fn has_content(&self, stamp: &Stamp, file: &File) -> io::Result<bool> {
        Ok(self.0.contains(stamp) || self.has_stamp(stamp) && self.0.contains(&derived(stamp, &digest(file)?)))
    }
}

pub(super) fn stamp(path: &Path, facts: &Metadata) -> Stamp {
    let numbers = [facts.ino(), facts.len(), facts.ctime().cast_unsigned(), facts.ctime_nsec().cast_unsigned()];
    short_hash(path.as_os_str().as_bytes(), numbers.map(u64::to_le_bytes).as_flattened())
}

fn derived(stamp: &Stamp, digest: &[u8]) -> Stamp {
    short_hash(stamp, digest)
}

pub(super) fn short_hash(first: &[u8], second: &[u8]) -> Stamp {
    let mut hash = Context::new(&SHA256);
    hash.update(first);
    hash.update(second);
    hash.finish().as_ref().first_chunk().copied().unwrap_or_default()
}

/// Reads no holes. Pages of zeros are left out like holes, because two file systems need not have the same holes.
pub(super) fn digest(file: &File) -> io::Result<Digest> {
    let size = file.metadata()?.len();
    let mut hash = Context::new(&SHA256);
    hash.update(&size.to_le_bytes());
    let mut buffer = vec![0; BUFFER_BYTES];
    for range in extents::data_ranges(file, size, PAGE_BYTES as u64) {
        for start in range.clone().step_by(BUFFER_BYTES) {
            let length = usize::try_from(range.end - start).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES));
            match file.read_exact_at(&mut buffer[..length], start) {
                // The file has shrunk meanwhile, so no complete copy equals it.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(Digest::default()),
                read => read?,
            }
            for (offset, page) in (start..).step_by(PAGE_BYTES).zip(buffer[..length].chunks(PAGE_BYTES)) {
                if *page != [0; PAGE_BYTES][..page.len()] {
                    hash.update(&offset.to_le_bytes());
                    hash.update(page);
                }
            }
        }
    }
    Ok(hash.finish().as_ref().first_chunk().copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(size: u64, parts: &[(u64, &[u8])]) -> File {
        let file = tempfile::tempfile().unwrap();
        file.set_len(size).unwrap();
        parts.iter().for_each(|(offset, data)| file.write_all_at(data, *offset).unwrap());
        file
    }

    /// Reading the holes would take hours.
    #[test]
    fn a_digest_depends_on_the_content_and_not_on_the_holes() {
        let of = |parts: &[(u64, &[u8])]| digest(&file_with(1 << 42, parts)).unwrap();
        let sparse = of(&[(8192, b"x")]);
        assert_eq!(of(&[(0, &vec![0; 300_000]), (8192, b"x")]), sparse);
        assert_ne!(of(&[(4096, b"x")]), sparse);
        assert_ne!(of(&[(8192, b"x"), (1 << 41, b"y")]), sparse);
    }

    #[test]
    fn agents_of_two_versions_never_take_a_doubtful_file_for_unchanged() {
        let file = file_with(1, &[(0, b"x")]);
        let stamp = [7; 16];
        let with_crc = [&stamp[..], &[1, 0x83, 0x16, 0xdc, 0x8c]].concat();
        assert!(!Stamps::decode(&with_crc).has_content(&stamp, &file).unwrap());
        let ours = Manifest([("file".into(), (stamp, Some(digest(&file).unwrap())))].into()).encode();
        assert!(ours.chunks(RECORD_BYTES).all(|record| record.len() == RECORD_BYTES && !record.starts_with(&stamp)));
        assert!(Stamps::decode(&ours).has_content(&stamp, &file).unwrap());
    }
}
