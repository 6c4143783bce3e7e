//! Enrolment: how an agent gets its certificate.
//!
//! The agent connects with a certificate that it has signed itself, which proves that it holds the key. It sends one
//! [`EnrolmentRequest`] and gets one [`EnrolmentReply`]. Nothing else can be done over such a connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, server};

use crate::agent::{AgentTls, Membership};
use crate::authority::BACKDATED;
use crate::der::{certificates, key_hash, public_key, validity};
use crate::name::{AgentName, Role};
use crate::protocol::{ENROLMENT, SECRET_ENROLMENT};
use crate::verifier::{CheckServer, ServerVerifier};

const MAX_MESSAGE: u32 = 1 << 20;

const TIMEOUT: Duration = Duration::from_secs(10);

/// An agent's description of itself. Its public key comes from the TLS handshake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolmentRequest {
    pub role: Role,
    pub region: String,
    /// The raft id of a server or the id of a node.
    pub id: String,
    pub name: String,
    #[serde(default)]
    pub node_pool: String,
    /// Proves that a node which is known already is the same one.
    #[serde(default)]
    pub node_secret: String,
    /// A token that permits to join.
    #[serde(default)]
    pub join_token: String,
    /// The secret in the server's data directory, which an agent on the same machine can read.
    #[serde(default)]
    pub machine_secret: String,
    /// Addresses and DNS names of the agent's API, if the certificate also serves HTTPS. See [`crate::granted_hosts`].
    #[serde(default)]
    pub hosts: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EnrolmentReply {
    Enrolled(Box<Enrolled>),
    /// The server cannot issue a certificate yet, for example because the cluster has no CA.
    NotReady {
        /// Always `false`. Agents of 0.4.0 would try plain text after a reply without it.
        plain_text: bool,
        reason: String,
    },
    Refused {
        reason: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrolled {
    pub cluster_id: String,
    pub membership: Membership,
    /// The keys that servers need to read the secrets of the cluster.
    #[serde(default)]
    pub key_encryption_keys: Vec<String>,
}

/// How an agent recognises its cluster when it enrols for the first time. Later it trusts the roots that it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// By the hash of a root's public key, which is part of a join token.
    Root([u8; 32]),
    /// By the shared secret, or by none: then the first answer counts.
    SecretOrFirst,
}

/// The server's end of an enrolment.
#[derive(Debug)]
pub struct Enrolment {
    stream: server::TlsStream<TcpStream>,
    /// The agent's public key (SubjectPublicKeyInfo).
    pub public_key: Vec<u8>,
    /// Whether both agents have the shared secret.
    pub has_secret: bool,
}

impl Enrolment {
    pub(crate) const fn new(stream: server::TlsStream<TcpStream>, public_key: Vec<u8>, has_secret: bool) -> Self {
        Self { stream, public_key, has_secret }
    }

    pub async fn request(&mut self) -> io::Result<EnrolmentRequest> {
        tokio::time::timeout(TIMEOUT, receive(&mut self.stream)).await?
    }

    pub async fn reply(mut self, reply: &EnrolmentReply) -> io::Result<()> {
        let answer = async {
            send(&mut self.stream, reply).await?;
            self.stream.shutdown().await
        };
        tokio::time::timeout(TIMEOUT, answer).await?
    }
}

impl AgentTls {
    /// How the next enrolment recognises the cluster, for logs.
    pub fn trust_name(&self, trust: Trust) -> &'static str {
        match trust {
            _ if !self.known_roots().is_empty() => "known authority",
            Trust::Root(_) => "join token",
            Trust::SecretOrFirst => "shared secret or first contact",
        }
    }

    /// Asks the server at `address` for a certificate. An error means that the server does not answer, or that
    /// it is not the server that `trust` expects. A server on this machine is also sent its `machine_secret`.
    pub async fn enrol(&self, address: &str, trust: Trust, request: &EnrolmentRequest) -> io::Result<EnrolmentReply> {
        let exchange = async {
            let config = self.enrolling_config(trust, request).map_err(io::Error::other)?;
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let mut stream = TlsConnector::from(Arc::new(config)).connect(self.server_name(), stream).await?;
            let peer = stream.get_ref().0.peer_addr()?;
            let found = tokio::task::spawn_blocking(move || orch_host::local_secret::find(peer)).await?;
            let machine_secret = found.map(|secret| secret.text).unwrap_or_default();
            send(&mut stream, &EnrolmentRequest { machine_secret, ..request.clone() }).await?;
            receive(&mut stream).await
        };
        tokio::time::timeout(TIMEOUT, exchange).await?
    }

    fn enrolling_config(&self, trust: Trust, request: &EnrolmentRequest) -> Result<ClientConfig, crate::TlsError> {
        let known = self.known_roots();
        if known.is_empty()
            && trust == Trust::SecretOrFirst
            && self.has_secret
            && let Some(formation) = self.formation()
        {
            let mut config = (*formation.client).clone();
            config.alpn_protocols = vec![SECRET_ENROLMENT.to_vec()];
            return Ok(config);
        }
        let name = AgentName { role: request.role, region: request.region.clone(), id: Some(request.id.clone()) };
        let provider = crate::provider();
        let expected = match trust {
            _ if !known.is_empty() => known,
            Trust::Root(root) => vec![root],
            Trust::SecretOrFirst => Vec::new(),
        };
        let algorithms = provider.signature_verification_algorithms;
        let verifier = ServerVerifier { rules: ExpectedRoots(expected), algorithms };
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(vec![self.key.self_signed(&name)?], self.key.private_key().into())?;
        config.alpn_protocols = vec![ENROLMENT.to_vec()];
        Ok(config)
    }

    /// Hashes of the public keys of the roots that this agent trusts.
    fn known_roots(&self) -> Vec<[u8; 32]> {
        self.membership().map_or_else(|| self.kept_roots.clone(), |membership| membership.roots())
    }

    /// Shows the agent's certificate and the roots, and accepts any certificate as the proof of a key.
    pub(crate) fn enrolment_config(&self) -> io::Result<ServerConfig> {
        let chain = match self.membership() {
            Some(membership) => {
                let mut chain = certificates(&membership.chain).map_err(io::Error::other)?;
                chain.extend(certificates(&membership.roots).map_err(io::Error::other)?);
                chain
            }
            None => {
                let name = AgentName { role: self.role, region: self.region.clone(), id: None };
                vec![self.key.self_signed(&name).map_err(io::Error::other)?]
            }
        };
        let provider = crate::provider();
        let verifier = Arc::new(KeyVerifier(Arc::clone(&provider)));
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map(|builder| builder.with_client_cert_verifier(verifier))
            .and_then(|builder| builder.with_single_cert(chain, self.key.private_key().into()))
            .map_err(io::Error::other)?;
        config.alpn_protocols = vec![ENROLMENT.to_vec()];
        config.send_tls13_tickets = 0;
        Ok(config)
    }
}

