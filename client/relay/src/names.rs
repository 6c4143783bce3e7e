//! Nodes and DNS clients, as the relay learns about them from the agent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_dns::{MeshDirectory, NodeDirectory, Unavailable};
use tokio::sync::{broadcast, mpsc, watch};

use crate::calls::caller::CallContext;
use crate::messages::Owner;

/// Time for the agent to find the address of a node.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct AgentDirectory {
    /// The namespace of all clients, if they have the same.
    pub(crate) namespace: Option<String>,
    /// Set if the only client has an address in the mesh.
    pub(crate) mesh: Option<Arc<dyn MeshDirectory>>,
    pub(crate) owners: watch::Sender<BTreeMap<IpAddr, Owner>>,
    pub(crate) context: Arc<CallContext>,
    /// Names of nodes to ask the agent for.
    pub(crate) lookups: mpsc::Sender<String>,
    pub(crate) answers: broadcast::Sender<(String, Option<IpAddr>)>,
}

#[async_trait]
impl NodeDirectory for AgentDirectory {
    async fn node_address(&self, name: &str) -> Result<Option<IpAddr>, Unavailable> {
        let mut answers = self.answers.subscribe();
        self.lookups.try_send(name.to_owned()).map_err(|_| Unavailable)?;
        let own = async {
            loop {
                let (node, address) = answers.recv().await.map_err(|_| Unavailable)?;
                if node == name {
                    return Ok(address);
                }
            }
        };
        tokio::time::timeout(TIMEOUT, own).await.map_err(|_| Unavailable)?
    }

    fn namespace_of(&self, asker: IpAddr) -> Option<String> {
        self.namespace.clone().or_else(|| self.owners.borrow().get(&asker).map(|owner| owner.namespace.clone()))
    }

    fn is_outside_mesh(&self) -> bool {
        self.mesh.is_none()
    }

    fn report_mesh_only(&self, asker: IpAddr, service: &str) {
        let Some(alloc) = self.owners.borrow().get(&asker).map(|owner| owner.alloc) else { return };
        let message =
            format!("Only the mesh reaches the service {service:?}: join it with `network {{ mode = \"mesh\" }}`");
        self.context.report(alloc, message);
    }

    fn mesh(&self) -> Option<&dyn MeshDirectory> {
        self.mesh.as_deref()
    }
}
