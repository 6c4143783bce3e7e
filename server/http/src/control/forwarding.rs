//! Forwarding HTTP requests to other servers and to nodes.

use async_trait::async_trait;
use orch_node_api::calls::NodeTransport;

use crate::error::Error;
use crate::{Request, Response};

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait Forwarding: NodeTransport {
    /// Whether this server is the leader.
    fn leads(&self) -> bool;

    /// Sends a request to the HTTP API of the leader.
    async fn leader_http(&self, request: Request) -> Result<Response, Error>;

    /// The Raft ID of this server.
    fn server_id(&self) -> String;

    /// Sends a request to the HTTP API of the member with this RPC address.
    async fn server_http(&self, address: &str, request: Request) -> Result<Response, Error>;
}