async fn send<T: Serialize>(stream: &mut (impl AsyncWrite + Unpin), message: &T) -> io::Result<()> {
    let bytes = serde_json::to_vec(message)?;
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_u32(length).await?;
    stream.write_all(&bytes).await?;
    stream.flush().await
}

async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let length = stream.read_u32().await?;
    if length > MAX_MESSAGE {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is too long"));
    }
    let mut bytes = Vec::new();
    stream.take(length.into()).read_to_end(&mut bytes).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// The cluster that an agent enrols in: hashes of the public keys of its roots; empty to trust any.
#[derive(Debug)]
struct ExpectedRoots(Vec<[u8; 32]>);

impl CheckServer for ExpectedRoots {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<(), Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let is_expected =
            |der: &&CertificateDer<'_>| public_key(der).is_some_and(|key| self.0.contains(&key_hash(&key)));
        let root = others.iter().find(is_expected).ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(root.clone().into_owned())?;
        // The clock of a new machine may be wrong, and the fingerprint is what counts.
        let begin = validity(leaf).ok_or(CertificateError::BadEncoding)?.0 + BACKDATED;
        let now = begin.duration_since(std::time::UNIX_EPOCH).map_err(|_| CertificateError::BadEncoding)?;
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(leaf)?,
            &roots,
            others,
            UnixTime::since_unix_epoch(now),
            crate::provider().signature_verification_algorithms.all,
        )?;
        match AgentName::of(leaf) {
            Some(AgentName { role: Role::Server, .. }) => Ok(()),
            Some(_) | None => Err(CertificateError::NotValidForName.into()),
        }
    }
}

/// Accepts every certificate whose key signs the handshake.
#[derive(Debug)]
pub(crate) struct KeyVerifier(pub(crate) Arc<CryptoProvider>);

impl ClientCertVerifier for KeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not offered".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
