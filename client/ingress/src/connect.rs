//! Opens TCP connections to instances.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Time for an instance to accept a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which an instance is given up whose machine acknowledges no data.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(12);
/// The same for connections that carry much data. The kernel also gives up an instance that lives but does not read.
pub(crate) const STREAM_LOST_AFTER: Duration = Duration::from_secs(300);

/// An instance has not answered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Nothing was sent.
    #[error("cannot connect: {0}")]
    Refused(#[source] io::Error),
    #[error("no valid response: {0}")]
    Broken(#[source] io::Error),
}

/// Connects to an instance, which counts as lost when it takes no data for `lost_after`.
pub(crate) async fn open(address: &str, lost_after: Duration) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    let socket = SockRef::from(&stream);
    socket.set_tcp_nodelay(true)?;
    // A node that is gone ends no connection: without these, requests to it would wait for ever.
    socket.set_tcp_user_timeout(Some(lost_after))?;
    let keepalive = TcpKeepalive::new().with_time(lost_after / 3).with_interval(lost_after / 3).with_retries(2);
    socket.set_tcp_keepalive(&keepalive)?;
    Ok(stream)
}
