//! Counts the bytes of the connections to servers, as the kernel has sent and received them.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use orch_tls::AgentStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Shortest time between two readings of a busy connection.
const READING_INTERVAL: Duration = Duration::from_secs(1);

/// The traffic of all connections since the agent's start.
#[derive(Debug)]
pub(crate) struct Traffic {
    bytes: AtomicU64,
    since: Instant,
}

impl Default for Traffic {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(0), since: Instant::now() }
    }
}

impl Traffic {
    /// The bytes, and the time in which they were counted.
    pub(super) fn total(&self) -> (u64, Duration) {
        (self.bytes.load(Ordering::Relaxed), self.since.elapsed())
    }
}

/// Adds one connection to the [`Traffic`].
#[derive(Debug)]
pub(super) struct SocketMeter {
    traffic: Arc<Traffic>,
    is_ipv6: bool,
    counted: u64,
}

impl SocketMeter {
    pub(super) fn new(traffic: &Arc<Traffic>, peer: io::Result<std::net::SocketAddr>) -> Self {
        Self { traffic: Arc::clone(traffic), is_ipv6: peer.is_ok_and(|peer| peer.is_ipv6()), counted: 0 }
    }

    pub(super) fn read(&mut self, socket: BorrowedFd<'_>) {
        let bytes = orch_host::sockets::wire_bytes(socket, self.is_ipv6).unwrap_or(0).max(self.counted);
        self.traffic.bytes.fetch_add(bytes - self.counted, Ordering::Relaxed);
        self.counted = bytes;
    }
}

/// A connection that reads its meter when data arrives, and when it closes.
#[derive(Debug)]
pub(super) struct MeteredStream {
    stream: AgentStream,
    meter: SocketMeter,
    read_at: Instant,
}

impl MeteredStream {
    pub(super) fn new(stream: AgentStream, traffic: &Arc<Traffic>) -> Self {
        let mut meter = SocketMeter::new(traffic, stream.get_ref().0.peer_addr());
        meter.read(stream.get_ref().0.as_fd());
        Self { stream, meter, read_at: Instant::now() }
    }
}

impl Drop for MeteredStream {
    fn drop(&mut self) {
        self.meter.read(self.stream.get_ref().0.as_fd());
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, meter, read_at } = &mut *self;
        let read = Pin::new(&mut *stream).poll_read(context, buffer);
        if read.is_ready() && read_at.elapsed() >= READING_INTERVAL {
            meter.read(stream.get_ref().0.as_fd());
            *read_at = Instant::now();
        }
        read
    }
}

impl AsyncWrite for MeteredStream {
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
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn both_directions_are_counted_once_with_their_headers() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        client.write_all(&[0; 1000]).unwrap();
        server.read_exact(&mut [0; 1000]).unwrap();
        server.write_all(&[0; 3000]).unwrap();
        client.read_exact(&mut [0; 3000]).unwrap();
        let traffic = Arc::default();
        let mut meter = SocketMeter::new(&traffic, client.peer_addr());
        meter.read(client.as_fd());
        meter.read(client.as_fd());
        // Three segments open the connection, two carry data, and each of those may have its own acknowledgement.
        assert!((4000 + 5 * 52..=4000 + 7 * 52).contains(&traffic.total().0), "{traffic:?}");
    }
}
