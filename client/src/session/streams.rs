//! HTTP requests over the session's connection, in both directions.

use std::fmt::Display;
use std::sync::{Arc, OnceLock};

use axum::Router;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use orch_node_api::{Body, Request, Response};
use orch_proto::v1::Bytes;
use orch_proto::v1::clients_client::ClientsClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::TaskTracker;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tracing::debug;

use super::grpc_io::{GrpcIo, QUEUE};

/// Metadata key with the ID of the stream that the server requested.
const STREAM_ID: &str = "orch-stream-id";

/// Opens the stream that the server requested, and serves the agent's HTTP API on it.
pub(super) async fn serve(channel: Channel, id: String, router: Arc<OnceLock<Router>>) {
    let Some(router) = router.get().cloned() else {
        debug!(stream_id = id, "the server requested the HTTP API before it was ready");
        return;
    };
    let Ok(value) = MetadataValue::try_from(&id) else { return };
    let (outgoing, receiver) = mpsc::channel::<Bytes>(QUEUE);
    let mut request = tonic::Request::new(ReceiverStream::new(receiver));
    request.metadata_mut().insert(STREAM_ID, value);
    let incoming = match ClientsClient::new(channel).answer(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => {
            debug!(stream_id = id, error = %status, "cannot open a stream that the server requested");
            return;
        }
    };
    let io = TokioIo::new(GrpcIo::new(incoming, outgoing).lingering());
    let connection = hyper::server::conn::http1::Builder::new()
        .serve_connection(io, TowerToHyperService::new(router))
        .with_upgrades();
    if let Err(error) = connection.await {
        debug!(stream_id = id, %error, "stream that the server requested ended early");
    }
}

/// Why a request got no response from the server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TunnelError {
    /// The request was not carried out, or it was a read.
    #[error("this client's server does not respond: {0}")]
    Unavailable(String),
    /// The connection was lost after a write was sent.
    #[error("the outcome is unknown: this client's server does not respond: {0}; check the outcome before retrying")]
    OutcomeUnknown(String),
}

impl TunnelError {
    /// The error for a request that was sent to a server which is now lost. A write may have been applied.
    pub(crate) fn connection_lost(is_read: bool, reason: &dyn Display) -> Self {
        if is_read { Self::Unavailable(reason.to_string()) } else { Self::OutcomeUnknown(reason.to_string()) }
    }
}

/// Forwards a request to the server at the other end of `channel`. The stream closes after the response's body.
pub(crate) async fn tunnel(channel: Channel, request: Request, tasks: &TaskTracker) -> Result<Response, TunnelError> {
    let is_read = request.method().is_safe();
    let (outgoing, receiver) = mpsc::channel::<Bytes>(QUEUE);
    let opened = ClientsClient::new(channel).tunnel(ReceiverStream::new(receiver)).await;
    let incoming = opened.map_err(|status| TunnelError::Unavailable(status.message().to_owned()))?.into_inner();
    let io = TokioIo::new(GrpcIo::new(incoming, outgoing));
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(io).await.map_err(|error| TunnelError::Unavailable(error.to_string()))?;
    tasks.spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            debug!(%error, "tunnelled request ended early");
        }
    });
    let response = sender.send_request(request).await.map_err(|error| TunnelError::connection_lost(is_read, &error))?;
    Ok(response.map(Body::new))
}
