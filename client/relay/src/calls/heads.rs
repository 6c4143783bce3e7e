//! Bounds the memory of unfinished heads of requests. One can take some hundred KiB, and a task can open thousands.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

/// An unfinished head beyond this size needs a place in the quota of its namespace.
const USUAL_HEAD_BYTES: usize = 16 << 10;

/// What a connection has read while it had no open request.
#[derive(Debug, Default)]
pub(super) struct HeadProgress {
    unanswered: Mutex<(usize, Option<OwnedSemaphorePermit>)>,
    /// Each open request has a clone.
    open: Arc<()>,
}

impl HeadProgress {
    /// Notes that a head is complete. The request counts as open while the result lives.
    pub(super) fn begin_request(&self) -> Arc<()> {
        *self.unanswered.lock() = (0, None);
        Arc::clone(&self.open)
    }
}

/// A stream that fails when its head needs a place, and `take_place` has none.
pub(super) struct HeadLimit<S, F> {
    pub(super) stream: S,
    pub(super) progress: Arc<HeadProgress>,
    pub(super) take_place: F,
}

impl<S: AsyncRead + Unpin, F: Fn() -> Option<OwnedSemaphorePermit> + Unpin> AsyncRead for HeadLimit<S, F> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, progress, take_place } = self.get_mut();
        if Arc::strong_count(&progress.open) > 1 {
            return Pin::new(stream).poll_read(context, buffer);
        }
        let (bytes, place) = &mut *progress.unanswered.lock();
        // Before the read, because the last one may have brought a whole head with its body.
        if *bytes > USUAL_HEAD_BYTES && place.is_none() {
            *place = Some(take_place().ok_or_else(|| io::Error::other("too many large heads are unfinished"))?);
        }
        let before = buffer.filled().len();
        ready!(Pin::new(stream).poll_read(context, buffer))?;
        *bytes = bytes.saturating_add(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin, F: Unpin> AsyncWrite for HeadLimit<S, F> {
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
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use orch_dns::NamespaceQuota;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn a_large_head_needs_a_place_until_it_is_complete_and_a_body_needs_none() {
        let quota = NamespaceQuota::new(1);
        let endless = || HeadLimit {
            stream: tokio::io::repeat(b'a'),
            progress: Arc::default(),
            take_place: || quota.try_take("a"),
        };
        let mut part = vec![0; USUAL_HEAD_BYTES + 1];
        let [mut first, mut second] = [endless(), endless()];
        first.read_exact(&mut part).await.unwrap();
        first.read_u8().await.unwrap();
        second.read_exact(&mut part).await.unwrap();
        assert!(second.read_u8().await.is_err());

        let _request = first.progress.begin_request();
        second.read_u8().await.unwrap();
        first.read_exact(&mut part).await.unwrap();
        first.read_u8().await.unwrap();
    }
}
