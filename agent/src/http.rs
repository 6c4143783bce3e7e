//! The HTTP listeners: accept connections, serve them, and shut down gracefully.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use orch_config::ConnectionLimit;
use orch_http::OpenConnection;
use orch_http_server::BoxError;
use orch_server::transport::connection_limit::ConnectionLimiter;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::https::{Https, begins_with_tls};
use super::local_callers::DevUsers;
use super::{metrics, refusal};

/// Connections served at a time, over all listeners. Further ones wait in the backlog.
const MAX_CONNECTIONS: usize = 20_000;
/// Pause after a failed accept. Without free file descriptors the next one would fail at once.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time that a refused client has to send its first byte.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that requests have to finish when the agent stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The running listeners.
#[derive(Debug)]
pub(super) struct HttpServer {
    shutdown: CancellationToken,
    listeners: JoinSet<()>,
}

impl HttpServer {
    /// Serves `router` on all `listeners`, as HTTPS if that is configured. The limits of connections hold for all of them
    /// together.
    pub(super) fn start(
        listeners: Vec<TcpListener>,
        router: &Router,
        https: Option<Arc<Https>>,
        limit: ConnectionLimit,
        names_senders: bool,
        dev_users: DevUsers,
    ) -> Self {
        let shutdown = CancellationToken::new();
        let service = Arc::new(HttpService::new(router, https, names_senders, dev_users));
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let limiter = ConnectionLimiter::new(limit.per_client, limit.for_loopback);
        let mut running = JoinSet::new();
        for listener in listeners {
            running.spawn(serve(listener, service.clone(), slots.clone(), limiter.clone(), shutdown.clone()));
        }
        Self { shutdown, listeners: running }
    }

    /// Stops accepting connections, and closes each open one after its current request.
    pub(super) fn begin_stop(&self) {
        self.shutdown.cancel();
    }

    /// Waits until all connections are closed, at most [`SHUTDOWN_TIMEOUT`].
    pub(super) async fn finish(mut self) {
        self.shutdown.cancel();
        while let Some(ended) = self.listeners.join_next().await {
            if let Err(error) = ended {
                error!(%error, "HTTP listener panicked");
            }
        }
    }
}

/// Serves the connections of all listeners.
#[derive(Debug)]
struct HttpService {
    /// The API for connections to a loopback address, which checks the `Host` header.
    loopback: Router,
    /// The API for all other connections.
    network: Router,
    /// `None` serves plain HTTP.
    https: Option<Arc<Https>>,
    /// Whether requests carry the address of their sender, for the audit log.
    names_senders: bool,
    dev_users: DevUsers,
}

impl HttpService {
    fn new(router: &Router, https: Option<Arc<Https>>, names_senders: bool, dev_users: DevUsers) -> Self {
        let loopback = orch_http::over_loopback(router.clone());
        Self { loopback, network: router.clone(), https, names_senders, dev_users }
    }

    /// Serves a connection until it ends, or until its current request has after `shutdown`.
    async fn serve(&self, stream: TcpStream, shutdown: &CancellationToken) -> Result<(), BoxError> {
        orch_http_server::configure(&stream);
        let (local, peer) = (stream.local_addr()?, stream.peer_addr()?);
        let is_loopback = local.ip().to_canonical().is_loopback();
        // The kernel gives a connection to one of the machine's addresses that address as its source.
        let is_local = is_loopback || local.ip() == peer.ip();
        let mut router = if is_loopback { self.loopback.clone() } else { self.network.clone() };
        if self.names_senders {
            router = orch_http::from_address(router, peer);
        }
        if is_local && self.dev_users.have_opened(local, peer) {
            router = orch_http::from_dev_user(router);
        }
        let Some(https) = &self.https else { return OpenConnection::Plain(stream).serve(&router, shutdown).await };
        let opened = tokio::select! {
            // In a box, so that connections without TLS need no memory for its state.
            opened = Box::pin(https.open(stream, is_local)) => opened?,
            () = shutdown.cancelled() => None,
        };
        let Some(connection) = opened else { return Ok(()) };
        if !is_local && matches!(connection, OpenConnection::Plain(_)) {
            router = orch_http::unencrypted(router);
        }
        connection.serve(&router, shutdown).await
    }

