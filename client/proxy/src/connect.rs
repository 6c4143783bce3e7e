//! Opens connections to instances, with or without TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// Time for an instance to accept a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without an acknowledgement from an instance's machine after which a connection is lost.
pub const LOST_AFTER: Duration = Duration::from_secs(12);
/// [`LOST_AFTER`] for connections that carry much data. Their instances may stop reading for as long as they like.
pub const STREAM_LOST_AFTER: Duration = Duration::from_secs(300);

/// An instance has not answered.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// Nothing was sent.
    #[error("cannot connect: {0}")]
    Refused(#[source] io::Error),
    #[error("no valid response: {0}")]
    Broken(#[source] io::Error),
}

/// A connection that is not a socket of its own.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

pub type InstanceStream = Either<TcpStream, Box<dyn ByteStream>>;

/// Connects to one instance that has no address on this machine: it is in the mesh.
#[async_trait]
pub trait Dialer: std::fmt::Debug + Send + Sync {
    /// The instance counts as lost when it takes no data for `lost_after`. A denial has the kind `PermissionDenied`.
    async fn dial(&self, lost_after: Duration) -> io::Result<Box<dyn ByteStream>>;
}

const MESH_CONNECTION_AGE: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Retirement(Option<Instant>);

impl Retirement {
    pub(crate) fn is_due(self) -> bool {
        self.0.is_some_and(|at| at <= Instant::now())
    }
}

/// The way to an instance.
#[derive(Debug, Clone, Copy)]
pub struct Remote<'a> {
    /// `host:port`. Connections are kept by it.
    pub address: &'a str,
    pub dialer: Option<&'a dyn Dialer>,
}

impl Remote<'_> {
    /// When a connection that is opened now takes no further requests. One through the mesh would otherwise stay for ever with
    /// a replaced relay, which learns of no new intentions.
    pub(crate) fn retirement(self) -> Retirement {
        Retirement(self.dialer.map(|_| Instant::now() + MESH_CONNECTION_AGE))
    }

    pub(crate) async fn open(self, lost_after: Duration) -> io::Result<InstanceStream> {
        match self.dialer {
            Some(dialer) => dialer.dial(lost_after).await.map(Either::Right),
            None => open(self.address, lost_after).await.map(Either::Left),
        }
    }
}

/// Connects to an instance, which counts as lost when it takes no data for `lost_after`.
async fn open(address: &str, lost_after: Duration) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    configure_opened(&stream, lost_after)?;
    Ok(stream)
}

/// Opens a connection that may carry much data.
pub async fn open_stream(address: &str) -> io::Result<TcpStream> {
    open(address, STREAM_LOST_AFTER).await
}

/// Sets up the caller's end of a connection.
pub fn configure_opened(stream: &TcpStream, lost_after: Duration) -> io::Result<()> {
    configure_accepted(stream, lost_after)?;
    // This limit also ends a connection whose instance lives but does not read.
    SockRef::from(stream).set_tcp_user_timeout(Some(lost_after).filter(|limit| *limit < STREAM_LOST_AFTER))
}

/// Sets up the callee's end. It gets no limit for unread data: a caller may pause for as long as it likes.
pub fn configure_accepted(stream: &TcpStream, lost_after: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    // A node that is gone ends no connection: without probes, requests to it would wait for ever.
    socket.set_tcp_keepalive(&keepalive(lost_after))
}

/// The probes that end an idle connection whose peer is silent for `lost_after`.
pub fn keepalive(lost_after: Duration) -> TcpKeepalive {
    TcpKeepalive::new().with_time(lost_after / 3).with_interval(lost_after / 3).with_retries(2)
}

/// The client's side of TLS.
#[derive(Debug, Clone)]
pub(crate) struct Encryption {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) name: Option<ServerName<'static>>,
}

impl Encryption {
    pub(crate) async fn connect(&self, stream: InstanceStream) -> io::Result<TlsStream<InstanceStream>> {
        let name = match (&self.name, &stream) {
            (Some(name), _) => name.clone(),
            (None, Either::Left(stream)) => stream.peer_addr()?.ip().into(),
            // No certificate has this address, so a transport that verifies needs its `server_name`.
            (None, Either::Right(_)) => std::net::Ipv4Addr::UNSPECIFIED.into(),
        };
        TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await
    }
}

/// Whether a connection has failed in its handshake: the certificate was rejected, or the instance does not speak TLS.
pub fn is_tls_failure(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
}

/// Whether a [`Dialer`] has failed because of an intention. A firewall's refusal has the same kind, but comes from the kernel.
pub fn is_denial(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stream_has_no_limit_for_data_that_its_instance_does_not_read() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        for (lost_after, limit) in [(LOST_AFTER, Some(LOST_AFTER)), (STREAM_LOST_AFTER, None)] {
            configure_opened(&stream, lost_after).unwrap();
            assert_eq!(SockRef::from(&stream).tcp_user_timeout().unwrap(), limit);
        }
    }
}
