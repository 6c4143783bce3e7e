//! Serves the gRPC services on accepted connections.

use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tracing::error;

use crate::transport::listener::RpcConnection;
use crate::transport::{CONNECTION_WINDOW, STREAM_WINDOW};

/// Interval of HTTP/2 pings on idle connections.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Serves until `shutdown`.
///
/// Certified clients get no pings, which would cost more than their heartbeats. The end of a session sends a frame, and
/// [`RpcConnection`] closes if that is not acknowledged.
pub async fn serve(
    routes: Routes,
    mut connections: BoxStream<'static, io::Result<RpcConnection>>,
    shutdown: CancellationToken,
) {
    let (clients, of_clients) = mpsc::channel(1);
    let (others, of_others) = mpsc::channel(1);
    let sort = shutdown.run_until_cancelled(async move {
        while let Some(connection) = connections.next().await {
            let queue = if connection.as_ref().is_ok_and(RpcConnection::is_of_client) { &clients } else { &others };
            if queue.send(connection).await.is_err() {
                return;
            }
        }
    });
    let serve = async |connections, ping_interval| {
        let serving = tonic::transport::Server::builder()
            .http2_keepalive_interval(ping_interval)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .add_routes(routes.clone())
            .serve_with_incoming_shutdown(ReceiverStream::new(connections), shutdown.clone().cancelled_owned());
        if let Err(error) = serving.await {
            error!(%error, "RPC server failed");
        }
    };
    tokio::join!(sort, serve(of_clients, None), serve(of_others, Some(PING_INTERVAL)));
}
