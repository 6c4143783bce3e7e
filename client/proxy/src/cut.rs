//! Tells a stream that was cut from one that has ended. Otherwise half of an answer could pass for all of it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

enum Role<S> {
    Noticing(Box<dyn Fn(&S) -> bool + Send>),
    Signalling(Box<dyn Fn(&S) + Send>),
    ShutDown,
}

/// A stream that notices or signals a cut, until it is shut down.
pub struct CutAware<S> {
    stream: S,
    role: Role<S>,
}

impl<S> CutAware<S> {
    /// For a stream without resets: its end reads as one if `was_cut` says so.
    pub fn noticing(stream: S, was_cut: impl Fn(&S) -> bool + Send + 'static) -> Self {
        Self { stream, role: Role::Noticing(Box::new(was_cut)) }
    }

    /// Calls `signal` if the stream is dropped without a shutdown.
    pub fn signalling(stream: S, signal: impl Fn(&S) + Send + 'static) -> Self {
        Self { stream, role: Role::Signalling(Box::new(signal)) }
    }
}

impl<S: std::fmt::Debug> std::fmt::Debug for CutAware<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.stream.fmt(f)
    }
}

impl<S> Drop for CutAware<S> {
    fn drop(&mut self) {
        if let Role::Signalling(signal) = &self.role {
            signal(&self.stream);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CutAware<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let is_end = room > 0 && buffer.remaining() == room;
        let is_cut = is_end && matches!(&self.role, Role::Noticing(was_cut) if was_cut(&self.stream));
        Poll::Ready(if is_cut { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) })
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CutAware<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.role = Role::ShutDown;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
