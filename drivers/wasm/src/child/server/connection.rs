//! Serves one connection.

use std::convert::Infallible;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;

use http::{Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use orch_http_server::Buffers;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use super::Dispatcher;
use super::callers::{Caller, MAX_BUFFER_BYTES, OpenRequest};
use super::dispatcher::is_health_check;
use super::exchange::HttpResponse;
use crate::child::clock::CALLER_TIMEOUT;
use crate::child::memory::{MemoryBudget, heap_of_headers};

const STREAMS: u32 = 100;
const STREAM_WINDOW: u32 = 64 << 10;
/// The connection's window has room for all streams. Otherwise the bodies of requests that wait would fill it, and those that
/// run would never get theirs.
const BUFFERS: Buffers = Buffers {
    stream_window: STREAM_WINDOW,
    connection_window: (STREAMS + 1) * STREAM_WINDOW,
    streams: STREAMS,
    http1: MAX_BUFFER_BYTES as usize,
};
/// Estimated heap of a request that waits, without its head and its body.
const REQUEST_BYTES: u64 = 4 << 10;

pub(super) async fn serve(
    dispatcher: Arc<Dispatcher>,
    caller: Arc<Caller>,
    stream: TcpStream,
    stopping: CancellationToken,
) {
    orch_http_server::configure(&stream);
    // A caller that stops reading would hold the buffers of a finished response for ever.
    let _unlimited = sockopt::set_tcp_user_timeout(&stream, CALLER_TIMEOUT.as_millis().try_into().unwrap_or(u32::MAX));
    let socket = stream.as_raw_fd();
    let closing = caller.closing.clone();
    let stream = InspectReader::new(stream, read_observer(Arc::clone(&dispatcher), Arc::clone(&caller)));
    let service = hyper::service::service_fn(move |request| answer(Arc::clone(&dispatcher), &caller, socket, request));
    // An error means that the caller has gone, or did not speak HTTP.
    drop(closing.run_until_cancelled(orch_http_server::serve_with(stream, service, &stopping, BUFFERS)).await);
}

fn read_observer(dispatcher: Arc<Dispatcher>, caller: Arc<Caller>) -> impl FnMut(&[u8]) {
    move |read| {
        if !caller.note_read(read.len() as u64) && !caller.closing.is_cancelled() {
            dispatcher.report_large_head();
            caller.closing.cancel();
        }
    }
}

/// Not async, so that a request without room is dropped at once.
fn answer(
    dispatcher: Arc<Dispatcher>,
    caller: &Arc<Caller>,
    socket: RawFd,
    request: Request<Incoming>,
) -> impl Future<Output = Result<HttpResponse, Infallible>> + use<> {
    let admitted = match caller.open_request(heap_of(&request), is_health_check(&request)) {
        Some(open) => Ok((open, request)),
        None => Err(dispatcher.reject(&request)),
    };
    async move {
        let (open, request) = match admitted {
            Ok(admitted) => admitted,
            Err(rejection) => return Ok(rejection),
        };
        let is_http_10 = request.version() == Version::HTTP_10;
        let sending = Sending { _open: open, memory: Arc::clone(dispatcher.memory()) };
        let break_off = move |error| {
            let _until_the_body_is_dropped = &sending;
            if is_http_10 {
                orch_host::sockets::reset_on_close(socket);
            }
            error
        };
        Ok(dispatcher.respond(request).await.map(|body| body.map_err(break_off).boxed_unsync()))
    }
}

fn heap_of(request: &Request<Incoming>) -> u64 {
    let has_window = request.version() == Version::HTTP_2 && !request.body().is_end_stream();
    let window = if has_window { STREAM_WINDOW.into() } else { 0 };
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    REQUEST_BYTES + heap_of_headers(request.headers()) + target as u64 + window
}

/// Lasts as long as the body of a response, whose frames are on the heap.
struct Sending {
    _open: OpenRequest,
    memory: Arc<MemoryBudget>,
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.memory.note_freed_heap();
    }
}
