//! Responses: the proxy's own, and the bodies that it streams from instances.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use ::http::{HeaderMap, Response, StatusCode};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use orch_proxy::http1::InstanceBody;
use orch_proxy::meter::BodyKind;

use crate::traffic::Exchange;

/// The body of a response, with the record of its request, which is complete after the last byte.
pub(crate) struct ResponseBody {
    pub(crate) content: Content,
    pub(crate) exchange: Option<Exchange>,
}

pub(crate) enum Content {
    /// Written by the proxy.
    Own(Bytes),
    /// From an instance that speaks HTTP/1.
    Http1(InstanceBody),
    /// From an instance that speaks HTTP/2, or from the server of a `forwardauth`.
    Passed(Incoming),
}

/// A response before its request is recorded.
pub(crate) type Reply = Response<Content>;

/// A response of the proxy itself, with the standard text of its status.
pub(crate) fn refusal(status: StatusCode) -> Box<Reply> {
    let body = match status {
        StatusCode::NOT_FOUND => "no service is served at this address\n",
        StatusCode::SERVICE_UNAVAILABLE => "the service has no instance that can answer\n",
        StatusCode::NOT_IMPLEMENTED => "the tags of the service ask for something that this proxy does not support\n",
        StatusCode::BAD_GATEWAY => "the service did not answer\n",
        StatusCode::TOO_MANY_REQUESTS => "too many requests\n",
        StatusCode::PAYLOAD_TOO_LARGE => "the request is too large\n",
        StatusCode::URI_TOO_LONG => "the request is too long for a pattern of its route\n",
        StatusCode::FORBIDDEN => "not allowed from this address\n",
        _ => "",
    };
    let mut reply = Response::new(Content::Own(Bytes::from_static(body.as_bytes())));
    *reply.status_mut() = status;
    Box::new(reply)
}

/// The response to a request that is too long for the pattern of a middleware.
pub(crate) fn too_long(_: orch_ingress_tags::TooLong) -> Box<Reply> {
    refusal(StatusCode::URI_TOO_LONG)
}

/// Whether the head of a response says that the instance has failed.
pub(crate) fn is_server_error(reply: &Reply) -> bool {
    // gRPC needs HTTP/2, and has its status in the head if there is no message.
    reply.status().is_server_error() || matches!(reply.body(), Content::Passed(_)) && has_grpc_error(reply.headers())
}

pub(crate) fn body_kind(reply: &Reply) -> BodyKind {
    let headers = reply.headers();
    if headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream")) {
        BodyKind::Stream
    } else if headers.contains_key(CONTENT_LENGTH) {
        BodyKind::Sized
    } else {
        BodyKind::Unsized
    }
}

/// Whether `grpc-status` corresponds to an HTTP status from 500: `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`,
/// `UNAVAILABLE` or `DATA_LOSS`.
fn has_grpc_error(fields: &HeaderMap) -> bool {
    fields
        .get("grpc-status")
        .is_some_and(|status| matches!(status.as_bytes(), b"2" | b"4" | b"12" | b"13" | b"14" | b"15"))
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let polled = match &mut self.content {
            Content::Own(bytes) if bytes.is_empty() => Poll::Ready(None),
            Content::Own(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Content::Http1(body) => Pin::new(body).poll_frame(context),
            Content::Passed(incoming) => Pin::new(incoming).poll_frame(context).map_err(io::Error::other),
        };
        match &mut self.exchange {
            Some(exchange) if polled.is_pending() => exchange.in_flight.metered.body_pending(context),
            Some(exchange) => exchange.in_flight.metered.body_advanced(),
            None => {}
        }
        let frame = ready!(polled);
        if let (Some(exchange), Some(frame)) = (&mut self.exchange, &frame) {
            match frame {
                Ok(frame) if frame.trailers_ref().is_some_and(has_grpc_error) => exchange.in_flight.metered.failed(),
                Ok(frame) => {
                    exchange.bytes += frame.data_ref().map_or(0, |data| u64::try_from(data.len()).unwrap_or(0))
                }
                Err(_) => exchange.in_flight.metered.failed(),
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Own(bytes) => bytes.is_empty(),
            Content::Http1(body) => body.is_end_stream(),
            Content::Passed(incoming) => incoming.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Own(bytes) => SizeHint::with_exact(u64::try_from(bytes.len()).unwrap_or(u64::MAX)),
            Content::Http1(body) => body.size_hint(),
            Content::Passed(incoming) => incoming.size_hint(),
        }
    }
}
