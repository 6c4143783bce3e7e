//! What a copy has of each file of a volume, so that the next round sends only changes.

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

/// A hash of a file's path, inode, size and ctime on the node that it comes from.
pub(super) type Stamp = [u8; 16];

const RECORD_BYTES: usize = 21;

/// The complete files of a copy. Those that may have changed without a new stamp have their checksum.
#[derive(Debug, Default)]
pub struct Manifest(pub(super) BTreeMap<PathBuf, (Stamp, Option<u32>)>);

/// A [`Manifest`] as the other node gets it.
#[derive(Debug, Default)]
pub struct Stamps(pub(super) HashMap<Stamp, Option<u32>>);

impl Manifest {
    /// Files beyond [`Stamps::MAX_BYTES`] are left out, and so are sent again.
    pub fn encode(&self) -> Vec<u8> {
        let record = |(stamp, checksum): &(Stamp, Option<u32>)| {
            let (flag, checksum) = (u8::from(checksum.is_some()), checksum.unwrap_or(0).to_le_bytes());
            (*stamp).into_iter().chain([flag]).chain(checksum)
        };
        self.0.values().take(Stamps::MAX_BYTES / RECORD_BYTES).flat_map(record).collect()
    }
}

impl Stamps {
    /// Enough for three million files.
    pub const MAX_BYTES: usize = 64 << 20;

    pub fn decode(bytes: &[u8]) -> Self {
        let record = |&[stamp @ .., flag, a, b, c, d]: &[u8; RECORD_BYTES]| {
            (stamp, (flag != 0).then_some(u32::from_le_bytes([a, b, c, d])))
        };
        Self(bytes.as_chunks().0.iter().map(record).collect())
    }
}

pub(super) fn stamp(path: &Path, facts: &Metadata) -> Stamp {
    let mut hash = Sha256::new_with_prefix(path.as_os_str().as_bytes());
    for number in [facts.ino(), facts.len(), facts.ctime().cast_unsigned(), facts.ctime_nsec().cast_unsigned()] {
        hash.update(number.to_le_bytes());
    }
    hash.finalize().first_chunk().copied().unwrap_or_default()
}

/// It only has to catch changes that the stamp has missed, so speed counts more than strength.
pub(super) fn checksum(file: &File) -> io::Result<u32> {
    let (mut hash, mut buffer, mut offset) = (crc32fast::Hasher::new(), vec![0; 128 << 10], 0);
    loop {
        let read = file.read_at(&mut buffer, offset)?;
        let Some(part) = buffer.get(..read).filter(|part| !part.is_empty()) else { return Ok(hash.finalize()) };
        hash.update(part);
        offset += read as u64;
    }
}
