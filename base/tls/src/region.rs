//! Connections between the servers of two regions, which have different CAs.
//!
//! Each side presents its whole chain, with the root. The handshake proves only the key: the accepting server compares
//! the chain with the roots that it has stored for the region, at each request.

use std::io;
use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::agent::AgentTls;
use crate::der::{certificates, key_hash, public_key};
use crate::enrolment::KeyVerifier;
use crate::name::{AgentName, Role, host};
use crate::protocol::REGION;
use crate::verifier::{CheckServer, ServerVerifier};

/// Maximum number of certificates of a chain that are tried as its root. An honest chain has a root's key twice: self-
/// and cross-signed.
const TRIED_ROOTS: usize = 4;

/// The holder of a server's certificate that has not been verified yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignServer {
    name: AgentName,
    key: [u8; 32],
    chain: Vec<CertificateDer<'static>>,
}

impl ForeignServer {
    /// `None` unless the first certificate names a server.
    pub(crate) fn of(chain: Vec<CertificateDer<'static>>) -> Option<Self> {
        let leaf = chain.first()?;
        let name = AgentName::of(leaf).filter(|name| name.role == Role::Server)?;
        Some(Self { name, key: hash_of(leaf)?, chain })
    }

    /// The hash of its public key.
    pub const fn key(&self) -> &[u8; 32] {
        &self.key
    }

    /// Whether its certificate names `region`, is valid now, and is from a CA whose key has one of the hashes `roots`.
    pub fn is_of(&self, region: &str, roots: &[[u8; 32]]) -> bool {
        self.name.host() == host(Role::Server, region) && self.is_signed_by(roots)
    }

    fn is_signed_by(&self, roots: &[[u8; 32]]) -> bool {
        let Some((leaf, others)) = self.chain.split_first() else { return false };
        let trusted = others.iter().filter(|other| hash_of(other).is_some_and(|hash| roots.contains(&hash)));
        trusted.take(TRIED_ROOTS).any(|root| leads_to(root, leaf, others))
    }
}

fn hash_of(certificate: &CertificateDer<'_>) -> Option<[u8; 32]> {
    public_key(certificate).map(|key| key_hash(&key))
}

/// Whether `leaf` is valid now, and `root` has signed it directly or through `others`.
fn leads_to(root: &CertificateDer<'static>, leaf: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> bool {
    let mut roots = RootCertStore::empty();
    let algorithms = crate::provider().signature_verification_algorithms.all;
    let verify =
        |leaf, roots| verify_server_cert_signed_by_trust_anchor(&leaf, roots, others, UnixTime::now(), algorithms);
    roots.add(root.clone()).is_ok() && ParsedCertificate::try_from(leaf).is_ok_and(|leaf| verify(leaf, &roots).is_ok())
}

impl AgentTls {
    /// The certificate that other regions see, followed by its intermediates and roots.
    fn region_identity(&self) -> io::Result<CertifiedKey> {
        if let Some(operator) = self.operator().filter(|_| !self.uses_built_in_ca()) {
            let (mut key, authorities) = operator.key_and_authorities();
            let (leaf, others) = key.cert.split_first().ok_or(io::ErrorKind::InvalidData)?;
            // Not all roots: the file may be a system's bundle, which no handshake has room for.
            let own: Vec<_> = authorities.into_iter().filter(|root| leads_to(root, leaf, others)).collect();
            key.cert.extend(own);
            return Ok(key);
        }
        let early = || io::Error::new(io::ErrorKind::NotConnected, "this server has no certificate yet");
        let membership = self.membership().ok_or_else(early)?;
        let chain = certificates(&[&*membership.chain, &*membership.roots].concat()).map_err(io::Error::other)?;
        CertifiedKey::from_der(chain, self.key.private_key().into(), &crate::provider()).map_err(io::Error::other)
    }

    /// The hash of a root by which another region recognises this server.
    pub fn region_root(&self) -> Option<[u8; 32]> {
        let chain = self.region_identity().ok()?.cert;
        let (leaf, others) = chain.split_first()?;
        others.iter().rev().find(|root| leads_to(root, leaf, others)).and_then(hash_of)
    }

    /// Hashes of the public keys of the CAs in `tls.ca_file`.
    pub fn operator_roots(&self) -> Vec<[u8; 32]> {
        let authorities = self.operator().map(|operator| operator.key_and_authorities().1);
        authorities.unwrap_or_default().iter().filter_map(hash_of).collect()
    }

    pub(crate) fn region_server_config(&self) -> io::Result<ServerConfig> {
        let provider = crate::provider();
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(KeyVerifier(provider)))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(self.region_identity()?)));
        config.alpn_protocols = vec![REGION.to_vec()];
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    pub(crate) async fn connect_to_region(
        &self,
        address: &str,
        rules: ExpectedRegion,
    ) -> io::Result<TlsStream<TcpStream>> {
        let provider = crate::provider();
        let verifier = ServerVerifier { rules, algorithms: provider.signature_verification_algorithms };
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(self.region_identity()?)));
        config.alpn_protocols = vec![REGION.to_vec()];
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        TlsConnector::from(Arc::new(config)).connect(self.server_name(), stream).await
    }
}

/// The region that a connection must lead to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedRegion {
    /// `None` while joining: a token names only the root.
    pub name: Option<String>,
    pub roots: Vec<[u8; 32]>,
}

impl CheckServer for ExpectedRegion {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<(), Error> {
        let chain = std::iter::once(leaf).chain(others).map(|certificate| certificate.clone().into_owned()).collect();
        let server = ForeignServer::of(chain).ok_or(CertificateError::NotValidForName)?;
        let is_expected = server.is_of(self.name.as_ref().unwrap_or(&server.name.region), &self.roots);
        if is_expected { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, root_hash};

    /// The chain of an agent that `issuer` has certified, followed by `others`.
    fn chain(issuer: &Authority, role: Role, region: &str, others: &[&str]) -> Vec<CertificateDer<'static>> {
        let key = AgentTls::open(None, role, region, None).unwrap().public_key();
        let leaf = issuer.issue(&AgentName { role, region: region.into(), id: None }, &key).unwrap();
        certificates(&(leaf + &others.concat())).unwrap()
    }

    #[test]
    fn a_root_vouches_only_for_the_servers_of_its_region() {
        let [east, other] = ["east", "other"].map(|id| Authority::generate(id).unwrap());
        let roots = [root_hash(east.root()).unwrap()];
        let server = |issuer, region| ForeignServer::of(chain(issuer, Role::Server, region, &[east.root()])).unwrap();
        assert!(server(&east, "east").is_of("east", &roots));
        assert!(!server(&east, "west").is_of("east", &roots));
        assert!(!server(&other, "east").is_of("east", &roots), "presenting a root proves nothing");
        assert_eq!(ForeignServer::of(chain(&east, Role::Client, "east", &[east.root()])), None);
    }

    #[test]
    fn a_former_root_vouches_for_the_successor_that_it_has_signed() {
        let [former, next] = ["former", "next"].map(|id| Authority::generate(id).unwrap());
        let signed = former.cross_sign(next.root()).unwrap();
        let server = |others: &[&str]| ForeignServer::of(chain(&next, Role::Server, "east", others)).unwrap();
        let roots = [root_hash(former.root()).unwrap()];
        assert!(server(&[&signed, former.root(), next.root()]).is_of("east", &roots));
        assert!(!server(&[former.root(), next.root()]).is_of("east", &roots));
    }
}
