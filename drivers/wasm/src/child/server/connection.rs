//! Serves one connection, within the memory that connections may take.

use std::convert::Infallible;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use http::{Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use super::Dispatcher;
use crate::child::clock::CALLER_TIMEOUT;

/// A larger head is read only while memory is plentiful.
const ORDINARY_HEAD_BYTES: usize = 16 << 10;

/// Tells the bytes of a head from those of a body.
#[derive(Debug, Default)]
struct HeadMeter {
    open_requests: usize,
    /// Bytes that were read since the last request, while none was open.
    head_bytes: usize,
}

/// A request from the end of its head to the end of its response.
struct OpenRequest(Arc<Mutex<HeadMeter>>);

impl OpenRequest {
    fn new(meter: &Arc<Mutex<HeadMeter>>) -> Self {
        let mut locked = meter.lock();
        locked.open_requests += 1;
        locked.head_bytes = 0;
        Self(Arc::clone(meter))
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.lock().open_requests -= 1;
    }
}

pub(super) async fn serve(dispatcher: Arc<Dispatcher>, stream: TcpStream, stopping: CancellationToken) {
    orch_http_server::configure(&stream);
    // A caller that stops reading would hold the buffers of a finished response for ever.
    let _unlimited = sockopt::set_tcp_user_timeout(&stream, CALLER_TIMEOUT.as_millis().try_into().unwrap_or(u32::MAX));
    let socket = stream.as_raw_fd();
    let meter = Arc::<Mutex<HeadMeter>>::default();
    let refusal = CancellationToken::new();
    let stream = InspectReader::new(stream, head_guard(Arc::clone(&dispatcher), Arc::clone(&meter), refusal.clone()));

    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let open = OpenRequest::new(&meter);
        let is_http_10 = request.version() == Version::HTTP_10;
        let response = Arc::clone(&dispatcher).respond(request);
        let break_off = move |error| {
            let _until_the_body_is_dropped = &open;
            if is_http_10 {
                orch_host::sockets::reset_on_close(socket);
            }
            error
        };
        async move { Ok::<_, Infallible>(response.await.map(|body| body.map_err(break_off))) }
    });
    // The caller has gone, or did not speak HTTP.
    drop(refusal.run_until_cancelled(orch_http_server::serve(stream, service, &stopping)).await);
}

/// Looks at each read. Cancels `refusal` if a head is large and memory is short.
fn head_guard(
    dispatcher: Arc<Dispatcher>,
    meter: Arc<Mutex<HeadMeter>>,
    refusal: CancellationToken,
) -> impl FnMut(&[u8]) {
    move |read| {
        let mut meter = meter.lock();
        if meter.open_requests > 0 {
            return;
        }
        // The last read of a head may bring much of the body, so only the earlier ones count.
        let is_large = meter.head_bytes > ORDINARY_HEAD_BYTES;
        meter.head_bytes += read.len();
        if is_large && !dispatcher.memory().has_room_for_large_head() {
            dispatcher.report_large_head();
            refusal.cancel();
        }
    }
}
