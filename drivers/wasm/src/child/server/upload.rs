//! The body of a request, on its way to the guest.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::child::clock::{Awaited, Deadline};

pub(super) struct Upload {
    body: Incoming,
    deadline: Arc<Deadline>,
    has_sent_trailers: bool,
}

impl Upload {
    pub(super) const fn new(body: Incoming, deadline: Arc<Deadline>) -> Self {
        Self { body, deadline, has_sent_trailers: false }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        // If the response is complete already, hyper reports the end of the body only when the connection closes.
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            self.has_sent_trailers = frame.is_trailers();
            self.deadline.note_progress(Awaited::Guest);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.has_sent_trailers || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use http::{Request, Response};
    use http_body_util::BodyExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::config::Timeout;

    const PATIENCE: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn a_body_ends_although_its_response_was_complete_before_it() {
        let (mut caller, accepted) = tokio::io::duplex(4096);
        let (sender, mut bodies) = mpsc::channel(1);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            sender.try_send(request.into_body()).unwrap();
            async { Ok::<_, Infallible>(Response::new(String::new())) }
        });
        tokio::spawn(async move { orch_http_server::serve(accepted, service, &CancellationToken::new()).await });
        caller.write_all(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\n").await.unwrap();
        caller.read_u8().await.unwrap();
        caller.write_all(b"late").await.unwrap();

        let deadline = Arc::new(Deadline::new(Timeout::Whole(PATIENCE)));
        let upload = Upload::new(bodies.recv().await.unwrap(), deadline);
        let read = tokio::time::timeout(PATIENCE, upload.collect()).await.unwrap();
        assert_eq!(read.unwrap().to_bytes(), "late");
    }
}
