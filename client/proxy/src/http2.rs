//! The HTTP/2 client for instances: one connection to each, which all requests of a pool share.
//!
//! hyper's pooling client connects to the authority of a request. Here the authority is the host that the client has asked for, not
//! the address of the instance (RFC 9113, 8.3.1).

use std::io;
use std::sync::Arc;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tokio_util::either::Either;

use crate::FastMap;
use crate::body::RequestBody;
use crate::connect::{CONNECT_TIMEOUT, Encryption, LOST_AFTER, Remote, Retirement, SendError};

/// Unread bytes of one response, and of all. The second is so large that slow readers stall no other request.
const STREAM_WINDOW: u32 = 512 << 10;
const CONNECTION_WINDOW: u32 = 1 << 30;
/// gRPC sends the details of an error in a trailer.
const MAX_HEADER_BYTES: u32 = 64 << 10;

/// Empty while the connection is being opened.
type Slot = Arc<OnceCell<(SendRequest<RequestBody>, Retirement)>>;

#[derive(Debug, Default)]
pub struct Pool {
    /// By address of the instance.
    connections: Mutex<FastMap<String, Slot>>,
    tls: Option<Encryption>,
}

impl Pool {
    pub(crate) fn new(tls: Option<Encryption>) -> Self {
        Self { connections: Mutex::default(), tls }
    }

    /// Sends a request, and returns the response when its head has arrived.
    pub async fn send(
        self: &Arc<Self>,
        remote: Remote<'_>,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, SendError> {
        let address = remote.address;
        let slot = self.slot(address);
        // The timeout includes the wait for another request's attempt.
        let connected = timeout(2 * CONNECT_TIMEOUT, slot.get_or_try_init(|| self.connect(remote, &slot))).await;
        let mut sender = match connected.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok((sender, _)) => sender.clone(),
            Err(error) => {
                self.remove(address, &slot);
                return Err(SendError::Refused(error));
            }
        };
        let response = sender.try_send_request(request).await;
        response.map_err(|mut failed| {
            let was_sent = failed.take_message().is_none();
            let error = io::Error::other(failed.into_error());
            if sender.is_closed() {
                self.remove(address, &slot);
            }
            if was_sent { SendError::Broken(error) } else { SendError::Refused(error) }
        })
    }

    /// A retired connection ends with its last response.
    fn slot(&self, address: &str) -> Slot {
        let mut connections = self.connections.lock();
        let slot = connections.entry(address.to_owned()).or_default();
        if slot.get().is_some_and(|(_, retirement)| retirement.is_due()) {
            *slot = Slot::default();
        }
        Arc::clone(slot)
    }

    async fn connect(
        self: &Arc<Self>,
        remote: Remote<'_>,
        slot: &Slot,
    ) -> io::Result<(SendRequest<RequestBody>, Retirement)> {
        // The kernel notices a lost machine. Pings would, too, but gRPC servers close the connection after a few.
        let stream = remote.open(LOST_AFTER).await?;
        let stream = match &self.tls {
            Some(tls) => Either::Left(tls.connect(stream).await?),
            None => Either::Right(stream),
        };
        Ok((self.handshake(stream, remote.address, slot).await.map_err(io::Error::other)?, remote.retirement()))
    }

    async fn handshake<S>(
        self: &Arc<Self>,
        stream: S,
        address: &str,
        slot: &Slot,
    ) -> hyper::Result<SendRequest<RequestBody>>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        builder.max_header_list_size(MAX_HEADER_BYTES);
        // Frames for requests that clients have cancelled count as errors, and would end the connection of all others.
        builder.max_local_error_reset_streams(None);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
        // Weak, because the connection ends when its last sender is dropped.
        let pool = Arc::downgrade(self);
        let address = address.to_owned();
        let slot = Arc::downgrade(slot);
        tokio::spawn(async move {
            // Its requests get the error.
            drop(connection.await);
            pool.upgrade().zip(slot.upgrade()).inspect(|(pool, slot)| pool.remove(&address, slot));
        });
        Ok(sender)
    }

    /// Forgets a connection, unless a newer one has replaced it. The next request then opens one.
    fn remove(&self, address: &str, slot: &Slot) {
        let mut connections = self.connections.lock();
        if connections.get(address).is_some_and(|current| Arc::ptr_eq(current, slot)) {
            connections.remove(address);
        }
    }
}
