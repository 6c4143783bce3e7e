//! Requests to the node's relay.

use async_trait::async_trait;
use orch_api::mesh::MeshCheckRequest;
use orch_model::AllocId;
use orch_model::job::TaskGroup;
use orch_model::mesh::{CheckStep, MeshEdge, RendezvousOrder};
use orch_node_api::local::MeshRelay;
use orch_node_api::{Error, Kind};

use super::Handle;

#[async_trait]
impl MeshRelay for Handle {
    async fn check_mesh(&self, alloc: AllocId, request: MeshCheckRequest) -> Result<Vec<CheckStep>, Error> {
        if !self.view(alloc)?.alloc.task_group().is_some_and(TaskGroup::is_in_mesh) {
            return Err(Error::invalid("the allocation is not in the mesh: set `network { mode = \"mesh\" }`"));
        }
        let steps = self.context.networks.relay.check(alloc, request.host, request.port).await;
        steps.map_err(|reason| Error::new(Kind::Unavailable, reason))
    }

    async fn rendezvous(&self, order: RendezvousOrder) -> Result<(), String> {
        self.context.networks.relay.rendezvous(order).await
    }

    fn mesh_edges(&self) -> Vec<MeshEdge> {
        self.context.networks.relay.edges()
    }
}
