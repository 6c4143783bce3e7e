//! The HTTP/2 client for instances: one connection to each, which all requests of a pool share.
//!
//! hyper's pooling client connects to the authority of a request. Here the authority is the host that the client has asked for, not
//! the address of the instance (RFC 9113, 8.3.1).

mod exchange;

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tokio_util::either::Either;

pub use self::exchange::InstanceBody;
use crate::FastMap;
use crate::body::RequestBody;
use crate::connect::{CONNECT_TIMEOUT, Encryption, LOST_AFTER, Remote, Retirement, STREAM_LOST_AFTER, SendError};

/// Unread bytes of one response, and of all. The second is so large that slow readers stall no other request.
const STREAM_WINDOW: u32 = 512 << 10;
const CONNECTION_WINDOW: u32 = 1 << 30;
/// gRPC sends the details of an error in a trailer.
const MAX_HEADER_BYTES: u32 = 64 << 10;
/// Streams that are opened before the instance has named its limit. It would refuse those beyond the limit.
const FIRST_STREAMS: usize = 1;

/// Empty while the connection is being opened.
type Slot = Arc<OnceCell<(SendRequest<Bytes>, Retirement)>>;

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
    ) -> Result<Response<InstanceBody>, SendError> {
        let ready = self.sender(remote).await?.ready().await;
        let sender = ready.map_err(|error| SendError::Refused(io::Error::other(error)))?;
        exchange::exchange(sender, request).await
    }

    async fn sender(self: &Arc<Self>, remote: Remote<'_>) -> Result<SendRequest<Bytes>, SendError> {
        let slot = self.slot(remote.address);
        // The timeout includes the wait for another request's attempt.
        let connected = timeout(2 * CONNECT_TIMEOUT, slot.get_or_try_init(|| self.connect(remote, &slot))).await;
        match connected.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok((sender, _)) => Ok(sender.clone()),
            Err(error) => {
                self.remove(remote.address, &slot);
                Err(SendError::Refused(error))
            }
        }
    }

    /// A connection that is retired, or that the instance recycles, ends with its last response.
    fn slot(&self, address: &str) -> Slot {
        let mut connections = self.connections.lock();
        let slot = connections.entry(address.to_owned()).or_default();
        if slot.get().is_some_and(|(sender, retirement)| retirement.is_due() || is_closing(sender)) {
            *slot = Slot::default();
        }
        Arc::clone(slot)
    }

    async fn connect(
        self: &Arc<Self>,
        remote: Remote<'_>,
        slot: &Slot,
    ) -> io::Result<(SendRequest<Bytes>, Retirement)> {
        // The kernel notices a lost machine. Pings would, too, but gRPC servers close the connection after a few.
        // A link of the mesh carries each caller's own connection, whose instance may be too busy to read for a while.
        let stream = remote.open(if remote.dialer.is_some() { STREAM_LOST_AFTER } else { LOST_AFTER }).await?;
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
    ) -> Result<SendRequest<Bytes>, h2::Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = Builder::new();
        builder.enable_push(false).initial_max_send_streams(FIRST_STREAMS);
        builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        builder.max_header_list_size(MAX_HEADER_BYTES);
        // Frames for requests that clients have cancelled count as errors, and would end the connection of all others.
        builder.max_local_error_reset_streams(None);
        let (sender, connection) = builder.handshake(stream).await?;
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

fn is_closing(sender: &SendRequest<Bytes>) -> bool {
    matches!(sender.clone().poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
}

/// Whether the instance has refused the stream, as it does while it recycles a connection (RFC 9113, 8.7).
pub fn is_unprocessed(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<h2::Error>()).filter(|cause| cause.is_remote());
    cause.is_some_and(|cause| {
        cause.reason() == Some(if cause.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
    })
}
