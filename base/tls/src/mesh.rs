//! The handshake of a link between two allocations: mutual TLS 1.3, in which SNI names the callee.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{Acceptor, NoServerSessionStorage, ParsedCertificate};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};
use serde::{Deserialize, Serialize};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector};

use crate::agent::{TlsError, root_store};
use crate::connection::refused;
use crate::der::{certificates, public_key, validity};
use crate::protocol::MESH;
use crate::verifier::{CheckServer, ServerVerifier};
use crate::workload::{WorkloadCertificate, WorkloadName};

/// Makes the ID of an allocation a host name.
const SNI_SUFFIX: &str = ".alloc";

pub type LinkStream = tokio_rustls::TlsStream<BufReader<TcpStream>>;

/// By itself, rustls takes a system call for every 4 KiB.
fn buffered(stream: TcpStream) -> BufReader<TcpStream> {
    BufReader::with_capacity(32 << 10, stream)
}

/// A node's trust bundle for the mesh: CAs, revoked nodes and the time, from the last answer of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshTrust {
    /// The valid CAs, in PEM.
    pub roots: String,
    pub revoked_nodes: BTreeSet<String>,
    /// The server's time, in seconds since 1970. Certificates expire by it and not by the node's clock, so a site without
    /// a server works on, also after a reboot into 1970.
    pub heard_at: u64,
}

/// Checks the certificates of allocations.
#[derive(Debug)]
pub struct MeshVerifier {
    trust: MeshTrust,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl MeshVerifier {
    pub fn new(trust: MeshTrust) -> Result<Self, TlsError> {
        let roots = root_store(certificates(&trust.roots)?)?;
        Ok(Self { trust, roots, algorithms: crate::provider().signature_verification_algorithms })
    }

    pub const fn trust(&self) -> &MeshTrust {
        &self.trust
    }

    pub fn has_revoked(&self, peer: &LinkPeer) -> bool {
        self.trust.revoked_nodes.contains(&peer.name.node)
    }

    /// Whether the peer's newest certificate would pass a handshake now.
    pub fn accepts(&self, peer: &LinkPeer) -> bool {
        self.current_name(peer).is_some()
    }

    /// The name in the peer's newest certificate, if that is valid.
    pub fn current_name(&self, peer: &LinkPeer) -> Option<WorkloadName> {
        let (leaf, others) = peer.chain.split_first()?;
        self.verify(leaf, others).ok().filter(|name| name.alloc == peer.name.alloc)
    }

    fn verify(&self, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<WorkloadName, Error> {
        // A certificate may be newer than the last word of a server.
        let begins = others.iter().chain([leaf]).filter_map(|certificate| validity(certificate));
        let begins = begins.filter_map(|(begin, _)| begin.duration_since(SystemTime::UNIX_EPOCH).ok());
        let now = UnixTime::since_unix_epoch(begins.fold(Duration::from_secs(self.trust.heard_at), Duration::max));
        let parsed = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, others, now, self.algorithms.all)?;
        let name = WorkloadName::of(leaf).ok_or(CertificateError::InvalidPurpose)?;
        if self.trust.revoked_nodes.contains(&name.node) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(name)
    }
}

impl CheckServer for Arc<MeshVerifier> {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        wanted: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<(), Error> {
        let name = self.verify(leaf, others)?;
        let is_wanted = wanted.to_str().strip_suffix(SNI_SUFFIX) == Some(&name.alloc);
        if is_wanted { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

impl ClientCertVerifier for MeshVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, others).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The allocation at the other end of a link.
#[derive(Debug, Clone)]
pub struct LinkPeer {
    /// As the handshake has proven it.
    pub name: WorkloadName,
    chain: Vec<CertificateDer<'static>>,
}

impl LinkPeer {
    fn of(stream: &LinkStream) -> io::Result<Self> {
        let (_, connection) = stream.get_ref();
        if connection.alpn_protocol() != Some(MESH) {
            return Err(refused("the connection has an unknown protocol"));
        }
        let chain = connection.peer_certificates().unwrap_or_default().to_vec();
        let name = chain.first().and_then(WorkloadName::of);
        Ok(Self { name: name.ok_or_else(|| refused("the certificate is not that of an allocation"))?, chain })
    }

