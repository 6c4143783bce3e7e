//! Serves the API on one connection.

use axum::Router;
use futures::future::BoxFuture;
use hyper_util::service::TowerToHyperService;
use orch_http_server::BoxError;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

/// A connection whose protocol is known.
#[derive(Debug)]
pub enum OpenConnection {
    Tls(Box<TlsStream<TcpStream>>),
    Plain(TcpStream),
}

impl OpenConnection {
    /// Serves requests until the connection ends. After `shutdown`, the current request is finished first.
    ///
    /// The future is boxed so that hyper's generic code is compiled here. An `async fn` would be compiled with each caller.
    pub fn serve<'a>(self, router: &Router, shutdown: &'a CancellationToken) -> BoxFuture<'a, Result<(), BoxError>> {
        let service = TowerToHyperService::new(router.clone());
        match self {
            Self::Tls(stream) => Box::pin(orch_http_server::serve(stream, service, shutdown)),
            Self::Plain(stream) => Box::pin(orch_http_server::serve(stream, service, shutdown)),
        }
    }
}
