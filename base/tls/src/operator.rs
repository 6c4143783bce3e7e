//! Certificates for the connections between agents that an operator has made.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use jiff::Timestamp;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};

use crate::credentials::Credentials;
use crate::der::validity;
use crate::files::{self, CertifiedIdentity, FileError};
use crate::inspect::CertificateInfo;
use crate::protocol::OPERATOR;
use crate::suites::{CipherSuites, MinVersion};
use crate::verifier::{CheckServer, ServerVerifier};

/// The files and settings of connections between agents.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RpcFiles {
    /// The external CAs, which sign the certificates of all agents.
    pub authorities: PathBuf,
    /// The certificate, followed by its intermediates.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Whether the certificates of servers must have the name `server.<region>.nomad`.
    pub verify_server_name: bool,
    /// Whether agents with certificates of the built-in CA are accepted as well.
    pub accepts_cluster_certificates: bool,
    pub min_version: MinVersion,
    pub cipher_suites: CipherSuites,
}

/// A certificate that replaces the one which the cluster issues. It can be read again while it is in use.
#[derive(Debug)]
pub struct OperatorCertificate {
    loaded: ArcSwap<Loaded>,
    accepts_cluster_certificates: bool,
    /// Whether the last agent that was connected to accepts only certificates of the built-in CA.
    prefers_cluster_certificate: AtomicBool,
}

#[derive(Debug)]
struct Loaded {
    credentials: Credentials,
    identity: CertifiedIdentity,
    authorities: Vec<CertificateDer<'static>>,
}

impl OperatorCertificate {
    /// Reads the files. An expired certificate is accepted: see [`Self::check_validity`].
    pub fn load(files: &RpcFiles) -> Result<Self, FileError> {
        let loaded = ArcSwap::from_pointee(Loaded::read(files)?);
        Ok(Self {
            loaded,
            accepts_cluster_certificates: files.accepts_cluster_certificates,
            prefers_cluster_certificate: AtomicBool::new(false),
        })
    }

    /// Reads the files again, for new connections. After an error, the old certificate stays in use.
    ///
    /// The old certificate also stays if it is valid now and the new one is not.
    pub fn reload(&self, files: &RpcFiles, now: Timestamp) -> Result<(), FileError> {
        let next = Loaded::read(files)?;
        if self.check_validity(now).is_ok() {
            next.identity.check_validity(now)?;
        }
        self.loaded.store(Arc::new(next));
        Ok(())
    }

    /// Whether agents with certificates of the built-in CA are accepted as well.
    pub const fn accepts_cluster_certificates(&self) -> bool {
        self.accepts_cluster_certificates
    }

    /// The properties of the certificate in use.
    pub fn info(&self) -> CertificateInfo {
        self.loaded.load().identity.info().clone()
    }

    /// Fails if the certificate has expired or is not valid yet.
    pub fn check_validity(&self, now: Timestamp) -> Result<(), FileError> {
        self.loaded.load().identity.check_validity(now)
    }

    /// The certificate with its key, and the certificates of the CAs.
    pub(crate) fn key_and_authorities(&self) -> (CertifiedKey, Vec<CertificateDer<'static>>) {
        let loaded = self.loaded.load();
        (CertifiedKey::clone(&loaded.identity.key), loaded.authorities.clone())
    }

    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.loaded.load().credentials.server)
    }

    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.loaded.load().credentials.client)
    }

    pub(crate) fn prefers_cluster_certificate(&self) -> bool {
        self.accepts_cluster_certificates && self.prefers_cluster_certificate.load(Ordering::Relaxed)
    }

    pub(crate) fn prefer_cluster_certificate(&self, is_preferred: bool) {
        self.prefers_cluster_certificate.store(is_preferred, Ordering::Relaxed);
    }
}

impl Loaded {
    fn read(files: &RpcFiles) -> Result<Self, FileError> {
        let identity = CertifiedIdentity::load(&files.certificate, &files.key)?;
        let roots = Arc::new(files::authorities(&files.authorities)?);
        if has_unknown_issuer(&identity.key.cert, &roots) {
            let certificate = files.certificate.clone();
            let authorities = files.authorities.clone();
            return Err(FileError::UnknownIssuer { certificate, authorities });
        }
        let malformed = |path: &PathBuf, reason: String| FileError::Malformed { path: path.clone(), reason };
        let mut provider = (*crate::provider()).clone();
        provider.cipher_suites = files.cipher_suites.to_vec();
        let provider = Arc::new(provider);
        let unusable = |error: rustls::client::VerifierBuilderError| malformed(&files.authorities, error.to_string());
        let of_clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build();
        let of_servers = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider)).build();
        let rules = SignedServer { webpki: of_servers.map_err(unusable)?, needs_name: files.verify_server_name };
        let algorithms = provider.signature_verification_algorithms;
        let resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&identity.key)));
        let failed = |error: Error| malformed(&files.certificate, error.to_string());
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(files.min_version.versions())
            .map_err(failed)?
            .with_client_cert_verifier(of_clients.map_err(|error| malformed(&files.authorities, error.to_string()))?)
            .with_cert_resolver(Arc::clone(&resolver) as _);
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(files.min_version.versions())
            .map_err(failed)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier { rules, algorithms }))
            .with_client_cert_resolver(resolver);
        server.alpn_protocols = vec![OPERATOR.to_vec()];
        client.alpn_protocols = vec![OPERATOR.to_vec()];
        // A resumed session would skip the check of the client's certificate, which may have expired since.
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let credentials = Credentials::new(server, client);
        Ok(Self { credentials, identity, authorities: files::certificates(&files.authorities)? })
    }
}

/// Whether none of the trusted CAs has signed the certificate, so that no other agent would accept it.
fn has_unknown_issuer(chain: &[CertificateDer<'_>], roots: &RootCertStore) -> bool {
    let Some((leaf, others)) = chain.split_first() else { return false };
    let (Ok(parsed), Some((begin, _))) = (ParsedCertificate::try_from(leaf), validity(leaf)) else { return false };
    // The certificate may have expired, which is checked elsewhere.
    let made = UnixTime::since_unix_epoch(begin.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
    let algorithms = crate::provider().signature_verification_algorithms.all;
    let checked = verify_server_cert_signed_by_trust_anchor(&parsed, roots, others, made, algorithms);
    matches!(checked, Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)))
}

/// Accepts servers whose certificate is signed by one of the external CAs.
#[derive(Debug)]
struct SignedServer {
    webpki: Arc<WebPkiServerVerifier>,
    needs_name: bool,
}

impl CheckServer for SignedServer {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<(), Error> {
        match self.webpki.verify_server_cert(leaf, others, name, ocsp, now) {
            // webpki looks at the name last.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !self.needs_name => Ok(()),
            checked => checked.map(drop),
        }
    }
}
