//! Connections between agents. What they speak follows from the certificates that the agent has.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::server::Acceptor;
use rustls::{ClientConfig, ClientConnection, CommonState, StreamOwned};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};

use crate::agent::AgentTls;
use crate::der::{issuer, key_hash, public_key, validity};
use crate::enrolment::Enrolment;
use crate::name::AgentName;
use crate::protocol::{ENROLMENT, FORMATION, MEMBERS, OPERATOR, REGION, SECRET_ENROLMENT};
use crate::region::ForeignServer;

/// The first byte of a TLS connection.
pub const TLS_FIRST_BYTE: u8 = 0x16;

/// A connection to another agent.
pub type AgentStream = Box<TlsStream<TcpStream>>;

/// A connection to a server for a thread without an async runtime.
pub type BlockingStream = StreamOwned<ClientConnection, std::net::TcpStream>;

/// Who is at the other end of an accepted connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// Any program that can reach the port, such as a server that has neither a certificate nor a secret.
    Anyone,
    /// A holder of the secret that servers share before they have a cluster.
    SecretHolder,
    /// An agent with a certificate of the cluster.
    Member(Arc<Member>),
    /// The peer claims to be a server of another region.
    Foreign(Arc<ForeignServer>),
}

/// An agent as its certificate shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub name: AgentName,
    /// The hash of its public key.
    pub key: [u8; 32],
    /// The name of the CA that has issued its certificate, in DER.
    pub issuer: Vec<u8>,
    /// The end of its certificate.
    pub until: SystemTime,
}

/// An accepted connection.
#[derive(Debug)]
pub enum Accepted {
    Agent {
        stream: AgentStream,
        peer: Peer,
    },
    /// An agent that asks for a certificate.
    Enrolment(Box<Enrolment>),
}

impl AgentTls {
    /// Connects to an agent at `address` (`host:port`). `marker` goes ahead of the handshake.
    pub async fn connect(&self, address: &str, marker: &[u8]) -> io::Result<AgentStream> {
        let of_cluster = self.prefers_cluster_certificate();
        let connected = self.connect_once(address, marker, of_cluster).await;
        match (&connected, self.operator()) {
            // The other agent may not have changed its certificate yet, or not be back to the former one.
            (Err(error), Some(operator))
                if operator.accepts_cluster_certificates() && self.members().is_some() && !is_unreachable(error) =>
            {
                let connected = self.connect_once(address, marker, !of_cluster).await;
                if connected.is_ok() {
                    operator.prefer_cluster_certificate(!of_cluster);
                }
                connected
            }
            _ => connected,
        }
    }

    async fn connect_once(&self, address: &str, marker: &[u8], of_cluster: bool) -> io::Result<AgentStream> {
        let config = self.client_config(of_cluster)?;
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        stream.write_all(marker).await?;
        let stream = TlsConnector::from(config).connect(self.server_name(), stream).await?;
        Ok(Box::new(stream.into()))
    }

    /// Encrypts a connection to a server like [`Self::connect`]. `marker` goes ahead of the handshake.
    pub fn connect_blocking(&self, mut stream: std::net::TcpStream, marker: &[u8]) -> io::Result<BlockingStream> {
        let config = self.client_config(self.prefers_cluster_certificate())?;
        io::Write::write_all(&mut stream, marker)?;
        let connection = ClientConnection::new(config, self.server_name()).map_err(io::Error::other)?;
        Ok(StreamOwned::new(connection, stream))
    }

    fn prefers_cluster_certificate(&self) -> bool {
        self.operator().is_some_and(|operator| operator.prefers_cluster_certificate())
    }

    /// The configuration of connections to servers. A client has none before its first certificate.
    ///
    /// `of_cluster` prefers the certificate that the cluster has issued to the operator's certificate.
    fn client_config(&self, of_cluster: bool) -> io::Result<Arc<ClientConfig>> {
        let members = self.members();
        if let Some(operator) = self.operator().filter(|_| !of_cluster || members.is_none()) {
            return Ok(operator.client());
        }
        let credentials = members.as_deref().or_else(|| self.formation()).ok_or_else(no_certificate)?;
        Ok(Arc::clone(&credentials.client))
    }

