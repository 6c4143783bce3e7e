//! Passwords of `basicauth`, hashed as by `htpasswd`.

use std::collections::HashSet;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use md5::Md5;
use parking_lot::Mutex;
use sha1::Sha1;
use sha2::{Digest as _, Sha256};

/// The alphabet of Apache's hashes.
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Known passwords that are kept; after that they are checked again.
const MAX_KNOWN: usize = 10_000;

/// Checks passwords, and remembers those that are right: some hashes are meant to take long.
#[derive(Debug, Default)]
pub(super) struct Passwords(Mutex<HashSet<[u8; 32]>>);

impl Passwords {
    pub(super) async fn is_right(&self, password: String, hash: &str) -> bool {
        let mut digest = Sha256::new_with_prefix(hash);
        digest.update([0]);
        digest.update(&password);
        let digest = digest.finalize().into();
        if self.0.lock().contains(&digest) {
            return true;
        }
        let hash = hash.to_owned();
        let is_right = tokio::task::spawn_blocking(move || verify(&password, &hash)).await.unwrap_or(false);
        if is_right {
            let mut known = self.0.lock();
            if known.len() >= MAX_KNOWN {
                known.clear();
            }
            known.insert(digest);
        }
        is_right
    }
}

fn verify(password: &str, hash: &str) -> bool {
    if let Some(hash) = hash.strip_prefix("{SHA}") {
        return is_same(&BASE64_STANDARD.encode(Sha1::digest(password)), hash);
    }
    if let Some((salt, hash)) = hash.strip_prefix("$apr1$").and_then(|rest| rest.split_once('$')) {
        return is_same(&apr1(password.as_bytes(), salt.as_bytes()), hash);
    }
    bcrypt::verify(password, hash).unwrap_or(false)
}

/// Compares without telling by time where the difference is.
fn is_same(a: &str, b: &str) -> bool {
    Sha256::digest(a) == Sha256::digest(b)
}

/// Apache's variant of MD5 with 1,000 rounds.
fn apr1(password: &[u8], salt: &[u8]) -> String {
    let salt = &salt[..salt.len().min(8)];
    let inner: [u8; 16] = Md5::new().chain_update(password).chain_update(salt).chain_update(password).finalize().into();
    let mut first = Md5::new().chain_update(password).chain_update(b"$apr1$").chain_update(salt);
    for part in password.chunks(16) {
        first.update(&inner[..part.len()]);
    }
    let mut length = password.len();
    while length > 0 {
        first.update(if length & 1 == 1 { &[0_u8][..] } else { password.get(..1).unwrap_or_default() });
        length >>= 1;
    }
    let mut result: [u8; 16] = first.finalize().into();
    for round in 0..1000 {
        let own = password;
        let other = result;
        let mut next = Md5::new();
        next.update(if round % 2 == 1 { own } else { &other[..] });
        next.update(if round % 3 == 0 { &[][..] } else { salt });
        next.update(if round % 7 == 0 { &[][..] } else { own });
        next.update(if round % 2 == 1 { &other[..] } else { own });
        result = next.finalize().into();
    }
    let mut text = String::new();
    let mut push = |bytes: [u8; 3], characters: usize| {
        let mut value = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
        for _ in 0..characters {
            text.push(char::from(ALPHABET[usize::try_from(value & 63).unwrap_or(0)]));
            value >>= 6;
        }
    };
    for [a, b, c] in [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]] {
        push([result[a], result[b], result[c]], 4);
    }
    push([0, 0, result[11]], 2);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn passwords_are_checked_in_the_forms_of_htpasswd() {
        let passwords = Passwords::default();
        for hash in [
            "$apr1$lZL6V/ci$eIMz/iKDkbtys/uU7LEK00",
            "$apr1$RandSalt$PgCXHRrkpSt4cbyC2C6bm/",
            "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=",
            &bcrypt::hash("password", 4).unwrap(),
        ] {
            for (password, expected) in [("password", true), ("passwort", false), ("password", true)] {
                assert_eq!(passwords.is_right(password.to_owned(), hash).await, expected, "{hash}");
            }
        }
        assert!(!verify("", "not a hash"));
    }
}
