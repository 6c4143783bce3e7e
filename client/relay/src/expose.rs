//! `expose { path }`: some paths of a task for callers outside the mesh, such as a scraper of metrics.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use orch_proxy::connect::{ByteStream, Dialer, Remote};
use orch_proxy::dispatch::InFlight;
use orch_proxy::response::{Reply, ResponseBody};
use orch_proxy::transport::Clients;
use tokio::net::TcpStream;

use crate::calls::caller::Caller;
use crate::calls::http::{TaskRequest, own_reply};
use crate::listener::ExposedPaths;
use crate::places::Places;

/// In all, and from one address. They need no identity, so they do not count against the allocation's calls in the mesh.
const MAX_CONNECTIONS: (usize, usize) = (64, 48);

pub(crate) struct ExposedPort {
    owner: Arc<Caller>,
    paths: ExposedPaths,
    clients: Clients,
    connections: Places,
}

impl ExposedPort {
    pub(crate) fn new(owner: Arc<Caller>, paths: ExposedPaths) -> Self {
        Self { owner, paths, clients: Clients::plain(), connections: Places::new(MAX_CONNECTIONS) }
    }

    pub(crate) async fn serve(self: Arc<Self>, client: TcpStream) {
        let Ok(source) = client.peer_addr() else { return };
        let place = self.connections.begin(source.ip());
        orch_http_server::configure(&client);
        let service = service_fn(|request| {
            let port = Arc::clone(&self);
            async move {
                Ok::<_, Infallible>(
                    port.answer(request).await.map(|content| ResponseBody::<InFlight> { content, exchange: None }),
                )
            }
        });
        tokio::select! {
            _ = orch_http_server::serve(client, service, &self.owner.context.draining) => {}
            () = self.owner.member.ended() => {}
            _ = place => {}
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Reply {
        let Some(port) = self.paths.get(request.uri().path()) else {
            return own_reply(StatusCode::NOT_FOUND, "this path is not exposed");
        };
        let task = LoopbackDialer { owner: &self.owner, address: (Ipv4Addr::LOCALHOST, *port).into() };
        let remote = Remote { address: &task.address.to_string(), dialer: Some(&task) };
        // Without a change of protocol, after which any path could follow.
        let sent = TaskRequest::new(request, None).send(&self.clients.http1, &self.clients.http2, remote).await;
        sent.unwrap_or_else(|_| own_reply(StatusCode::SERVICE_UNAVAILABLE, "the task did not answer"))
    }
}

#[derive(Debug)]
struct LoopbackDialer<'a> {
    owner: &'a Caller,
    address: SocketAddr,
}

#[async_trait]
impl Dialer for LoopbackDialer<'_> {
    async fn dial(&self, _: Duration) -> io::Result<Box<dyn ByteStream>> {
        Ok(Box::new(self.owner.context.mesh.connect_inside(&self.owner.member, None, self.address).await?))
    }
}
