//! The listener of the RPC port, with a connection limit per client address and a handshake timeout.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt};
use nix::sys::socket::{setsockopt, sockopt};
use orch_tls::{AgentStream, Peer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;
use tracing::{debug, warn};

use super::connection_limit::{ConnectionLimiter, ConnectionPermit};
use super::open_connections::OpenConnection;
use crate::config::RpcLimits;
use crate::metrics;

/// Length of the HTTP/2 preface, with which every gRPC connection begins.
const PREFACE_BYTES: usize = 24;

/// Backlog of the listening socket. All clients of a failed server connect to the others at once. The kernel has a
/// limit, too.
const BACKLOG: u32 = 16_384;

/// The connection of a client closes when data stays unacknowledged for this long.
const CLIENT_ACK_TIMEOUT_MS: u32 = 60_000;

pub fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// Accepts connections within `limits`.
pub fn accept(listener: TcpListener, limits: RpcLimits) -> impl Stream<Item = io::Result<AcceptedSocket>> {
    let limiter = ConnectionLimiter::new(limits.conns_per_client, limits.for_loopback);
    TcpListenerStream::new(listener).filter_map(move |accepted| {
        let admitted = accepted.map(|stream| admit(stream, &limiter, &limits)).transpose();
        futures::future::ready(admitted)
    })
}

/// Prepares a connection; `None`, which closes it, if its address has too many.
fn admit(stream: TcpStream, limiter: &Arc<ConnectionLimiter>, limits: &RpcLimits) -> Option<AcceptedSocket> {
    // A connection that is already closed has no peer address.
    let address = stream.peer_addr().ok()?;
    let Some(permit) = limiter.acquire(address.ip()) else {
        metrics::rpc_refused();
        warn!(peer = %address, limit = limits.conns_per_client, "connection refused: too many from this address");
        return None;
    };
    // tonic does not set TCP_NODELAY on accepted sockets. Without it, small frames wait for acknowledgements.
    if let Err(error) = stream.set_nodelay(true) {
        debug!(%error, "cannot set TCP_NODELAY");
    }
    let deadline = (!limits.handshake_timeout.is_zero()).then(|| Instant::now() + limits.handshake_timeout);
    Some(AcceptedSocket { stream, address, deadline, permit })
}

/// An accepted connection that has sent nothing yet.
#[derive(Debug)]
pub struct AcceptedSocket {
    pub stream: TcpStream,
    pub address: SocketAddr,
    /// The time at which the other side must have begun to speak, and completed its TLS handshake.
    pub deadline: Option<Instant>,
    pub permit: ConnectionPermit,
}

impl AcceptedSocket {
    /// The first byte, which tells the protocol. It stays unread. Fails if none arrives before the deadline.
    pub async fn first_byte(&self) -> io::Result<u8> {
        let mut first = [0; 1];
        match self.within(self.stream.peek(&mut first)).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(first[0]),
        }
    }

    /// Fails if `step` takes longer than the deadline allows.
    pub async fn within<T>(&self, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        within(self.deadline, step).await
    }

    /// Detaches the connection from this tokio runtime, so that the heartbeat thread can read it.
    pub fn into_heartbeat(self) -> io::Result<HeartbeatConnection> {
        Ok(HeartbeatConnection { stream: self.stream.into_std()?, deadline: self.deadline, permit: self.permit })
    }
}

/// Fails if `step` takes longer than until `deadline`.
pub async fn within<T>(deadline: Option<Instant>, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, step).await?,
        None => step.await,
    }
}

/// A heartbeat connection on its way to the heartbeat thread.
#[derive(Debug)]
pub struct HeartbeatConnection {
    pub stream: std::net::TcpStream,
    /// By when the client must have said which session it belongs to; `None` for no limit.
    pub deadline: Option<Instant>,
    pub permit: ConnectionPermit,
}

/// Deadline for the HTTP/2 preface.
#[derive(Debug)]
struct Handshake {
    missing_bytes: usize,
    deadline: Pin<Box<Sleep>>,
}

/// A connection that carries gRPC.
#[derive(Debug)]
pub struct RpcConnection {
    stream: AgentStream,
    peer: Peer,
    handshake: Option<Handshake>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    _entry: OpenConnection,
    _permit: ConnectionPermit,
}