    /// Tells a client that it has too many connections. With HTTPS it would not understand the response.
    async fn refuse(&self, stream: TcpStream, limit: usize) {
        let is_tls = self.https.is_some()
            && tokio::time::timeout(REFUSAL_TIMEOUT, begins_with_tls(&stream))
                .await
                .is_ok_and(|tls| tls.unwrap_or(true));
        if !is_tls {
            let text = format!(
                "this address has {limit} connections open already: close some, or raise http_max_conns_per_client in the \
                 agent's `limits` block"
            );
            refusal::respond(stream, "429 Too Many Requests", &text).await;
        }
    }
}

async fn serve(
    listener: TcpListener,
    service: Arc<HttpService>,
    slots: Arc<Semaphore>,
    limiter: Arc<ConnectionLimiter>,
    shutdown: CancellationToken,
) {
    let mut connections = JoinSet::new();
    let mut stop = pin!(shutdown.cancelled());
    let mut accept_fails = false;
    loop {
        let accept = async {
            let slot = slots.clone().acquire_owned().await.expect("the semaphore is never closed");
            (slot, listener.accept().await)
        };
        let (slot, accepted) = tokio::select! {
            () = &mut stop => break,
            Some(_ended) = connections.join_next() => continue,
            accepted = accept => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                if !std::mem::replace(&mut accept_fails, true) {
                    warn!(%error, "cannot accept HTTP connections: retrying");
                }
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        if std::mem::take(&mut accept_fails) {
            info!("accepting HTTP connections again");
        }
        let Some(permit) = limiter.acquire(peer.ip()) else {
            metrics::connection_refused();
            debug!(%peer, "HTTP connection refused: too many connections from this address");
            let limit = limiter.max_per_address();
            let service = service.clone();
            connections.spawn(async move {
                service.refuse(stream, limit).await;
                drop(slot);
            });
            continue;
        };
        // Each poll of a token takes its lock, so connections do not share one.
        let service = service.clone();
        let shutdown = shutdown.child_token();
        connections.spawn(async move {
            metrics::connection_opened();
            if let Err(error) = service.serve(stream, &shutdown).await {
                debug!(%error, %peer, "HTTP connection failed");
            }
            metrics::connection_closed();
            drop((permit, slot));
        });
    }
    drop(listener);
    let ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, ended).await.is_err() {
        debug!("closing HTTP connections with unfinished requests");
    }
    connections.shutdown().await;
}

/// The addresses of `listeners`, with the ports that the system chose.
pub(super) fn addresses(listeners: &[TcpListener]) -> std::io::Result<Vec<SocketAddr>> {
    listeners.iter().map(TcpListener::local_addr).collect()
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Sends a request and returns the start of the response's status line.
    async fn request(addr: SocketAddr) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut status = vec![0; 12];
        stream.read_exact(&mut status).await.unwrap();
        (stream, String::from_utf8(status).unwrap())
    }

    #[tokio::test]
    async fn an_address_at_its_limit_gets_429_until_it_closes_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let router = Router::new().route("/", get(|| async { "ok" }));
        let limit = ConnectionLimit { per_client: 2, for_loopback: true };
        let server = HttpServer::start(vec![listener], &router, None, limit, false, DevUsers::default());
        let (first, status) = request(addr).await;
        assert_eq!(status, "HTTP/1.1 200");
        let (_second, status) = request(addr).await;
        assert_eq!(status, "HTTP/1.1 200");
        let (mut third, status) = request(addr).await;
        assert_eq!(status, "HTTP/1.1 429");
        let mut rest = String::new();
        third.read_to_string(&mut rest).await.unwrap();
        assert!(rest.contains("this address has 2 connections open already"), "{rest}");
        drop(first);
        let accepted = async {
            while request(addr).await.1 != "HTTP/1.1 200" {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), accepted).await.unwrap();
        server.finish().await;
    }
}
