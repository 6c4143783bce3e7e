//! Checksums of files that may be too large for memory.

use std::io::{self, BufRead as _, BufReader, Read};

use sha2::{Digest, Sha256};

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
    fn input_larger_than_the_buffer_is_hashed_whole() {
        // The test vector of FIPS 180-2: a million times `a`.
        let digest = sha256(&mut io::repeat(b'a').take(1_000_000)).unwrap();
        assert_eq!(digest, "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0");
    }
}