impl RpcConnection {
    pub fn new(
        stream: AgentStream,
        peer: Peer,
        deadline: Option<Instant>,
        entry: OpenConnection,
        permit: ConnectionPermit,
    ) -> Self {
        let handshake =
            deadline.map(|at| Handshake { missing_bytes: PREFACE_BYTES, deadline: Box::pin(sleep_until(at)) });
        let connection =
            Self { stream, peer, handshake, closing: Box::pin(entry.closing()), _entry: entry, _permit: permit };
        if connection.is_of_client()
            && let Err(error) =
                setsockopt(connection.stream.get_ref().0, sockopt::TcpUserTimeout, &CLIENT_ACK_TIMEOUT_MS)
        {
            debug!(%error, "cannot set TCP_USER_TIMEOUT");
        }
        connection
    }

    /// Whether the other side has the certificate of a client.
    pub fn is_of_client(&self) -> bool {
        matches!(&self.peer, Peer::Member(member) if member.name.role == orch_tls::Role::Client)
    }
}

impl Connected for RpcConnection {
    /// Services read it from the extensions of their requests.
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for RpcConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.closing.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let Some(handshake) = &mut self.handshake else { return read };
        handshake.missing_bytes = handshake.missing_bytes.saturating_sub(buffer.filled().len() - before);
        if handshake.missing_bytes == 0 {
            self.handshake = None;
        } else if read.is_pending() && handshake.deadline.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for RpcConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use orch_tls::{Accepted, AgentTls, Role};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::transport::OpenConnections;

    /// Both ends of a connection to the listener at `addr`.
    async fn connect(
        addr: SocketAddr,
        sockets: &mut (impl Stream<Item = io::Result<AcceptedSocket>> + Unpin),
    ) -> (AgentStream, RpcConnection) {
        let tls = AgentTls::open(None, Role::Server, "global", None).unwrap();
        let accept = async {
            let AcceptedSocket { stream, deadline, permit, .. } = sockets.next().await.unwrap().unwrap();
            let Accepted::Agent { stream, peer } = tls.accept(stream).await.unwrap() else { panic!("an enrolment") };
            let entry = Arc::new(OpenConnections::default()).register(peer.clone());
            RpcConnection::new(stream, peer, deadline, entry, permit)
        };
        tokio::join!(async { tls.connect(&addr.to_string(), b"").await.unwrap() }, accept)
    }

    fn limits(conns_per_client: usize, for_loopback: bool) -> RpcLimits {
        RpcLimits { conns_per_client, for_loopback, handshake_timeout: Duration::from_secs(5) }
    }

    #[tokio::test]
    async fn connections_beyond_the_limit_are_closed_until_another_one_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let mut connections = Box::pin(accept(listener, limits(1, true)));
        let _first = TcpStream::connect(addr).await.unwrap();
        let accepted = connections.next().await.unwrap().unwrap();
        let mut second = TcpStream::connect(addr).await.unwrap();
        let closed = async { second.read(&mut [0; 1]).await };
        tokio::select! {
            _ = connections.next() => panic!("a second connection was accepted"),
            read = closed => assert!(matches!(read, Ok(0) | Err(_)), "{read:?}"),
        }
        drop(accepted);
        let _third = TcpStream::connect(addr).await.unwrap();
        connections.next().await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_a_preface_times_out_and_one_with_it_may_be_idle() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let mut connections = Box::pin(accept(listener, limits(0, true)));
        let (mut speaks, mut accepted) = connect(addr, &mut connections).await;
        speaks.write_all(&[1; PREFACE_BYTES]).await.unwrap();
        accepted.read_exact(&mut [0; PREFACE_BYTES]).await.unwrap();
        let waiting = tokio::time::timeout(Duration::from_secs(60), accepted.read(&mut [0; 1])).await;
        assert!(waiting.is_err(), "{waiting:?}");

        let (mut silent, mut accepted) = connect(addr, &mut connections).await;
        silent.write_all(&[1; PREFACE_BYTES - 1]).await.unwrap();
        let read = accepted.read_exact(&mut [0; PREFACE_BYTES]).await;
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_has_the_configured_time_and_zero_is_no_limit() {
        for (secs, is_closed) in [(59, true), (61, false), (0, false)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let _silent = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let limits = RpcLimits { handshake_timeout: Duration::from_secs(secs), ..RpcLimits::default() };
            let socket = Box::pin(accept(listener, limits)).next().await.unwrap().unwrap();
            let first = tokio::time::timeout(Duration::from_secs(60), socket.first_byte()).await;
            assert_eq!(matches!(first, Ok(Err(_))), is_closed, "{secs}");
        }
    }
}
