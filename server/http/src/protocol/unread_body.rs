//! Keeps a connection usable after a request was refused before its body was read.
//!
//! hyper closes such a connection without saying so in the response. A client that has put it back into its pool then
//! loses its next request, and one that is still sending may not even get the response.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Version};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::oneshot;

use crate::{Body, Request, Response};

/// The most of a body that is read only to keep the connection, and the time that this may take.
const MAX_BYTES: usize = 8 << 20;
const TIMEOUT: Duration = Duration::from_millis(500);

/// What a handler leaves of the body of a request.
#[derive(Debug)]
pub(crate) struct UnreadBody {
    rest: oneshot::Receiver<Body>,
    /// The client sends the body only when asked to.
    is_held_back: bool,
}

impl UnreadBody {
    /// `None` if the request has no body, or its connection does not depend on it.
    pub(crate) fn watch(request: &mut Request) -> Option<Self> {
        if request.version() != Version::HTTP_11 || request.body().is_end_stream() {
            return None;
        }
        let (owner, rest) = oneshot::channel();
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = Body::new(ReturningBody { body, owner: Some(owner) });
        Some(Self { rest, is_held_back: request.headers().contains_key(EXPECT) })
    }

    /// Discards the rest if it is short. Otherwise, `response` announces that the connection closes.
    pub(crate) async fn discard(mut self, response: &mut Response) {
        let Ok(rest) = self.rest.try_recv() else { return };
        let read = Limited::new(rest, MAX_BYTES).into_data_stream().try_for_each(|_| std::future::ready(Ok(())));
        if self.is_held_back || !matches!(tokio::time::timeout(TIMEOUT, read).await, Ok(Ok(()))) {
            response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        }
    }
}

/// A body that returns to its owner if it is dropped before its end.
struct ReturningBody {
    body: Body,
    owner: Option<oneshot::Sender<Body>>,
}

impl HttpBody for ReturningBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.is_none() {
            self.owner = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ReturningBody {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take().filter(|_| !self.body.is_end_stream()) {
            // Fails if the response was sent already.
            drop(owner.send(std::mem::take(&mut self.body)));
        }
    }
}
