//! HTTP/1.1 over a byte connection between agents: client and server side.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::Router;
use bytes::Bytes;
use http::StatusCode;
use http_body::{Body, Frame, SizeHint};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use orch_http::{Request, Response};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::byte_stream::Connection;

/// Sends `request` over `connection` and returns the response. Its body is streamed.
///
/// If the response switches protocols, [`hyper::upgrade::on`] returns the connection.
pub async fn send(connection: Box<dyn Connection>, request: Request) -> Result<Response, hyper::Error> {
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await?;
    let driver = AbortOnDropHandle::new(tokio::spawn(async move {
        if let Err(error) = driver.with_upgrades().await {
            debug!(%error, "tunnel connection failed");
        }
    }));
    let response = sender.send_request(request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        // The driver only has to release the upgraded connection.
        drop(driver.await);
        return Ok(response.map(orch_http::Body::new));
    }
    Ok(response.map(|body| orch_http::Body::new(DrivenBody { body, _driver: driver })))
}

/// Serves `router` on `connection` until the other side closes it.
pub async fn serve(connection: Box<dyn Connection>, router: Router) {
    let service = TowerToHyperService::new(router);
    let serving =
        hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(connection), service).with_upgrades();
    if let Err(error) = serving.await {
        debug!(%error, "tunnel connection failed");
    }
}

/// A response body that keeps the task alive which drives its connection.
struct DrivenBody {
    body: hyper::body::Incoming,
    _driver: AbortOnDropHandle<()>,
}

impl Body for DrivenBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use futures::Stream;
    use http::header;
    use orch_proto::v1::clients_client::ClientsClient;
    use orch_proto::v1::clients_server::{Clients, ClientsServer};
    use orch_proto::v1::{Bytes as Piece, ClientFrame, ServerFrame};
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::sync::oneshot;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Status, Streaming};

    use super::*;
    use crate::transport::byte_stream;

    /// A gRPC service that only supports tunnels.
    struct Tunnels(Router);

    type Out<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

    #[tonic::async_trait]
    impl Clients for Tunnels {
        type SessionStream = Out<ServerFrame>;
        type TunnelStream = Out<Piece>;
        type AnswerStream = Out<Piece>;

        async fn session(
            &self,
            _: tonic::Request<Streaming<ClientFrame>>,
        ) -> Result<tonic::Response<Self::SessionStream>, Status> {
            Err(Status::unimplemented(""))
        }

        async fn tunnel(
            &self,
            request: tonic::Request<Streaming<Piece>>,
        ) -> Result<tonic::Response<Self::TunnelStream>, Status> {
            let (sender, outbound) = byte_stream::channel();
            let connection = byte_stream::connection(request.into_inner(), sender);
            tokio::spawn(serve(connection, self.0.clone()));
            Ok(tonic::Response::new(Box::pin(tokio_stream::StreamExt::map(outbound, Ok))))
        }

        async fn answer(
            &self,
            _: tonic::Request<Streaming<Piece>>,
        ) -> Result<tonic::Response<Self::AnswerStream>, Status> {
            Err(Status::unimplemented(""))
        }
    }

    /// Switches protocols, sends `text` and half-closes; then reports the number of bytes received.
    fn upgrading_router(text: &'static str, received: oneshot::Sender<usize>) -> Router {
        let received = std::sync::Arc::new(Mutex::new(Some(received)));
        Router::new().route(
            "/",
            get(async move |mut request: Request| {
                let received = received.lock().take().unwrap();
                let upgrade = hyper::upgrade::on(&mut request);
                tokio::spawn(async move {
                    let mut bytes = TokioIo::new(upgrade.await.unwrap());
                    bytes.write_all(text.as_bytes()).await.unwrap();
                    bytes.shutdown().await.unwrap();
                    let mut all = Vec::new();
                    bytes.read_to_end(&mut all).await.unwrap();
                    received.send(all.len()).unwrap();
                });
                (StatusCode::SWITCHING_PROTOCOLS, [(header::CONNECTION, "upgrade"), (header::UPGRADE, "bytes")])
            }),
        )
    }

    #[tokio::test]
    async fn an_upgraded_connection_can_be_half_closed() {
        let (received, receives) = oneshot::channel();
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = socket.local_addr().unwrap();
        let service = ClientsServer::new(Tunnels(upgrading_router("that is all", received)));
        let serving = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(socket)));

        let mut client = ClientsClient::connect(format!("http://{addr}")).await.unwrap();
        let (sender, outbound) = byte_stream::channel();
        let inbound = client.tunnel(outbound).await.unwrap().into_inner();
        let request = http::Request::get("/")
            .header(header::HOST, "x")
            .header(header::CONNECTION, "upgrade")
            .header(header::UPGRADE, "bytes")
            .body(orch_http::Body::empty())
            .unwrap();
        let mut response = send(byte_stream::connection(inbound, sender), request).await.unwrap();
        assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
        let mut bytes = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
        let mut text = String::new();
        bytes.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "that is all");
        for _ in 0..50 {
            bytes.write_all(&[1; 10_000]).await.unwrap();
        }
        bytes.shutdown().await.unwrap();
        assert_eq!(receives.await.unwrap(), 500_000);
    }
}
