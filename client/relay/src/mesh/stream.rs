//! The two ends of a connection in the mesh.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use orch_proxy::cut::CutAware;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::{TcpStream, UnixStream};

use super::direction::Direction;
use super::liveness::LOOK_INTERVAL;
use super::member::LocalMember;

/// Bytes that a pipe within the relay holds in each direction.
const PIPE_BYTES: usize = 64 << 10;

/// The connection to a task, to the ingress, or to another part of the relay.
pub(crate) trait TaskStream: AsyncRead + AsyncWrite + std::fmt::Debug + Send + Unpin {
    /// Makes its close a reset, so that a cut stream does not pass for a complete one.
    fn reset(&self) {}

    /// While it is muted, the task gets no acknowledgements, as from a machine that is cut off.
    fn set_muted(&self, _is_muted: bool) {}
}

impl TaskStream for TcpStream {
    fn reset(&self) {
        drop(SockRef::from(self).set_linger(Some(Duration::ZERO)));
    }

    fn set_muted(&self, is_muted: bool) {
        // A task's packets have a TTL of 64. After a failure, the connection still ends with its link.
        drop(orch_host::sockets::set_least_ttl(self.as_fd(), if is_muted { u8::MAX } else { 0 }));
        if !is_muted {
            // The task may have given up meanwhile, and its reset was ignored.
            drop(SockRef::from(self).set_tcp_keepalive(&TcpKeepalive::new().with_time(LOOK_INTERVAL)));
        }
    }
}

impl TaskStream for UnixStream {
    fn reset(&self) {
        drop(SockRef::from(self).shutdown(Shutdown::Both));
    }
}

impl TaskStream for CutAware<DuplexStream> {}

/// The first end reads a reset if the second is dropped without a shutdown.
pub(crate) fn pipe() -> (CutAware<DuplexStream>, CutAware<DuplexStream>) {
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    let was_cut = Arc::new(AtomicBool::new(false));
    let mark = Arc::clone(&was_cut);
    let near = CutAware::noticing(near, move |_| was_cut.load(Ordering::Acquire));
    let far = CutAware::signalling(far, move |_| mark.store(true, Ordering::Release));
    (near, far)
}

/// The step at which a call has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Link(#[from] io::Error),
    /// A phrase that begins with `denied`.
    #[error("{0}")]
    Denied(String),
    /// Nothing listens at the port.
    #[error("{0}")]
    Refused(String),
    /// The callee's node could not connect to the task for now.
    #[error("{0}")]
    Busy(String),
}

impl From<CallError> for io::Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Link(error) => Self::other(error),
            CallError::Denied(rule) => Self::new(io::ErrorKind::PermissionDenied, rule),
            CallError::Refused(reason) => Self::new(io::ErrorKind::ConnectionRefused, reason),
            CallError::Busy(reason) => Self::other(reason),
        }
    }
}

pub(super) fn count(bytes: &AtomicU64, data: &[u8]) {
    bytes.fetch_add(u64::try_from(data.len()).unwrap_or(0), Ordering::Relaxed);
}

/// One of two streams that are joined, with its allocation if that is on this node.
pub(super) type Side<'a> = (&'a mut dyn TaskStream, Option<&'a LocalMember>);

/// Copies both directions until they or an allocation have ended, or until `cut`.
pub(super) async fn join(
    (caller, calling_member): Side<'_>,
    (callee, called_member): Side<'_>,
    bytes: &AtomicU64,
    cut: impl Future<Output = ()>,
) {
    let (from_caller, to_caller) = tokio::io::split(&mut *caller);
    let (from_callee, to_callee) = tokio::io::split(&mut *callee);
    let forth = Direction::default();
    let back = Direction::default();
    tokio::select! {
        biased;
        _ = copy(from_caller, to_callee, [&forth, &back], bytes) => {}
        _ = copy(from_callee, to_caller, [&back, &forth], bytes) => {}
        () = forth.wait_until_drained(calling_member) => {}
        () = back.wait_until_drained(called_member) => {}
        () = cut => {}
    }
    close(callee, &forth);
    close(caller, &back);
}

async fn copy(
    mut sender: impl AsyncRead + Unpin,
    mut receiver: impl AsyncWrite + Unpin,
    [own, opposite]: [&Direction; 2],
    bytes: &AtomicU64,
) -> io::Result<()> {
    let mut data = Vec::new();
    while opposite.read_back(&mut sender, &mut data).await? {
        count(bytes, &data);
        own.write(receiver.write_all(&data)).await?;
    }
    own.end(receiver.shutdown()).await?;
    if opposite.is_complete() { Ok(()) } else { std::future::pending().await }
}

/// An orderly close would pass a cut stream off as a complete one. But a reset would discard the rest of a complete one,
/// which a slow task has yet to read.
pub(super) fn close(task: &dyn TaskStream, to_task: &Direction) {
    if !to_task.is_complete() {
        task.reset();
    }
}
