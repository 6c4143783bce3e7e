//! Reads certificates and private keys from PEM files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};

use crate::inspect::{CertificateInfo, shown};

/// A certificate or key file that cannot be used. The message names the file, the cause and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read {}", path.display())]
    Unreadable {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} contains no certificate: it must have a block that begins with `-----BEGIN CERTIFICATE-----`", path.display())]
    NoCertificate { path: PathBuf },
    #[error("{} contains no private key: it must have a block such as `-----BEGIN PRIVATE KEY-----`", path.display())]
    NoKey { path: PathBuf },
    #[error("the private key in {} is encrypted: save it without a password (openssl pkey -in OLD -out NEW)", path.display())]
    EncryptedKey { path: PathBuf },
    #[error("{} is damaged or has an unsupported format: {reason}", path.display())]
    Malformed { path: PathBuf, reason: String },
    #[error(
        "the private key in {} does not match {}: the first certificate of that file must be the one made for this key",
        key.display(),
        certificate.display()
    )]
    Mismatch { certificate: PathBuf, key: PathBuf },
    #[error(
        "the certificate in {} is not signed by an authority in {}: make another with that authority, or correct the path",
        certificate.display(),
        authorities.display()
    )]
    UnknownIssuer { certificate: PathBuf, authorities: PathBuf },
    #[error("the certificate in {} expired on {}: replace it", path.display(), shown(*not_after))]
    Expired { path: PathBuf, not_after: Timestamp },
    #[error("the certificate in {} is not valid before {}: wait, or check the clock of this machine", path.display(), shown(*not_before))]
    NotYetValid { path: PathBuf, not_before: Timestamp },
    #[error("`cert_file` and `key_file` were removed: restart the agent to use the built-in CA instead")]
    Removed,
    #[error("`tls_cipher_suites` and `tls_min_version` do not go together")]
    Settings(#[source] rustls::Error),
}

/// A certificate with its intermediates and private key.
#[derive(Debug, Clone)]
pub struct CertifiedIdentity {
    path: PathBuf,
    pub(crate) key: Arc<CertifiedKey>,
    info: CertificateInfo,
}

impl CertifiedIdentity {
    /// Reads a certificate, followed by its intermediates if it has any, and its key. Both may be in one file.
    ///
    /// An expired certificate is read as well: see [`Self::check_validity`].
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, FileError> {
        let chain = certificates(certificate)?;
        let private = private_key(key)?;
        let malformed = |path: &Path, reason: String| FileError::Malformed { path: path.to_owned(), reason };
        let signing = crate::provider().key_provider.load_private_key(private);
        let signing = signing.map_err(|error| malformed(key, reason(&error)))?;
        let info = CertificateInfo::of(&chain[0]).map_err(|reason| malformed(certificate, reason))?;
        let certified = CertifiedKey::new(chain, signing);
        match certified.keys_match() {
            Ok(()) => Ok(Self { path: certificate.to_owned(), key: Arc::new(certified), info }),
            Err(rustls::Error::InconsistentKeys(_)) => {
                Err(FileError::Mismatch { certificate: certificate.to_owned(), key: key.to_owned() })
            }
            Err(error) => Err(malformed(certificate, reason(&error))),
        }
    }

    /// The properties of the certificate.
    pub fn info(&self) -> &CertificateInfo {
        &self.info
    }

    /// Fails if the certificate has expired or is not valid yet.
    pub fn check_validity(&self, now: Timestamp) -> Result<(), FileError> {
        let path = || self.path.clone();
        if now > self.info.not_after {
            return Err(FileError::Expired { path: path(), not_after: self.info.not_after });
        }
        if now < self.info.not_before {
            return Err(FileError::NotYetValid { path: path(), not_before: self.info.not_before });
        }
        Ok(())
    }
}

/// All certificates of a file, at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let text = read(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let found = found.map_err(|error| malformed_pem(path, &error))?;
    if found.is_empty() {
        return Err(FileError::NoCertificate { path: path.to_owned() });
    }
    Ok(found)
}

/// Reads the CA certificates in a file, for verifying the certificates of peers.
pub fn authorities(path: &Path) -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots
            .add(certificate)
            .map_err(|error| FileError::Malformed { path: path.to_owned(), reason: reason(&error) })?;
    }
    Ok(roots)
}

/// The first private key of a file: PKCS #8, PKCS #1 (RSA) or SEC 1 (EC).
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let text = read(path)?;
    match PrivateKeyDer::from_pem_slice(&text) {
        Ok(key) => Ok(key),
        Err(_) if is_encrypted(&text) => Err(FileError::EncryptedKey { path: path.to_owned() }),
        Err(pem::Error::NoItemsFound) => Err(FileError::NoKey { path: path.to_owned() }),
        Err(error) => Err(malformed_pem(path, &error)),
    }
}

fn is_encrypted(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED")
}

/// Editors of Windows begin a file with a byte order mark, which would hide the first block.
fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let text = fs::read(path).map_err(|source| FileError::Unreadable { path: path.to_owned(), source })?;
    Ok(text.strip_prefix(b"\xef\xbb\xbf").map(<[u8]>::to_vec).unwrap_or(text))
}

fn malformed_pem(path: &Path, error: &pem::Error) -> FileError {
    FileError::Malformed { path: path.to_owned(), reason: error.to_string() }
}

/// The text of an error of rustls without the words that suggest a connection.
fn reason(error: &rustls::Error) -> String {
    match error {
        rustls::Error::General(text) => text.clone(),
        // The type of the inner cause is not public.
        rustls::Error::InvalidCertificate(CertificateError::Other(cause))
            if format!("{cause:?}").contains("UnsupportedCertVersion") =>
        {
            "a certificate needs version 3 of X.509, which has names".to_owned()
        }
        rustls::Error::InvalidCertificate(error) => error.to_string(),
        error => error.to_string(),
    }
}