    /// Accepts a TLS connection. The caller limits the time that it takes.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let offered = start.client_hello().alpn().and_then(|mut offered| offered.next().map(<[u8]>::to_vec));
        let config = match offered.as_deref() {
            Some(OPERATOR) => {
                let operator = self.operator().ok_or_else(|| refused("this agent has no `tls { rpc = true }`"))?;
                operator.server()
            }
            // Refusals are sent over this protocol, too.
            Some(ENROLMENT) => Arc::new(self.enrolment_config()?),
            Some(REGION) => Arc::new(self.region_server_config()?),
            Some(_) | None if !self.uses_built_in_ca() => {
                return Err(refused("only certificates signed by `tls.ca_file` are accepted"));
            }
            Some(SECRET_ENROLMENT) if !self.has_secret => return Err(refused("this agent has no `encrypt` secret")),
            Some(FORMATION | SECRET_ENROLMENT) => {
                let formation = self.formation().ok_or_else(|| refused("this agent is no server"))?;
                Arc::clone(&formation.server)
            }
            Some(_) | None => {
                self.wait_for_first_certificate().await;
                let members = self.members().ok_or_else(no_certificate)?;
                Arc::clone(&members.server)
            }
        };
        let stream = start.into_stream(config).await?;
        let state: &CommonState = stream.get_ref().1;
        let certificate = state.peer_certificates().and_then(|chain| chain.first()).cloned();
        let certificate = certificate.ok_or_else(|| refused("the other agent has shown no certificate"))?;
        let protocol = state.alpn_protocol().map(<[u8]>::to_vec);
        match protocol.as_deref() {
            Some(MEMBERS | OPERATOR) => {
                let member = member(&certificate).ok_or_else(|| refused("the certificate is not that of an agent"))?;
                let stream = Box::new(stream.into());
                Ok(Accepted::Agent { stream, peer: Peer::Member(Arc::new(member)) })
            }
            Some(REGION) => {
                let chain = state.peer_certificates().unwrap_or_default().to_vec();
                let server =
                    ForeignServer::of(chain).ok_or_else(|| refused("the certificate is not that of a server"))?;
                let stream = Box::new(stream.into());
                Ok(Accepted::Agent { stream, peer: Peer::Foreign(Arc::new(server)) })
            }
            Some(FORMATION) => {
                let peer = if self.has_secret { Peer::SecretHolder } else { Peer::Anyone };
                Ok(Accepted::Agent { stream: Box::new(stream.into()), peer })
            }
            Some(ENROLMENT | SECRET_ENROLMENT) => {
                let public_key = public_key(&certificate).ok_or_else(|| refused("the certificate is damaged"))?;
                let has_secret = protocol.as_deref() == Some(SECRET_ENROLMENT);
                Ok(Accepted::Enrolment(Box::new(Enrolment::new(stream, public_key, has_secret))))
            }
            Some(_) | None => Err(refused("the connection has an unknown protocol")),
        }
    }
}

/// Whether a handshake has failed because the peer's certificate is from an unknown CA.
pub fn is_unknown_issuer(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)))
}

/// Whether nothing answered, so that it is unknown what the agent speaks.
fn is_unreachable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused
            | io::ErrorKind::TimedOut
            | io::ErrorKind::HostUnreachable
            | io::ErrorKind::NetworkUnreachable
            | io::ErrorKind::AddrNotAvailable
    )
}

fn member(certificate: &[u8]) -> Option<Member> {
    let name = AgentName::of(&certificate.into())?;
    let key = key_hash(&public_key(certificate)?);
    let issuer = issuer(certificate)?;
    Some(Member { name, key, issuer, until: validity(certificate)?.1 })
}

pub(crate) fn refused(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

fn no_certificate() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "this agent has no certificate yet")
}
