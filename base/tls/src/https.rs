//! The certificate and the TLS settings of an agent's HTTPS port.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use jiff::Timestamp;
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, ServerSessionMemoryCache, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;

use crate::files::{self, CertifiedIdentity, FileError};
use crate::inspect::CertificateInfo;
use crate::suites::{CipherSuites, MinVersion};

/// Sessions that clients may resume.
const RESUMABLE_SESSIONS: usize = 1024;

/// The files and settings of an HTTPS port.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct HttpsFiles {
    /// The certificate, followed by its intermediates.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// CAs that sign client certificates. If set, every client must present a certificate.
    pub client_authorities: Option<PathBuf>,
    pub min_version: MinVersion,
    pub cipher_suites: CipherSuites,
}

/// A certificate that can be replaced while the port is in use. Open connections keep the old one.
#[derive(Debug)]
pub struct ReloadableCertificate(ArcSwap<Loaded>);

#[derive(Debug)]
struct Loaded {
    identity: CertifiedIdentity,
    config: Arc<ServerConfig>,
    needs_client_certificate: bool,
}

impl ReloadableCertificate {
    /// Reads the files. An expired certificate is accepted: see [`Self::check_validity`].
    pub fn load(files: &HttpsFiles) -> Result<Self, FileError> {
        Ok(Self(ArcSwap::from_pointee(Loaded::read(files)?)))
    }

    /// Reads the files again. After an error, the old certificate stays in use.
    ///
    /// So it does if the new one is not valid now, unless that holds for the old one as well.
    pub fn reload(&self, files: &HttpsFiles, now: Timestamp) -> Result<(), FileError> {
        let next = Loaded::read(files)?;
        if self.check_validity(now).is_ok() {
            next.identity.check_validity(now)?;
        }
        self.0.store(Arc::new(next));
        Ok(())
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.0.load().config.clone()
    }

    /// Whether clients must present a certificate.
    pub fn needs_client_certificate(&self) -> bool {
        self.0.load().needs_client_certificate
    }

    /// The properties of the certificate in use.
    pub fn info(&self) -> CertificateInfo {
        self.0.load().identity.info().clone()
    }

    /// Fails if the certificate has expired or is not valid yet.
    pub fn check_validity(&self, now: Timestamp) -> Result<(), FileError> {
        self.0.load().identity.check_validity(now)
    }
}

impl Loaded {
    fn read(files: &HttpsFiles) -> Result<Self, FileError> {
        let identity = CertifiedIdentity::load(&files.certificate, &files.key)?;
        let config = server_config(files, &identity)?;
        Ok(Self { identity, config: Arc::new(config), needs_client_certificate: files.client_authorities.is_some() })
    }
}

fn server_config(files: &HttpsFiles, identity: &CertifiedIdentity) -> Result<ServerConfig, FileError> {
    let mut provider = (*crate::provider()).clone();
    provider.cipher_suites = files.cipher_suites.to_vec();
    let provider = Arc::new(provider);
    let malformed = |path: &PathBuf, reason: String| FileError::Malformed { path: path.clone(), reason };
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(files.min_version.versions())
        .map_err(|error| malformed(&files.certificate, error.to_string()))?;
    let builder = match &files.client_authorities {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let roots = Arc::new(files::authorities(path)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
            builder.with_client_cert_verifier(verifier.map_err(|error| malformed(path, error.to_string()))?)
        }
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key.clone())));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if files.client_authorities.is_some() {
        // A resumed session would skip the check of the client's certificate, which may have expired since.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    } else {
        // New storage for each configuration: a session must not outlive the settings under which it began.
        config.session_storage = ServerSessionMemoryCache::new(RESUMABLE_SESSIONS);
    }
    Ok(config)
}
