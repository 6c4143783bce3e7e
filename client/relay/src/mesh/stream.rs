//! The two ends of a connection in the mesh.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::{TcpStream, UnixStream};
use tokio_util::io::{InspectReader, InspectWriter};

/// Bytes that a pipe within the relay holds in each direction.
const PIPE_BYTES: usize = 64 << 10;

/// The connection to a task, to the ingress, or to another part of the relay.
pub(crate) trait TaskStream: AsyncRead + AsyncWrite + std::fmt::Debug + Send + Unpin {
    /// Makes its close a reset, so that a cut stream does not pass for a complete one.
    fn reset(&self) {}
}

impl TaskStream for TcpStream {
    fn reset(&self) {
        drop(SockRef::from(self).set_linger(Some(Duration::ZERO)));
    }
}

impl TaskStream for UnixStream {}
impl TaskStream for DuplexStream {}

pub(crate) fn pipe() -> (DuplexStream, DuplexStream) {
    tokio::io::duplex(PIPE_BYTES)
}

/// The step at which a call has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Link(#[from] io::Error),
    /// A phrase that begins with `denied`.
    #[error("{0}")]
    Denied(String),
    /// The callee's node could not connect to the task.
    #[error("{0}")]
    Refused(String),
}

impl From<CallError> for io::Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Link(error) => Self::other(error),
            CallError::Denied(rule) => Self::new(io::ErrorKind::PermissionDenied, rule),
            CallError::Refused(reason) => Self::new(io::ErrorKind::ConnectionRefused, reason),
        }
    }
}

pub(super) fn count(bytes: &AtomicU64, data: &[u8]) {
    bytes.fetch_add(u64::try_from(data.len()).unwrap_or(0), Ordering::Relaxed);
}

/// Copies both directions until they have ended, or until `cut`.
pub(super) async fn join(
    caller: &mut dyn TaskStream,
    callee: &mut dyn TaskStream,
    bytes: &AtomicU64,
    cut: impl Future<Output = ()>,
) {
    let add = |data: &[u8]| count(bytes, data);
    let mut counted = InspectWriter::new(InspectReader::new(&mut *caller, add), add);
    let is_complete = tokio::select! {
        biased;
        copied = tokio::io::copy_bidirectional(&mut counted, callee) => copied.is_ok(),
        () = cut => false,
    };
    if !is_complete {
        caller.reset();
        callee.reset();
    }
}
