//! The certificate and the TLS settings of an agent's HTTPS port.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use jiff::Timestamp;
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert, ServerSessionMemoryCache, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;

use crate::api_certificate::ApiCertificate;
use crate::files::{self, CertifiedIdentity, FileError};
use crate::inspect::CertificateInfo;
use crate::suites::{CipherSuites, MinVersion};

/// Sessions that clients may resume.
const RESUMABLE_SESSIONS: usize = 1024;

/// The files and settings of an HTTPS port.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct HttpsFiles {
    pub source: CertificateSource,
    /// CAs that sign client certificates. If set, every client must present a certificate.
    pub client_authorities: Option<PathBuf>,
    pub min_version: MinVersion,
    pub cipher_suites: CipherSuites,
}

/// Where the certificate of an HTTPS port comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateSource {
    /// The certificate, followed by its intermediates, and its key.
    Files { certificate: PathBuf, key: PathBuf },
    /// The built-in CA issues it for these addresses and DNS names.
    BuiltIn { hosts: Vec<String> },
}

impl Default for CertificateSource {
    fn default() -> Self {
        Self::BuiltIn { hosts: Vec::new() }
    }
}

/// A certificate that can be replaced while the port is in use. Open connections keep the old one.
#[derive(Debug)]
pub struct ReloadableCertificate {
    loaded: ArcSwap<Loaded>,
    /// Exists if the port was opened without files.
    issued: Option<Arc<ApiCertificate>>,
}

#[derive(Debug)]
struct Loaded {
    /// `None` if the built-in CA issues the certificate.
    identity: Option<CertifiedIdentity>,
    config: Arc<ServerConfig>,
    needs_client_certificate: bool,
}

impl ReloadableCertificate {
    /// Reads the files. An expired certificate is accepted: see [`Self::check_validity`].
    pub fn load(files: &HttpsFiles) -> Result<Self, FileError> {
        let issued = match &files.source {
            CertificateSource::Files { .. } => None,
            CertificateSource::BuiltIn { hosts } => Some(Arc::new(ApiCertificate::new(hosts))),
        };
        Ok(Self { loaded: ArcSwap::from_pointee(Loaded::read(files, issued.as_ref())?), issued })
    }

    /// Reads the files again. After an error, the old certificate stays in use.
    ///
    /// The old certificate also stays if it is valid now and the new one is not.
    pub fn reload(&self, files: &HttpsFiles, now: Timestamp) -> Result<(), FileError> {
        let next = Loaded::read(files, self.issued.as_ref())?;
        if self.check_validity(now).is_ok() {
            next.check_validity(now)?;
        }
        self.loaded.store(Arc::new(next));
        Ok(())
    }

    /// The receiver of the built-in CA's certificates, for [`crate::AgentTls::with_api_certificate`].
    pub fn issued(&self) -> Option<Arc<ApiCertificate>> {
        self.issued.clone()
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.loaded.load().config.clone()
    }

    /// Whether clients must present a certificate.
    pub fn needs_client_certificate(&self) -> bool {
        self.loaded.load().needs_client_certificate
    }

    /// The properties of the certificate in use, if it is from a file.
    pub fn info(&self) -> Option<CertificateInfo> {
        self.loaded.load().identity.as_ref().map(|identity| identity.info().clone())
    }

    /// Fails if the certificate of a file has expired or is not valid yet.
    pub fn check_validity(&self, now: Timestamp) -> Result<(), FileError> {
        self.loaded.load().check_validity(now)
    }
}

impl Loaded {
    fn read(files: &HttpsFiles, issued: Option<&Arc<ApiCertificate>>) -> Result<Self, FileError> {
        let (resolver, identity): (Arc<dyn ResolvesServerCert>, _) = match &files.source {
            CertificateSource::Files { certificate, key } => {
                let identity = CertifiedIdentity::load(certificate, key)?;
                (Arc::new(SingleCertAndKey::from(identity.key.clone())), Some(identity))
            }
            CertificateSource::BuiltIn { .. } => (issued.ok_or(FileError::Removed)?.clone(), None),
        };
        let config = server_config(files, resolver)?;
        Ok(Self { identity, config: Arc::new(config), needs_client_certificate: files.client_authorities.is_some() })
    }

    fn check_validity(&self, now: Timestamp) -> Result<(), FileError> {
        self.identity.as_ref().map_or(Ok(()), |identity| identity.check_validity(now))
    }
}

fn server_config(files: &HttpsFiles, resolver: Arc<dyn ResolvesServerCert>) -> Result<ServerConfig, FileError> {
    let mut provider = (*crate::provider()).clone();
    provider.cipher_suites = files.cipher_suites.to_vec();
    let provider = Arc::new(provider);
    let malformed = |path: &PathBuf, reason: String| FileError::Malformed { path: path.clone(), reason };
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(files.min_version.versions())
        .map_err(FileError::Settings)?;
    let builder = match &files.client_authorities {
        None => builder.with_no_client_auth(),
        Some(path) => {
            let roots = Arc::new(files::authorities(path)?);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
            builder.with_client_cert_verifier(verifier.map_err(|error| malformed(path, error.to_string()))?)
        }
    };
    let mut config = builder.with_cert_resolver(resolver);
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
