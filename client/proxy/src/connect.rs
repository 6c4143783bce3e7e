//! Opens connections to instances, with or without TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Time for an instance to accept a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without an acknowledgement from an instance's machine after which a connection is lost.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(12);
/// [`LOST_AFTER`] for connections that carry much data. The kernel also gives up an instance that lives but does not read.
pub(crate) const STREAM_LOST_AFTER: Duration = Duration::from_secs(300);

/// An instance has not answered.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// Nothing was sent.
    #[error("cannot connect: {0}")]
    Refused(#[source] io::Error),
    #[error("no valid response: {0}")]
    Broken(#[source] io::Error),
}

/// Connects to an instance, which counts as lost when it takes no data for `lost_after`.
pub(crate) async fn open(address: &str, lost_after: Duration) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    configure(&stream, lost_after)?;
    SockRef::from(&stream).set_tcp_user_timeout(Some(lost_after))?;
    Ok(stream)
}

/// Opens a connection that may carry much data.
pub async fn open_stream(address: &str) -> io::Result<TcpStream> {
    open(address, STREAM_LOST_AFTER).await
}

/// Sets up the other end of [`open_stream`]. It gets no limit for unread data: a caller may pause for as long as it likes.
pub fn configure_accepted(stream: &TcpStream) -> io::Result<()> {
    configure(stream, STREAM_LOST_AFTER)
}

fn configure(stream: &TcpStream, lost_after: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    // A node that is gone ends no connection: without probes, requests to it would wait for ever.
    let keepalive = TcpKeepalive::new().with_time(lost_after / 3).with_interval(lost_after / 3).with_retries(2);
    socket.set_tcp_keepalive(&keepalive)
}

/// The client's side of TLS.
#[derive(Debug, Clone)]
pub(crate) struct Encryption {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) name: Option<ServerName<'static>>,
}

impl Encryption {
    pub(crate) async fn connect(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => stream.peer_addr()?.ip().into(),
        };
        TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await
    }
}

/// Whether a connection has failed in its handshake: the certificate was rejected, or the instance does not speak TLS.
pub fn is_tls_failure(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
}
