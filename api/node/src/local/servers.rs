//! The client's session with the servers, and the health that follows from it.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orch_api::PartHealth;

use crate::error::Error;
use crate::{AccessMode, Request, Response};

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait ServerLink {
    /// Whose requests the servers accept, as they said last; `None` before this node has reached one.
    fn access_mode(&self) -> Option<AccessMode>;

    /// Whether the agent has been without a server for longer than a change of the leader takes. If it has lost its
    /// session only now, this waits for the next.
    async fn is_cut_off(&self) -> bool;

    /// RPC addresses of the known servers.
    fn servers(&self) -> Vec<String>;

    /// Replaces the servers that the client has learned. The configured ones stay.
    async fn set_servers(&self, addresses: Vec<String>) -> Result<(), Error>;

    /// Forwards a request to a server over the client's session. Bodies are streamed.
    ///
    /// Errors: `Unavailable` without a session.
    async fn tunnel(&self, request: Request) -> Result<Response, Error>;

    /// Health of the client agent.
    async fn health(&self) -> PartHealth;

    /// Counters for `agent info`, by group and name.
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>>;
}
