//! Signatures of binaries, with Ed25519.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use semver::Version;

pub(crate) const MAX_BINARY_BYTES: u64 = 1 << 30;

/// Why a release or a key is unusable.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error("the version {0:?} does not have the form 1.2.3")]
    Version(String),
    #[error("the SHA-256 must have 64 hexadecimal digits in lower case")]
    Digest,
    #[error("this is no Ed25519 private key in PEM: `orch node upgrade-key` creates one")]
    Key,
    #[error("the system gave no random numbers for a key")]
    Random,
}

/// What an operator signs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    pub(crate) version: Version,
    pub(crate) sha256: String,
    /// Whether nodes with a newer version accept the release. If not, an old signature cannot bring old bugs back.
    pub(crate) allows_downgrade: bool,
}

impl Release {
    /// # Errors
    /// If the version or the digest is malformed.
    pub fn new(version: &str, sha256: &str, allows_downgrade: bool) -> Result<Self, ReleaseError> {
        let parsed = Version::parse(version.strip_prefix('v').unwrap_or(version));
        let version = parsed.map_err(|_| ReleaseError::Version(version.to_owned()))?;
        if sha256.len() != 64 || !sha256.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(ReleaseError::Digest);
        }
        Ok(Self { version, sha256: sha256.to_owned(), allows_downgrade })
    }

    /// The signed text. Nodes of every released version check it, so it never changes.
    fn message(&self) -> String {
        let Self { version, sha256, allows_downgrade } = self;
        format!("orch agent upgrade\nversion={version}\nsha256={sha256}\nallow_downgrade={allows_downgrade}\n")
    }
}

/// An operator's private key.
#[derive(Debug)]
pub struct SigningKey(Ed25519KeyPair);

impl SigningKey {
    /// A new key in the format of `openssl genpkey -algorithm ed25519`.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn generate_pem() -> Result<String, ReleaseError> {
        let der = Ed25519KeyPair::generate().and_then(|key| key.to_pkcs8v1()).map_err(|_| ReleaseError::Random)?;
        Ok(format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(der)))
    }

    /// # Errors
    /// If the text is no such key.
    pub fn from_pem(pem: &str) -> Result<Self, ReleaseError> {
        let body: String = pem.lines().map(str::trim).filter(|line| !line.contains("-----")).collect();
        let der = STANDARD.decode(body).map_err(|_| ReleaseError::Key)?;
        Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).map(Self).map_err(|_| ReleaseError::Key)
    }

    /// The text for `public_keys`.
    pub fn public_key(&self) -> String {
        STANDARD.encode(self.0.public_key())
    }

    /// The text for `signature`.
    pub fn sign(&self, release: &Release) -> String {
        STANDARD.encode(self.0.sign(release.message().as_bytes()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PublicKey([u8; 32]);

impl PublicKey {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        STANDARD.decode(text.trim()).ok()?.try_into().ok().map(Self)
    }

    pub(crate) fn has_signed(&self, release: &Release, signature: &str) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, self.0);
        STANDARD.decode(signature).is_ok_and(|signature| key.verify(release.message().as_bytes(), &signature).is_ok())
    }
}

/// The SHA-256 of a binary, in hexadecimal digits. Blocks.
///
/// # Errors
/// If it cannot be read, is no regular file, or has more than 1 GiB.
pub fn digest_of(path: &Path) -> io::Result<String> {
    orch_host::checksum::sha256(&mut open_binary(path)?)
}

pub(crate) fn open_binary(path: &Path) -> io::Result<io::Take<File>> {
    let found = fs::metadata(path)?;
    if !found.is_file() || found.len() > MAX_BINARY_BYTES {
        return Err(io::Error::other("it must be a regular file of at most 1 GiB"));
    }
    Ok(File::open(path)?.take(MAX_BINARY_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> SigningKey {
        SigningKey::from_pem(&SigningKey::generate_pem().unwrap()).unwrap()
    }

    #[test]
    fn a_signature_covers_version_digest_and_direction() {
        let key = key();
        let digest = "a".repeat(64);
        let release = Release::new("1.2.3", &digest, false).unwrap();
        let public = PublicKey::parse(&key.public_key()).unwrap();
        let signature = key.sign(&release);
        assert!(public.has_signed(&release, &signature));
        for other in [("1.2.4", digest.as_str(), false), ("1.2.3", &"b".repeat(64), false), ("1.2.3", &digest, true)] {
            assert!(!public.has_signed(&Release::new(other.0, other.1, other.2).unwrap(), &signature), "{other:?}");
        }
        assert!(!public.has_signed(&release, &self::key().sign(&release)));
    }

    #[test]
    fn a_key_is_read_as_windows_saves_it() {
        let pem = SigningKey::generate_pem().unwrap();
        let saved = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        assert_eq!(
            SigningKey::from_pem(&saved).unwrap().public_key(),
            SigningKey::from_pem(&pem).unwrap().public_key()
        );
    }
}
