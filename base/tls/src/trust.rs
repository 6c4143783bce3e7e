//! Which agents a client trusts, and the certificate that it presents to them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};

use crate::files::{self, CertifiedIdentity, FileError};
use crate::inspect::CertificateInfo;
use crate::suites::MinVersion;
use crate::verifier::{CheckServer, ServerVerifier};

/// The files with which a client connects to HTTPS ports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientFiles {
    /// CAs that may have signed the agent's certificate. Default: the system's CAs.
    pub authorities: Option<PathBuf>,
    /// Directory of CA files; without effect if `authorities` is set.
    pub authority_dir: Option<PathBuf>,
    /// Certificate and key of the client.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Whether to accept any certificate of the agent, which lets others pose as it.
    pub skip_verify: bool,
}

/// Settings for connections that are encrypted, and accept any certificate.
pub fn unverified() -> ClientConfig {
    builder(None).with_no_client_auth()
}

/// Settings for connections that accept certificates of these CAs, or of the system's if there are none.
pub fn verified(authorities: Vec<CertificateDer<'static>>) -> ClientConfig {
    builder(Some(Trust::new(authorities))).with_no_client_auth()
}

fn builder(trust: Option<Trust>) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    let provider = crate::provider();
    let verifier = ServerVerifier { rules: trust, algorithms: provider.signature_verification_algorithms };
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(MinVersion::Tls12.versions())
        .expect("the provider has suites of both versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
}

impl ClientFiles {
    /// Reads the files.
    pub fn load(&self) -> Result<ClientConfig, FileError> {
        let builder = builder(if self.skip_verify { None } else { Some(self.trust()?) });
        let Some((certificate, key)) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let identity = CertifiedIdentity::load(certificate, key)?;
        identity.check_validity(Timestamp::now())?;
        Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key))))
    }

    fn trust(&self) -> Result<Trust, FileError> {
        let named = match (&self.authorities, &self.authority_dir) {
            (Some(file), _) => files::certificates(file)?,
            (None, Some(directory)) => certificates_of_directory(directory)?,
            (None, None) => Vec::new(),
        };
        Ok(Trust::new(named))
    }
}

fn certificates_of_directory(directory: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let unreadable = |source| FileError::Unreadable { path: directory.to_owned(), source };
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.is_file() {
            match files::certificates(&path) {
                Ok(certificates) => found.extend(certificates),
                // Such as keys beside the certificates.
                Err(FileError::NoCertificate { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    if found.is_empty() {
        return Err(FileError::NoCertificate { path: directory.to_owned() });
    }
    Ok(found)
}

/// The certificates of agents that are accepted.
#[derive(Debug)]
struct Trust {
    /// `None` if no CA is trusted.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    /// Certificates that the user has named.
    named: Vec<CertificateDer<'static>>,
}

impl Trust {
    fn new(named: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        if named.is_empty() {
            // Without any, the check fails with a message that names the remedy.
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        } else {
            roots.add_parsable_certificates(named.iter().cloned());
        }
        // Fails only without roots.
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crate::provider()).build().ok();
        Self { webpki, named }
    }
}

impl CheckServer for Option<Trust> {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<(), Error> {
        // `-tls-skip-verify` accepts any certificate.
        let Some(trust) = self else { return Ok(()) };
        // `openssl req -x509` marks a self-signed certificate as a CA, and webpki rejects a CA as a server's leaf.
        if trust.named.iter().any(|named| named == leaf) {
            check_dates(leaf, now)?;
            return verify_server_name(&ParsedCertificate::try_from(leaf)?, name);
        }
        let Some(webpki) = &trust.webpki else { return Err(CertificateError::UnknownIssuer.into()) };
        webpki.verify_server_cert(leaf, others, name, ocsp, now).map(drop)
    }
}

fn check_dates(certificate: &[u8], now: UnixTime) -> Result<(), Error> {
    let info = CertificateInfo::of(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let unix =
        |time: Timestamp| UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(time.as_second()).unwrap_or(0)));
    let not_before = unix(info.not_before);
    let not_after = unix(info.not_after);
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    Ok(())
}
