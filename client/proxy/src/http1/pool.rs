//! Connections to instances, kept between requests. Each thread of the proxy has its own.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tokio_util::either::Either;
use tokio_util::io::poll_read_buf;

use crate::FastMap;
use crate::connect::{CONNECT_TIMEOUT, Encryption, Remote, Retirement};

/// How often idle connections are checked for having been closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Sweeps for which a connection is kept without a request.
const IDLE_SWEEPS: u8 = 30;
/// Bounds of the bytes that one read asks for.
const MIN_READ: usize = 8 << 10;
const MAX_READ: usize = 128 << 10;

/// The sending half of a connection.
pub(super) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// The receiving half of a connection. It has no buffer while it waits.
pub(super) struct Reader {
    pub(super) stream: Box<dyn AsyncRead + Send + Unpin>,
    /// Received, and not decoded yet.
    pub(super) unread: Bytes,
    last_read: usize,
    address: String,
    retirement: Retirement,
}

impl Reader {
    /// Appends to `unread`, with room for the `expected` bytes. Returns `false` at the end of the stream.
    pub(super) fn poll_fill(&mut self, context: &mut Context<'_>, expected: u64) -> Poll<io::Result<bool>> {
        let room = usize::try_from(expected).unwrap_or(MAX_READ).max(self.last_read * 2).clamp(MIN_READ, MAX_READ);
        let mut buffer = Vec::with_capacity(self.unread.len() + room);
        buffer.extend_from_slice(&self.unread);
        self.last_read = ready!(poll_read_buf(Pin::new(&mut self.stream), context, &mut buffer))?;
        // Shrunk, or each small event that waits for a slow client would hold a whole buffer.
        self.unread = buffer.into_boxed_slice().into();
        Poll::Ready(Ok(self.last_read > 0))
    }

    /// Whether the instance has neither closed the connection nor sent anything. Needs no system call if so.
    fn is_quiet(&mut self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        Pin::new(&mut self.stream).poll_read(&mut context, &mut ReadBuf::new(&mut [0])).is_pending()
    }
}

pub(super) struct Pool {
    connections: Mutex<Connections>,
    tls: Option<Encryption>,
    lost_after: Duration,
}

#[derive(Default)]
struct Connections {
    /// By address of the instance; the one that was used last is at the end.
    idle: FastMap<String, Vec<IdleConnection>>,
    is_swept: bool,
}

struct IdleConnection {
    reader: Box<Reader>,
    writer: Writer,
    sweeps: u8,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl Pool {
    /// Its connections end when an instance takes no data for `lost_after`.
    pub(super) fn new(tls: Option<Encryption>, lost_after: Duration) -> Arc<Self> {
        Arc::new(Self { connections: Mutex::default(), tls, lost_after })
    }

    pub(super) async fn connect(&self, remote: Remote<'_>) -> io::Result<(Box<Reader>, Writer)> {
        let (stream, writer) = match (remote.open(self.lost_after).await?, &self.tls) {
            (stream, Some(tls)) => boxed(tokio::io::split(timeout(CONNECT_TIMEOUT, tls.connect(stream)).await??)),
            (Either::Left(stream), None) => boxed(stream.into_split()),
            (Either::Right(stream), None) => boxed(tokio::io::split(stream)),
        };
        Ok((
            Box::new(Reader {
                stream,
                unread: Bytes::new(),
                last_read: 0,
                address: remote.address.to_owned(),
                retirement: remote.retirement(),
            }),
            writer,
        ))
    }

    /// Takes the most recently used idle connection, and discards closed ones. A fresh one was used within the last
    /// second, before which no server closes it.
    pub(super) fn take(&self, address: &str, must_be_fresh: bool) -> Option<(Box<Reader>, Writer)> {
        let mut connections = self.connections.lock();
        let idle = connections.idle.get_mut(address)?;
        std::iter::from_fn(|| idle.pop())
            .filter(|idle| !idle.reader.retirement.is_due() && (idle.sweeps == 0 || !must_be_fresh))
            .find_map(|mut idle| idle.reader.is_quiet().then_some((idle.reader, idle.writer)))
    }

    pub(super) fn put(self: Arc<Self>, mut reader: Box<Reader>, writer: Writer) {
        // Even an empty `Bytes` can keep its buffer.
        (reader.unread, reader.last_read) = (Bytes::new(), 0);
        let mut connections = self.connections.lock();
        let idle = IdleConnection { reader, writer, sweeps: 0 };
        match connections.idle.get_mut(&idle.reader.address) {
            Some(others) => others.push(idle),
            None => drop(connections.idle.insert(idle.reader.address.clone(), vec![idle])),
        }
        if !std::mem::replace(&mut connections.is_swept, true) {
            tokio::spawn(Arc::clone(&self).sweep());
        }
    }

    /// Closes connections that are old or that their instance has closed, until there are none.
    async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let mut connections = self.connections.lock();
            connections.idle.retain(|_, idle| {
                idle.retain_mut(|idle| {
                    idle.sweeps += 1;
                    idle.sweeps < IDLE_SWEEPS && idle.reader.is_quiet()
                });
                !idle.is_empty()
            });
            if connections.idle.is_empty() {
                connections.is_swept = false;
                return;
            }
        }
    }
}

fn boxed(
    (reader, writer): (impl AsyncRead + Send + Unpin + 'static, impl AsyncWrite + Send + Unpin + 'static),
) -> (Box<dyn AsyncRead + Send + Unpin>, Writer) {
    (Box::new(reader), Box::new(writer))
}
