//! Key-encryption keys, which encrypt the root keys.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use orch_model::RootKeyId;
use orch_model::keyring::RootKey;
use zeroize::{Zeroize as _, Zeroizing};

use super::KeyringError;
use super::cipher::{self, Cipher, Secret};

/// A key that encrypts root keys. It never leaves the servers, except over an authenticated connection to another one.
#[derive(Clone)]
pub struct KeyEncryptionKey(Secret);

impl fmt::Debug for KeyEncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyEncryptionKey({})", self.id())
    }
}

impl KeyEncryptionKey {
    pub(super) const fn secret(&self) -> &Secret {
        &self.0
    }

    pub(crate) fn generate() -> Result<Self, KeyringError> {
        cipher::random_key().map(Self)
    }

    /// Reads the 64 hexadecimal digits that [`KeyEncryptionKey::to_text`] returns.
    pub fn parse(text: &str) -> Option<Self> {
        let mut secret = Zeroizing::new([0; 32]);
        hex::decode_to_slice(text.trim(), &mut secret[..]).ok()?;
        Some(Self(secret))
    }

    /// The secret itself, for the file and for other servers.
    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(hex::encode(&self.0[..]))
    }

    /// A public name, derived from the secret.
    pub fn id(&self) -> String {
        let mut input = [b"orch key-encryption key".as_slice(), &self.0[..]].concat();
        let hash = digest(&SHA256, &input);
        input.zeroize();
        hex::encode(&hash.as_ref()[..8])
    }

    pub(super) fn wrap(&self, id: RootKeyId, root_key: &[u8; 32]) -> Result<Vec<u8>, KeyringError> {
        Cipher::new(&self.0).seal(id.as_uuid().as_bytes(), root_key)
    }

    /// Decrypts a root key. `None` if it is damaged, or was not encrypted with this key.
    pub(super) fn unwrap(&self, key: &RootKey) -> Option<Secret> {
        let id = self.id();
        let wrapped = key.wrapped.iter().find(|wrapped| wrapped.wrapped_by == id)?;
        let plain = Zeroizing::new(Cipher::new(&self.0).open(key.id.as_uuid().as_bytes(), &wrapped.bytes)?);
        let mut secret = Zeroizing::new([0; 32]);
        secret.copy_from_slice(plain.get(..32)?);
        Some(secret)
    }
}
