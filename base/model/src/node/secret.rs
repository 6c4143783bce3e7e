//! The secret of a node. From rules 8 on, the state has only its hash.

use sha2::{Digest as _, Sha256};

use crate::ids::Secret;

/// Begins the secrets that are stored as a hash.
const HASHED: &str = "sha256:";

/// The hash that the state stores of the secret that a node has presented.
pub fn hashed(presented: &Secret<String>) -> Secret<String> {
    let digest = Sha256::digest(presented.reveal().as_bytes());
    Secret::new(format!("{HASHED}{}", hex::encode(digest)))
}

/// The SHA-256 of a secret that the state stores, which may be in clear text.
///
/// Not for a secret that a node presents: the stored hash itself would be accepted.
pub fn hash_of_stored(stored: &Secret<String>) -> [u8; 32] {
    let digits = stored.reveal().strip_prefix(HASHED).map(str::as_bytes).filter(|digits| digits.len() == 64);
    let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    let bytes = digits.and_then(|digits| digits.chunks(2).map(byte).collect::<Option<Vec<_>>>());
    match bytes.and_then(|bytes| bytes.try_into().ok()) {
        Some(hash) => hash,
        None => Sha256::digest(stored.reveal().as_bytes()).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_hash_belongs_to_its_secret_and_is_none_itself() {
        let secret = Secret::new("4b0a".to_owned());
        let stored = hashed(&secret);
        assert_eq!(hash_of_stored(&stored), hash_of_stored(&secret));
        assert!(!stored.reveal().contains("4b0a"));
        assert_ne!(hashed(&stored), stored, "the hash is not accepted in place of the secret");
    }
}
