//! Connections between agents. What they speak follows from the certificates that the agent has.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;

use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use rustls::{ClientConfig, ClientConnection, CommonState, StreamOwned};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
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
#[derive(Debug)]
pub enum AgentStream {
    /// In plain text: the other agent predates certificates, or there is no cluster yet.
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
}

impl AgentStream {
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Encrypted(stream) => stream.get_ref().0,
        }
    }
}

/// A connection to a server for a thread without an async runtime.
#[derive(Debug)]
pub enum BlockingStream {
    Plain(std::net::TcpStream),
    Encrypted(Box<StreamOwned<ClientConnection, std::net::TcpStream>>),
}

impl BlockingStream {
    /// Completes the TLS handshake, which the first read or write would do otherwise.
    pub fn handshake(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Encrypted(stream) => stream.conn.complete_io(&mut stream.sock).map(drop),
        }
    }

    pub fn tcp(&self) -> &std::net::TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Encrypted(stream) => &stream.sock,
        }
    }
}

impl io::Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            Self::Encrypted(stream) => stream.read(buffer),
        }
    }
}

impl io::Write for BlockingStream {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(data),
            Self::Encrypted(stream) => stream.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            Self::Encrypted(stream) => stream.flush(),
        }
    }
}

/// Who is at the other end of an accepted connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// Any program that can reach the port.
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
    /// Connects to an agent at `address` (`host:port`).
    ///
    /// An agent that has a certificate never connects in plain text again. If the connection is encrypted, `marker` goes
    /// ahead of the handshake.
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
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        match self.client_config(of_cluster) {
            Some((config, server_name)) => {
                stream.write_all(marker).await?;
                let stream = TlsConnector::from(config).connect(server_name, stream).await?;
                Ok(AgentStream::Encrypted(Box::new(stream.into())))
            }
            None => Ok(AgentStream::Plain(stream)),
        }
    }

    /// Encrypts a connection to a server like [`Self::connect`]. `marker` goes ahead of the handshake.
    pub fn connect_blocking(&self, mut stream: std::net::TcpStream, marker: &[u8]) -> io::Result<BlockingStream> {
        let Some((config, server_name)) = self.client_config(self.prefers_cluster_certificate()) else {
            return Ok(BlockingStream::Plain(stream));
        };
        io::Write::write_all(&mut stream, marker)?;
        let connection = ClientConnection::new(config, server_name).map_err(io::Error::other)?;
        Ok(BlockingStream::Encrypted(Box::new(StreamOwned::new(connection, stream))))
    }

    fn prefers_cluster_certificate(&self) -> bool {
        self.operator().is_some_and(|operator| operator.prefers_cluster_certificate())
    }

    /// The configuration of connections to servers, and the name that they must have; `None` in plain text.
    ///
    /// `of_cluster` prefers the certificate that the cluster has issued to the operator's certificate.
    fn client_config(&self, of_cluster: bool) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let members = self.members();
        if let Some(operator) = self.operator().filter(|_| !of_cluster || members.is_none()) {
            return Some((operator.client(), self.server_name()));
        }
        let credentials = members.as_deref().or_else(|| self.formation())?;
        Some((Arc::clone(&credentials.client), self.server_name()))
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
            Some(FORMATION | SECRET_ENROLMENT) => {
                let formation = self.formation().ok_or_else(|| refused("this agent has no `encrypt` secret"))?;
                Arc::clone(&formation.server)
            }
            Some(_) | None => {
                self.wait_for_first_certificate().await;
                let early = || io::Error::new(io::ErrorKind::NotConnected, "this agent has no certificate yet");
                let members = self.members().ok_or_else(early)?;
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
                let stream = AgentStream::Encrypted(Box::new(stream.into()));
                Ok(Accepted::Agent { stream, peer: Peer::Member(Arc::new(member)) })
            }
            Some(REGION) => {
                let chain = state.peer_certificates().unwrap_or_default().to_vec();
                let server =
                    ForeignServer::of(chain).ok_or_else(|| refused("the certificate is not that of a server"))?;
                let stream = AgentStream::Encrypted(Box::new(stream.into()));
                Ok(Accepted::Agent { stream, peer: Peer::Foreign(Arc::new(server)) })
            }
            Some(FORMATION) => {
                let stream = AgentStream::Encrypted(Box::new(stream.into()));
                Ok(Accepted::Agent { stream, peer: Peer::SecretHolder })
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
pub fn is_unreachable(error: &io::Error) -> bool {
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

impl AsyncRead for AgentStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Encrypted(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for AgentStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, data),
            Self::Encrypted(stream) => Pin::new(stream).poll_write(context, data),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
            Self::Encrypted(stream) => Pin::new(stream).poll_write_vectored(context, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Encrypted(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Encrypted(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Encrypted(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
