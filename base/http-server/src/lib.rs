//! Serves HTTP/1 and HTTP/2 on a connection, with timeouts from its first moment.
//!
//! hyper's own timeout covers only the heads of HTTP/1. Without this crate's timeouts, a client that sends nothing, or
//! that vanishes behind a NAT, would hold a descriptor for ever.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::service::{Service, service_fn};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Timeout for the head of the first request.
pub const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Time without a new request after which a connection is closed, once its responses are complete. Load balancers keep
/// idle connections for 60 seconds, and must be the first to close them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Silence after which a client is probed, and the pause between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Size limit of the headers of an HTTP/2 request. hyper's 16 KiB are too few for the cookies of some logins.
const MAX_HTTP2_HEADERS: u32 = 64 << 10;

/// Limits of what a connection holds for its client.
#[derive(Debug, Clone, Copy)]
pub struct Buffers {
    /// Unread bytes of one request of HTTP/2.
    pub stream_window: u32,
    /// Unread bytes of all requests of a connection.
    pub connection_window: u32,
    /// Open requests of a connection.
    pub streams: u32,
    /// Unread bytes of HTTP/1, and so the size of a head.
    pub http1: usize,
}

impl Buffers {
    /// Enough for an upload from far away, and little for each of many clients.
    pub const USUAL: Self = Self { stream_window: 1 << 20, connection_window: 1 << 20, streams: 200, http1: 408 << 10 };
}

pub type BoxError = Box<dyn Error + Send + Sync>;

/// Sets the options of an accepted connection. The connection works without them, so failures are ignored.
pub fn configure(stream: &TcpStream) {
    // Otherwise Nagle's algorithm delays small responses.
    drop(stream.set_nodelay(true));
    let keepalive = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL).with_retries(3);
    drop(SockRef::from(stream).set_tcp_keepalive(&keepalive));
}

/// Serves a connection until it ends or is upgraded. After `stop`, it takes no further requests.
///
/// # Errors
/// The client has gone, does not speak HTTP, or has sent no request in time.
pub async fn serve<I, S, B>(stream: I, service: S, stop: &CancellationToken) -> Result<(), BoxError>
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>, Error: Into<BoxError>, Future: Send + 'static>,
    B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    serve_with(stream, service, stop, Buffers::USUAL).await
}

/// [`serve`] with other buffers.
///
/// # Errors
/// As for [`serve`].
pub async fn serve_with<I, S, B>(
    stream: I,
    service: S,
    stop: &CancellationToken,
    buffers: Buffers,
) -> Result<(), BoxError>
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>, Error: Into<BoxError>, Future: Send + 'static>,
    B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static,
{
    let was_used = Arc::new(AtomicBool::new(false));
    let mark = Arc::clone(&was_used);
    let service = service_fn(move |request| {
        mark.store(true, Ordering::Relaxed);
        service.call(request)
    });
    let builder = builder(buffers);
    let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    tokio::select! {
        biased;
        ended = &mut connection => return ended,
        () = stop.cancelled() => {}
        idle = wait_until_idle(&was_used) => idle?,
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}

fn builder(buffers: Buffers) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(buffers.http1);
    let mut http2 = builder.http2();
    http2.timer(TokioTimer::new()).max_header_list_size(MAX_HTTP2_HEADERS).max_concurrent_streams(buffers.streams);
    http2.initial_stream_window_size(buffers.stream_window).initial_connection_window_size(buffers.connection_window);
    // A graceful shutdown of HTTP/2 waits for the client's answer.
    http2.keep_alive_interval(2 * PROBE_INTERVAL).keep_alive_timeout(2 * PROBE_INTERVAL);
    builder
}

/// Returns after one to two idle timeouts without a new request. Fails if there is no first request.
async fn wait_until_idle(was_used: &AtomicBool) -> Result<(), BoxError> {
    sleep(FIRST_REQUEST_TIMEOUT).await;
    if !was_used.load(Ordering::Relaxed) {
        return Err("the client has sent no request in time".into());
    }
    while was_used.swap(false, Ordering::Relaxed) {
        sleep(IDLE_TIMEOUT).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio::time::{Instant, timeout};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// A connection to a server that takes `delay` for each response. The tests' clock is simulated.
    fn connect(delay: Duration) -> DuplexStream {
        let (client, accepted) = tokio::io::duplex(4096);
        let service = service_fn(move |_| async move {
            sleep(delay).await;
            Ok::<_, Infallible>(Response::new("answer".to_owned()))
        });
        tokio::spawn(async move { serve(accepted, service, &CancellationToken::new()).await });
        client
    }

    /// Sends `text`. Returns the answer, and the time until the server has closed the connection.
    async fn until_closed(mut client: DuplexStream, text: &str) -> (String, Duration) {
        let began = Instant::now();
        let mut answer = Vec::new();
        client.write_all(text.as_bytes()).await.unwrap();
        timeout(2 * HOUR, client.read_to_end(&mut answer)).await.unwrap().unwrap();
        (String::from_utf8_lossy(&answer).into_owned(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_a_whole_request_is_closed() {
        for text in ["", "GET / HTTP/1.1\r\nHost", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            assert_eq!(until_closed(connect(Duration::ZERO), text).await.1, FIRST_REQUEST_TIMEOUT, "{text:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_response_is_completed() {
        let (answer, _) = until_closed(connect(HOUR), "GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert!(answer.ends_with("answer"), "{answer}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_of_http2_outlives_those_of_load_balancers_and_is_closed() {
        let handshake =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(connect(Duration::ZERO)));
        let (mut sender, connection) = handshake.await.unwrap();
        let connection = tokio::spawn(connection);
        for _ in 0..3 {
            sender.send_request(Request::get("http://a/").body(String::new()).unwrap()).await.unwrap();
            sleep(IDLE_TIMEOUT - Duration::from_secs(1)).await;
        }
        timeout(2 * IDLE_TIMEOUT, connection).await.unwrap().unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_of_http1_outlives_those_of_load_balancers_and_is_closed() {
        let (_, open) = until_closed(connect(Duration::ZERO), "GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        assert!(open >= IDLE_TIMEOUT, "{open:?}");
    }

    #[tokio::test]
    async fn a_silent_client_is_probed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        configure(&accepted);
        assert!(SockRef::from(&accepted).keepalive().unwrap());
    }
}
