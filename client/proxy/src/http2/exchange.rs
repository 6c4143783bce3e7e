//! One request and its response, on a stream of HTTP/2.
//!
//! hyper's client cannot cancel a request whose upload waits for the instance to read, so this uses `h2` itself.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::TryFutureExt as _;
use h2::client::SendRequest;
use h2::{Reason, RecvStream, SendStream};
use http::header::CONTENT_LENGTH;
use http::{Method, Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::sync::oneshot;

use crate::body::{BodyError, RequestBody};
use crate::connect::SendError;

/// Headers that HTTP/2 forbids. A client of HTTP/1 or a middleware may have set them.
const FORBIDDEN: [&str; 5] = ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];

/// Sends a request on a connection that is ready, and returns the response when its head has arrived.
pub(super) async fn exchange(
    mut sender: SendRequest<Bytes>,
    request: Request<RequestBody>,
) -> Result<Response<InstanceBody>, SendError> {
    let broken = |error| SendError::Broken(io::Error::other(error));
    let (mut head, body) = request.into_parts();
    for name in FORBIDDEN {
        head.headers.remove(name);
    }
    let expects_body = [Method::POST, Method::PUT, Method::PATCH].contains(&head.method);
    if let Some(length) = body.size_hint().exact().filter(|length| *length > 0 || expects_body) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let is_empty = body.is_end_stream();
    let (response, stream) = sender.send_request(Request::from_parts(head, ()), is_empty).map_err(broken)?;
    let upload = (!is_empty).then(|| Upload::start(stream, body));
    let response = response.await.map_err(broken)?;
    let left = response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    Ok(response.map(|stream| InstanceBody { stream, left, upload }))
}

/// The task that sends the body of a request. Dropping it before the end of the response cancels the request.
#[derive(Debug)]
struct Upload(oneshot::Sender<()>);

impl Upload {
    fn start(mut stream: SendStream<Bytes>, body: RequestBody) -> Self {
        let (answer, answered) = oneshot::channel();
        tokio::spawn(async move {
            let sent = send_body(&mut stream, body).map_err(drop);
            if futures::future::try_join(sent, answered.map_err(drop)).await.is_err() {
                // Explicitly, because only that discards the data which the instance has not taken.
                stream.send_reset(Reason::CANCEL);
            }
        });
        Self(answer)
    }

    /// Lets the rest of the body through: an instance may read on after its response.
    fn detach(self) {
        // An error means that the upload has failed already.
        _ = self.0.send(());
    }
}

/// Fails only for the client's fault. If the instance takes no more, the response tells why.
async fn send_body(stream: &mut SendStream<Bytes>, mut body: RequestBody) -> Result<(), BodyError> {
    loop {
        let frame = tokio::select! {
            biased;
            _ = poll_fn(|context| stream.poll_reset(context)) => return Ok(()),
            frame = body.frame() => frame.transpose()?,
        };
        let is_last = frame.is_none() || body.is_end_stream();
        let data = match frame.map_or(Ok(Bytes::new()), Frame::into_data) {
            Ok(data) => data,
            Err(trailers) => {
                drop(stream.send_trailers(trailers.into_trailers().unwrap_or_default()));
                return Ok(());
            }
        };
        let is_open = data.is_empty() || wait_for_room(stream).await;
        if !is_open || stream.send_data(data, is_last).is_err() || is_last {
            return Ok(());
        }
    }
}

/// Returns whether the instance takes further data.
async fn wait_for_room(stream: &mut SendStream<Bytes>) -> bool {
    // `h2` asks for the rest of a larger piece by itself.
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        if !matches!(poll_fn(|context| stream.poll_capacity(context)).await, Some(Ok(_))) {
            return false;
        }
    }
    true
}

/// The body of an instance's response.
#[derive(Debug)]
pub struct InstanceBody {
    stream: RecvStream,
    /// Bytes that are announced, and have not come yet.
    left: Option<u64>,
    upload: Option<Upload>,
}

impl InstanceBody {
    fn poll_stream(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, h2::Error>> {
        let Some(data) = ready!(self.stream.poll_data(context)).transpose()? else {
            return self.stream.poll_trailers(context).map_ok(|trailers| trailers.map(Frame::trailers));
        };
        // An error means that the stream has ended, and needs no window.
        drop(self.stream.flow_control().release_capacity(data.len()));
        self.left = self.left.map(|left| left.saturating_sub(u64::try_from(data.len()).unwrap_or(u64::MAX)));
        Poll::Ready(Ok(Some(Frame::data(data))))
    }
}

impl Body for InstanceBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        // Any reset before the end is an error, also one with the code NO_ERROR.
        self.poll_stream(context).map(|frame| frame.map_err(io::Error::other).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.left.or(self.is_end_stream().then_some(0)).map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for InstanceBody {
    fn drop(&mut self) {
        if let Some(upload) = self.upload.take().filter(|_| self.stream.is_end_stream()) {
            upload.detach();
        }
    }
}
