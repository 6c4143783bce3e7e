//! Secrets on the node's disk, for starts without a server. They are sealed with AES-256-GCM and the operator's key.

use std::io::{self, Read as _};
use std::path::Path;
use std::{fmt, fs};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::hmac;
use orch_host::files::{self, Durability, Mode};

const MIN_KEY_BYTES: usize = 32;
const MAX_KEY_BYTES: usize = 4096;

/// Writes and reads sealed files. All calls block.
pub(crate) struct Sealer(RandomizedNonceKey);

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sealer")
    }
}

impl Sealer {
    /// Derives the key from the content of `key_file`.
    pub(crate) fn open(key_file: &Path) -> io::Result<Self> {
        let mut material = Vec::new();
        fs::File::open(key_file)?.take(MAX_KEY_BYTES as u64 + 1).read_to_end(&mut material)?;
        if !(MIN_KEY_BYTES..=MAX_KEY_BYTES).contains(&material.len()) {
            return Err(io::Error::other(format!("it must have {MIN_KEY_BYTES} to {MAX_KEY_BYTES} random bytes")));
        }
        let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &material), b"orch offline secrets");
        RandomizedNonceKey::new(&AES_256_GCM, key.as_ref()).map(Self).map_err(io::Error::other)
    }

    /// Replaces the file, unless it has this content already. It opens only at this path.
    pub(crate) fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        if self.read(path).as_deref() == Some(content) {
            return Ok(());
        }
        let mut sealed = content.to_vec();
        let nonce = self.0.seal_in_place_append_tag(associated(path), &mut sealed).map_err(io::Error::other)?;
        sealed.extend(nonce.as_ref());
        files::replace(path, &sealed, Mode::OwnerOnly, Durability::Synced)
    }

    /// `None` if the file is missing or damaged, or was sealed with another key.
    pub(crate) fn read(&self, path: &Path) -> Option<Vec<u8>> {
        let mut bytes = fs::read(path).ok()?;
        let (sealed, nonce) = bytes.split_last_chunk_mut::<NONCE_LEN>()?;
        let opened = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), associated(path), sealed);
        opened.ok().map(|content| content.to_vec())
    }
}

fn associated(path: &Path) -> Aad<&[u8]> {
    Aad::from(path.as_os_str().as_encoded_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_file_opens_only_whole_at_its_path_with_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        let sealer = |key: &[u8]| fs::write(path("key"), key).and_then(|()| Sealer::open(&path("key")));
        assert!(sealer(b"short").is_err());
        let own = sealer(&[1; 32]).unwrap();
        let other = sealer(&[2; 32]).unwrap();
        own.write(&path("a"), b"hunter2").unwrap();
        let sealed = fs::read(path("a")).unwrap();
        assert!(!sealed.windows(7).any(|part| part == b"hunter2"));
        assert_eq!((own.read(&path("a")), other.read(&path("a"))), (Some(b"hunter2".to_vec()), None));
        own.write(&path("a"), b"hunter2").unwrap();
        assert_eq!(fs::read(path("a")).unwrap(), sealed, "the same content is not written again");
        fs::write(path("b"), &sealed).unwrap();
        fs::write(path("a"), &sealed[1..]).unwrap();
        assert_eq!((own.read(&path("a")), own.read(&path("b"))), (None, None));
    }
}
