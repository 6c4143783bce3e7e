//! Checksums of files that may be too large for memory.

use std::collections::VecDeque;
use std::fs::{File, Metadata};
use std::io::{self, BufRead as _, BufReader, Read, Seek as _};
use std::os::unix::fs::MetadataExt as _;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

/// Files for which [`remember_sha256`] is remembered.
const MAX_KNOWN: usize = 256;

/// The newest last.
static KNOWN: Mutex<VecDeque<(FileIdentity, String)>> = Mutex::new(VecDeque::new());

/// Changes whenever a file is written or replaced. No user can set it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileIdentity {
    inode: (u64, u64),
    bytes: u64,
    changed: (i64, i64),
}

impl FileIdentity {
    pub fn of(metadata: &Metadata) -> Self {
        Self {
            inode: (metadata.dev(), metadata.ino()),
            bytes: metadata.len(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// Spares [`sha256_of_file`] the reading of a file that this process has just written.
pub fn remember_sha256(file: FileIdentity, sha256: String) {
    let mut known = KNOWN.lock();
    if known.len() == MAX_KNOWN {
        known.pop_front();
    }
    known.push_back((file, sha256));
}

/// The SHA-256 of a whole file, in lower-case hexadecimal digits. Blocks, and may move the position in the file.
///
/// # Errors
/// If reading fails.
pub fn sha256_of_file(mut file: &File) -> io::Result<String> {
    let identity = FileIdentity::of(&file.metadata()?);
    if let Some((_, sha256)) = KNOWN.lock().iter().rfind(|(known, _)| *known == identity) {
        return Ok(sha256.clone());
    }
    file.rewind()?;
    sha256(&mut file)
}

/// The digest of the rest of `reader`, in lower-case hexadecimal digits. Blocks.
///
/// # Errors
/// If reading fails.
pub fn hex_digest<D: Digest>(reader: &mut dyn Read) -> io::Result<String> {
    let mut digest = D::new();
    let mut reader = BufReader::with_capacity(128 * 1024, reader);
    loop {
        match reader.fill_buf() {
            Ok([]) => return Ok(hex::encode(digest.finalize())),
            Ok(chunk) => digest.update(chunk),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        reader.consume(reader.buffer().len());
    }
}

/// [`hex_digest`] with SHA-256.
///
/// # Errors
/// If reading fails.
pub fn sha256(reader: &mut dyn Read) -> io::Result<String> {
    hex_digest::<Sha256>(reader)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remembered_hash_counts_only_until_its_file_changes() {
        let mut file = tempfile::tempfile().unwrap();
        remember_sha256(FileIdentity::of(&file.metadata().unwrap()), "remembered".to_owned());
        assert_eq!(sha256_of_file(&file).unwrap(), "remembered");
        io::Write::write_all(&mut file, b"new").unwrap();
        assert_eq!(sha256_of_file(&file).unwrap(), sha256(&mut &b"new"[..]).unwrap());
    }

    #[test]
    fn input_larger_than_the_buffer_is_hashed_whole() {
        // The test vector of FIPS 180-2: a million times `a`.
        let digest = sha256(&mut io::repeat(b'a').take(1_000_000)).unwrap();
        assert_eq!(digest, "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0");
    }
}
