//! The text that admits an agent to a cluster, and proves the cluster to the agent.

use std::fmt;
use std::str::FromStr;

use crate::der::{certificates, key_hash, public_key};

const PREFIX: &str = "orch1";

/// A join token: `orch1.<hash of the root's public key>.<secret>`.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    root: [u8; 32],
    secret: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this is not a join token: expected the text that `orch node join-token` prints, which begins with {PREFIX}.")]
pub struct InvalidJoinToken;

impl JoinToken {
    /// A new token for the cluster whose CA has the certificate `root` (PEM). `None` if `root` is damaged, or there is
    /// no randomness.
    pub fn generate(root: &str) -> Option<Self> {
        Self::generate_for(root_hash(root)?)
    }

    /// A token for the cluster whose CA has the certificate `root` (PEM).
    pub fn new(root: &str, secret: String) -> Option<Self> {
        Some(Self { root: root_hash(root)?, secret })
    }

    /// A new token for the CA whose public key has the hash `root`. `None` if there is no randomness.
    pub fn generate_for(root: [u8; 32]) -> Option<Self> {
        let mut secret = [0; 32];
        aws_lc_rs::rand::fill(&mut secret).ok()?;
        Some(Self { root, secret: fingerprint(&secret) })
    }

    /// The hash of the root's public key.
    pub const fn root(&self) -> [u8; 32] {
        self.root
    }

    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// The whole token.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}.{}.{}", fingerprint(&self.root), self.secret)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", fingerprint(&self.root))
    }
}

impl FromStr for JoinToken {
    type Err = InvalidJoinToken;

    fn from_str(text: &str) -> Result<Self, InvalidJoinToken> {
        let parts: Vec<_> = text.trim().split('.').collect();
        let [PREFIX, digits, secret] = parts[..] else { return Err(InvalidJoinToken) };
        if secret.is_empty() {
            return Err(InvalidJoinToken);
        }
        let mut root = [0; 32];
        hex::decode_to_slice(digits, &mut root).map_err(|_| InvalidJoinToken)?;
        Ok(Self { root, secret: secret.to_owned() })
    }
}

/// The hash of the public key of a root (PEM), by which join tokens name a cluster.
pub fn root_hash(root: &str) -> Option<[u8; 32]> {
    Some(key_hash(&public_key(certificates(root).ok()?.first()?)?))
}

/// The hash of a token's secret, by which the cluster knows it.
pub fn secret_hash(secret: &str) -> [u8; 32] {
    key_hash(secret.as_bytes())
}

/// A hash as hexadecimal digits.
pub fn fingerprint(hash: &[u8; 32]) -> String {
    hex::encode(hash)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;

    #[test]
    fn a_token_survives_its_text_and_hides_its_secret() {
        let authority = Authority::generate("a").unwrap();
        let token = JoinToken::new(authority.root(), "hidden".into()).unwrap();
        assert_eq!(format!(" {}\n", token.reveal()).parse(), Ok(token.clone()));
        assert!(!format!("{token:?}").contains("hidden"));
        for bad in ["", "orch1.ab.c", "orch1..", &token.reveal().replace("orch1", "orch2"), &"é".repeat(40)] {
            assert_eq!(bad.parse::<JoinToken>(), Err(InvalidJoinToken), "{bad}");
        }
    }
}
