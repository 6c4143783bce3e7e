//! Forwarding HTTP requests to other servers and to nodes.

use async_trait::async_trait;
use orch_model::NodeId;

use crate::error::Error;
use crate::{Request, Response};

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait Forwarding: Send + Sync {
    /// Whether this server is the leader.
    fn leads(&self) -> bool;

    /// Sends a request to the HTTP API of the leader.
    async fn leader_http(&self, request: Request) -> Result<Response, Error>;

    /// The Raft ID of this server.
    fn server_id(&self) -> String;

    /// Sends a request to the HTTP API of the member with this RPC address.
    async fn server_http(&self, address: &str, request: Request) -> Result<Response, Error>;

    /// Forwards a request to a node's agent, through the server that has the session with the node.
    ///
    /// Bodies are streamed. Errors: `NotFound` (`No path to node`) if the node has no session.
    async fn node_http(&self, node: NodeId, request: Request) -> Result<Response, Error>;
}
