//! Connections to instances for HTTP/1.1, kept between requests. Each thread of the proxy has its own.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ::http::{Request, Response};
use futures::FutureExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::body::RequestBody;

/// Time for an instance to accept a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which an instance is given up whose machine does not acknowledge packets.
const LOST_AFTER: Duration = Duration::from_secs(12);
/// How long a connection is kept without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// By address of the instance.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    connections: Mutex<Connections>,
    tls: Option<Arc<ClientConfig>>,
}

#[derive(Debug, Default)]
struct Connections {
    idle: HashMap<String, Vec<Idle>>,
    last_cleaning: Option<Instant>,
}

#[derive(Debug)]
struct Idle {
    sender: SendRequest<RequestBody>,
    since: Instant,
}

/// A connection whose response is under way. It returns to the pool when it is dropped.
pub(crate) struct Borrowed {
    pool: Arc<Pool>,
    address: String,
    sender: Option<SendRequest<RequestBody>>,
}

/// An instance has not answered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Nothing was sent.
    #[error("cannot connect: {0}")]
    Refused(#[source] io::Error),
    #[error("the connection broke: {0}")]
    Broken(#[source] io::Error),
}

impl Borrowed {
    /// Keeps the connection out of the pool: it has changed its protocol.
    pub(crate) fn discard(mut self) {
        self.sender = None;
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        if let Some(sender) = self.sender.take().filter(|sender| !sender.is_closed()) {
            self.pool.put(std::mem::take(&mut self.address), sender);
        }
    }
}

impl Pool {
    /// A pool for instances that speak HTTPS.
    pub(crate) fn encrypted() -> Self {
        Self { connections: Mutex::default(), tls: Some(Arc::new(orch_tls::trust::unverified())) }
    }

    async fn connect(&self, address: &str) -> io::Result<SendRequest<RequestBody>> {
        let stream = open(address, LOST_AFTER).await?;
        let Some(tls) = self.tls.clone() else { return handshake(stream).await };
        let encrypted = TlsConnector::from(tls).connect(stream.peer_addr()?.ip().into(), stream);
        handshake(timeout(CONNECT_TIMEOUT, encrypted).await??).await
    }

    /// Sends a request. A connection that the instance has just closed is replaced by a new one.
    pub(crate) async fn send(
        self: &Arc<Self>,
        address: &str,
        mut request: Request<RequestBody>,
    ) -> Result<(Response<Incoming>, Borrowed), Failure> {
        loop {
            let (mut sender, is_new) = match self.take(address) {
                Some(sender) => (sender, false),
                None => (Box::pin(self.connect(address)).await.map_err(Failure::Refused)?, true),
            };
            match sender.try_send_request(request).await {
                Ok(response) => {
                    let (pool, address) = (Arc::clone(self), address.to_owned());
                    return Ok((response, Borrowed { pool, address, sender: Some(sender) }));
                }
                // It comes back if nothing of it was sent.
                Err(mut error) => match error.take_message().filter(|_| !is_new) {
                    Some(unsent) => request = unsent,
                    None => return Err(Failure::Broken(io::Error::other(error.into_error()))),
                },
            }
        }
    }

    /// The connection that was used last, of those that are ready. Some have just begun to end their last response.
    fn take(&self, address: &str) -> Option<SendRequest<RequestBody>> {
        let mut connections = self.connections.lock();
        let idle = connections.idle.get_mut(address)?;
        let position = idle.iter().rposition(|idle| idle.sender.is_ready())?;
        Some(idle.remove(position)).filter(|idle| idle.since.elapsed() < IDLE_TIMEOUT).map(|idle| idle.sender)
    }

    fn put(&self, address: String, sender: SendRequest<RequestBody>) {
        let now = Instant::now();
        let mut connections = self.connections.lock();
        if connections.last_cleaning.is_none_or(|last| now - last > IDLE_TIMEOUT) {
            connections.last_cleaning = Some(now);
            connections.idle.retain(|_, idle| {
                idle.retain(|idle| !idle.sender.is_closed() && now - idle.since < IDLE_TIMEOUT);
                !idle.is_empty()
            });
        }
        connections.idle.entry(address).or_default().push(Idle { sender, since: now });
    }
}

/// Connects to an instance, which counts as lost when it takes no data for `lost_after`.
pub(crate) async fn open(address: &str, lost_after: Duration) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    set_options(&stream, lost_after)?;
    Ok(stream)
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<SendRequest<RequestBody>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // Its errors arrive with the response.
    tokio::spawn(connection.with_upgrades().map(drop));
    Ok(sender)
}

/// A node that is gone ends no connection: without these, requests to it would wait for ever.
fn set_options(stream: &TcpStream, lost_after: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(lost_after))?;
    let keepalive = TcpKeepalive::new().with_time(lost_after / 3).with_interval(lost_after / 3).with_retries(2);
    socket.set_tcp_keepalive(&keepalive)
}
