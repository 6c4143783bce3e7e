//! Responses on their way from an instance to the client.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use crate::connect::CONNECT_TIMEOUT;
use crate::dispatch::InFlight;
use crate::meter::{BodyKind, MeteredRequest};
use crate::{http1, http2};

/// The record of a request. It is dropped after the last byte of the response.
pub trait RequestRecord: Send + Unpin + 'static {
    fn metered(&mut self) -> &mut MeteredRequest;

    /// Counts bytes of the response's body.
    fn add_bytes(&mut self, _count: u64) {}

    /// If so, a response that breaks off ends with the status `UNAVAILABLE`, after which clients connect again.
    fn is_grpc(&self) -> bool {
        false
    }
}

impl RequestRecord for InFlight {
    fn metered(&mut self) -> &mut MeteredRequest {
        &mut self.metered
    }
}

/// The body of a response, with the record of its request, which is complete after the last byte.
#[derive(Debug)]
pub struct ResponseBody<R> {
    pub content: Content,
    pub exchange: Option<R>,
}

#[derive(Debug)]
pub enum Content {
    /// Written by the proxy.
    Own(Bytes),
    /// From an instance that speaks HTTP/1.
    Http1(http1::InstanceBody),
    /// From an instance that speaks HTTP/2.
    Http2(http2::InstanceBody),
    /// From the server of a `forwardauth`.
    Passed(Incoming),
}

/// A response before its request is recorded.
pub type Reply = Response<Content>;

/// Whether the head of a response says that the instance has failed.
pub fn is_server_error(reply: &Reply) -> bool {
    // gRPC needs HTTP/2, and has its status in the head if there is no message.
    reply.status().is_server_error() || matches!(reply.body(), Content::Http2(_)) && has_grpc_error(reply.headers())
}

pub fn body_kind(reply: &Reply) -> BodyKind {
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

impl<R: RequestRecord> Body for ResponseBody<R> {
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
            Content::Http2(body) => Pin::new(body).poll_frame(context),
            Content::Passed(incoming) => Pin::new(incoming).poll_frame(context).map_err(io::Error::other),
        };
        match &mut self.exchange {
            Some(exchange) if polled.is_pending() => exchange.metered().body_pending(context),
            Some(exchange) => exchange.metered().body_advanced(),
            None => {}
        }
        let frame = ready!(polled);
        if let (Some(exchange), Some(frame)) = (&mut self.exchange, &frame) {
            match frame {
                Ok(frame) if frame.trailers_ref().is_some_and(has_grpc_error) => exchange.metered().failed(),
                Ok(frame) => {
                    exchange.add_bytes(frame.data_ref().map_or(0, |data| u64::try_from(data.len()).unwrap_or(0)));
                }
                Err(_) if exchange.is_grpc() => {
                    exchange.metered().failed();
                    let status = (HeaderName::from_static("grpc-status"), HeaderValue::from_static("14"));
                    return Poll::Ready(Some(Ok(Frame::trailers(HeaderMap::from_iter([status])))));
                }
                Err(_) => exchange.metered().failed(),
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Own(bytes) => bytes.is_empty(),
            Content::Http1(body) => body.is_end_stream(),
            Content::Http2(body) => body.is_end_stream(),
            Content::Passed(incoming) => incoming.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Own(bytes) => SizeHint::with_exact(u64::try_from(bytes.len()).unwrap_or(u64::MAX)),
            Content::Http1(body) => body.size_hint(),
            Content::Http2(body) => body.size_hint(),
            Content::Passed(incoming) => incoming.size_hint(),
        }
    }
}

/// Whether the instance changes the protocol although the client has not asked for that, or the connection cannot.
pub fn is_invalid_switch(upgrade: Option<&OnUpgrade>, reply: &Reply) -> bool {
    reply.status() == StatusCode::SWITCHING_PROTOCOLS
        && !(upgrade.is_some() && matches!(reply.body(), Content::Http1(body) if body.can_upgrade()))
}

/// Copies bytes in both directions after a change of protocol, such as to WebSocket.
pub fn switch_protocols<R: RequestRecord>(
    upgrade: Option<OnUpgrade>,
    reply: Reply,
    exchange: R,
) -> Response<ResponseBody<R>> {
    let (head, content) = reply.into_parts();
    if let Content::Http1(body) = content
        && let Some((client, mut instance)) = upgrade.zip(body.into_upgraded())
    {
        tokio::spawn(async move {
            if let Ok(Ok(client)) = timeout(CONNECT_TIMEOUT, client).await {
                // Either side may end the connection in any way.
                drop(tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut instance).await);
            }
            drop(exchange);
        });
    }
    Response::from_parts(head, ResponseBody { content: Content::Own(Bytes::new()), exchange: None })
}

/// A refusal as gRPC says it, with the proxy's own text: `PERMISSION_DENIED`, `DEADLINE_EXCEEDED` or `UNAVAILABLE`.
pub fn grpc_refusal(refusal: &Reply) -> Reply {
    let code = match refusal.status() {
        StatusCode::FORBIDDEN => "7",
        StatusCode::GATEWAY_TIMEOUT => "4",
        _ => "14",
    };
    let mut reply = Response::new(Content::Own(Bytes::new()));
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(HeaderName::from_static("grpc-status"), HeaderValue::from_static(code));
    if let Content::Own(text) = refusal.body()
        && let Ok(message) = HeaderValue::from_bytes(text.trim_ascii())
    {
        headers.insert(HeaderName::from_static("grpc-message"), message);
    }
    reply
}