    /// Takes a renewed certificate, in PEM, for [`MeshVerifier::accepts`]. It must be for the key of the handshake:
    /// certificates are public, and only that key was proven.
    pub fn renew(&mut self, chain: &str) -> io::Result<()> {
        let chain = certificates(chain).map_err(io::Error::other)?;
        let key_of = |chain: &[CertificateDer<'_>]| public_key(chain.first()?);
        if key_of(&chain) != key_of(&self.chain) {
            return Err(refused("the renewed certificate is for another key"));
        }
        self.chain = chain;
        Ok(())
    }
}

/// Opens a link to the allocation with the ID `callee`. The caller limits the time that it takes.
pub async fn connect_link(
    stream: TcpStream,
    own: &WorkloadCertificate,
    verifier: Arc<MeshVerifier>,
    callee: &str,
) -> io::Result<(LinkStream, LinkPeer)> {
    let verifier = ServerVerifier { algorithms: verifier.algorithms, rules: verifier };
    let mut config = ClientConfig::builder_with_provider(crate::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::clone(&own.resolver) as _);
    config.alpn_protocols = vec![MESH.to_vec()];
    config.resumption = Resumption::disabled();
    let name = ServerName::try_from(format!("{callee}{SNI_SUFFIX}")).map_err(io::Error::other)?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, buffered(stream)).await?.into();
    LinkPeer::of(&stream).map(|peer| (stream, peer))
}

/// A link whose caller has named the callee. The caller of both steps limits the time that they take.
pub struct IncomingLink(StartHandshake<BufReader<TcpStream>>);

impl std::fmt::Debug for IncomingLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("IncomingLink")
    }
}

impl IncomingLink {
    /// Returns the link with the ID of the allocation that it asks for.
    pub async fn read_hello(stream: TcpStream) -> io::Result<(Self, String)> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), buffered(stream)).await?;
        let callee =
            start.client_hello().server_name().and_then(|name| name.strip_suffix(SNI_SUFFIX)).map(str::to_owned);
        Ok((Self(start), callee.ok_or_else(|| refused("the connection names no allocation"))?))
    }

    pub async fn accept(
        self,
        own: &WorkloadCertificate,
        verifier: Arc<MeshVerifier>,
    ) -> io::Result<(LinkStream, LinkPeer)> {
        let mut config = ServerConfig::builder_with_provider(crate::provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::clone(&own.resolver) as _);
        config.alpn_protocols = vec![MESH.to_vec()];
        // A resumed session would skip the check for a revoked node. Kept links save handshakes instead.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let stream = self.0.into_stream(Arc::new(config)).await?.into();
        LinkPeer::of(&stream).map(|peer| (stream, peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AgentName, Authority, LEAF_LIFETIME, Role, generate_relay_key, relay_public_key};

    fn name() -> WorkloadName {
        let [cluster, namespace, job, alloc, node] = ["c", "shop", "a/alloc/b ü", "web", "n1"].map(str::to_owned);
        WorkloadName { cluster, namespace, job, alloc, node, claims: r#"{"services":["db"]}"#.to_owned() }
    }

    fn new_public_key() -> Vec<u8> {
        relay_public_key(&generate_relay_key().unwrap()).unwrap()
    }

    fn verify(trust: MeshTrust, chain: &str) -> Result<WorkloadName, Error> {
        MeshVerifier::new(trust).unwrap().verify(&certificates(chain).unwrap()[0], &[])
    }

    #[test]
    fn allocations_and_agents_do_not_pass_for_each_other() {
        let authority = Authority::generate("a").unwrap();
        let trust = || MeshTrust { roots: authority.root().to_owned(), ..MeshTrust::default() };
        let of_alloc = authority.issue_for_workload(&name(), &new_public_key()).unwrap();
        assert_eq!(verify(trust(), &of_alloc), Ok(name()));
        assert_eq!(AgentName::of(&certificates(&of_alloc).unwrap()[0]), None);
        let agent = AgentName { role: Role::Client, region: "global".into(), id: Some("n1".into()) };
        let of_agent = authority.issue(&agent, &new_public_key()).unwrap();
        assert_eq!(verify(trust(), &of_agent), Err(CertificateError::InvalidPurpose.into()));
    }

    #[test]
    fn a_certificate_is_refused_for_its_authority_its_node_or_the_time_of_the_servers() {
        let [own, foreign] = ["a", "b"].map(|id| Authority::generate(id).unwrap());
        let chain = own.issue_for_workload(&name(), &new_public_key()).unwrap();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        for (authority, revoked, heard_at, is_accepted) in [
            (&own, "n2", now, true),
            (&own, "n2", 0, true),
            (&own, "n2", now + LEAF_LIFETIME.as_secs() + 60, false),
            (&own, "n1", now, false),
            (&foreign, "n2", now, false),
        ] {
            let trust =
                MeshTrust { roots: authority.root().to_owned(), revoked_nodes: [revoked.into()].into(), heard_at };
            assert_eq!(verify(trust, &chain).is_ok(), is_accepted, "{revoked} at {heard_at}");
        }
    }

    #[test]
    fn a_peer_cannot_renew_its_certificate_with_that_of_another_key() {
        let authority = Authority::generate("a").unwrap();
        let key = new_public_key();
        let issue = |key: &[u8]| authority.issue_for_workload(&name(), key).unwrap();
        let mut peer = LinkPeer { name: name(), chain: certificates(&issue(&key)).unwrap() };
        assert!(peer.renew(&issue(&new_public_key())).is_err());
        peer.renew(&issue(&key)).unwrap();
    }
}
