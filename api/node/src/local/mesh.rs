//! The node's relay in the mesh.

use async_trait::async_trait;
use orch_api::mesh::MeshCheckRequest;
use orch_model::AllocId;
use orch_model::mesh::{CheckStep, MeshEdge, RendezvousOrder};

use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait MeshRelay {
    /// Opens a connection as an allocation, and returns the steps up to the first that fails.
    async fn check_mesh(&self, alloc: AllocId, request: MeshCheckRequest) -> Result<Vec<CheckStep>, Error>;

    /// Takes part in a link through NAT. The error is a phrase for users.
    async fn rendezvous(&self, order: RendezvousOrder) -> Result<(), String>;

    /// The calls that this node's allocations and ingress have made in the last minute.
    fn mesh_edges(&self) -> Vec<MeshEdge>;
}
