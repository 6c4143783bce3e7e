//! Forwards HTTP requests to other servers and to nodes.

use async_trait::async_trait;
use orch_http::control::{Forwarding, Prerequisite};
use orch_http::{Kind, Request, Response};
use orch_model::{NodeId, RaftId};
use orch_node_api::calls::NodeTransport;
use orch_proto::v1::peers_client::PeersClient;

use super::{HttpResult, ServerControlPlane};
use crate::consensus::Consensus as _;
use crate::transport::channels::Purpose;
use crate::transport::{byte_stream, http_tunnel};

#[async_trait]
impl Forwarding for ServerControlPlane {
    fn leads(&self) -> bool {
        self.node.leadership().borrow().is_self
    }

    async fn leader_http(&self, request: Request) -> HttpResult<Response> {
        let leader = self.node.leadership().borrow().leader_addr.clone();
        self.forward(&leader.ok_or_else(orch_http::Error::no_leader)?, request).await
    }

    fn server_id(&self) -> String {
        self.identity.raft_id().to_string()
    }

    async fn server_http(&self, address: &str, request: Request) -> HttpResult<Response> {
        self.forward(address, request).await
    }
}

#[async_trait]
impl NodeTransport for ServerControlPlane {
    async fn node_http(&self, node: NodeId, request: Request) -> HttpResult<Response> {
        let no_path = || orch_http::Error::no_path_to_node("");
        if let Some(session) = self.sessions.get(&node) {
            let connection = self.sessions.open_stream(&session).await.ok_or_else(no_path)?;
            return http_tunnel::send(connection, request).await.map_err(|error| {
                orch_http::Error::new(Kind::Unavailable, format!("the node closed the connection: {error}"))
            });
        }
        let state = self.node.store().snapshot();
        let holder = state.node(&node).map(|node| node.session.server);
        let holder = holder.ok_or_else(|| orch_http::Error::no_path_to_node(&format!(": Unknown node {node}")))?;
        let server = self
            .find_member(|status| status.id == holder)
            .filter(|status| status.id != RaftId(0) && status.member.rpc_addr != self.config.rpc_advertise)
            .ok_or_else(no_path)?;
        self.forward(&server.member.rpc_addr, request).await
    }
}

impl ServerControlPlane {
    /// Sends a request to the HTTP API of another server.
    async fn forward(&self, addr: &str, request: Request) -> HttpResult<Response> {
        // A new cluster closes its first connections as soon as all servers have certificates. Unlike a proposal, a
        // request that is cut off cannot be repeated.
        if !self.federation.tls.has_certificate() {
            Prerequisite::ServerCertificate.wait(self).await;
        }
        let unavailable =
            |reason: String| orch_http::Error::new(Kind::Unavailable, format!("the server at {addr} {reason}"));
        let channel = self.channels.to(addr, Purpose::General).map_err(|error| unavailable(error.to_string()))?;
        let (sender, outbound) = byte_stream::channel();
        let inbound = PeersClient::new(channel)
            .tunnel(outbound)
            .await
            .map_err(|status| unavailable(format!("does not respond: {}", status.message())))?
            .into_inner();
        let connection = byte_stream::connection(inbound, sender);
        http_tunnel::send(connection, request)
            .await
            .map_err(|error| unavailable(format!("closed the connection: {error}")))
    }
}

/// Converts an error response of another agent.
pub(super) fn response_error(status: http::StatusCode, body: &[u8]) -> orch_http::Error {
    if status == http::StatusCode::SERVICE_UNAVAILABLE {
        return orch_http::Error::outcome_unknown(String::from_utf8_lossy(body).trim());
    }
    let kind = match status.as_u16() {
        400 => Kind::Invalid,
        403 => Kind::Forbidden,
        404 => Kind::NotFound,
        409 => Kind::Conflict,
        501 => Kind::NotImplemented,
        _ => Kind::Unavailable,
    };
    orch_http::Error::new(kind, String::from_utf8_lossy(body).trim())
}
