//! Names for services and nodes: a DNS server on each node.
//!
//! It answers for the zones `consul` and `nomad`, and forwards everything else to the name servers of the machine. `names`
//! says what a name asks for, `answer` turns that into records, `response` encodes them, and `server` speaks the protocol.
//! Groups in the `mesh` have further names.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod answer;
mod mesh;
mod names;
mod quota;
mod response;
mod server;
mod upstream;

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use orch_catalog::Catalog;

pub use self::mesh::{MeshDirectory, MeshHost, MeshZone, instance_label};
pub use self::names::ServiceName;
pub use self::quota::NamespaceQuota;
pub use self::server::{BindError, Server};

/// Finds the nodes of the cluster.
#[async_trait]
pub trait NodeDirectory: Send + Sync + 'static {
    /// The address of a node; `None` if there is no node of this name.
    async fn node_address(&self, name: &str) -> Result<Option<IpAddr>, Unavailable>;

    /// The namespace of the job that asks from this address; `None` if it is no allocation's.
    fn namespace_of(&self, asker: IpAddr) -> Option<String>;

    /// Whether all askers are allocations outside the mesh, for which its addresses lead nowhere.
    fn is_outside_mesh(&self) -> bool {
        false
    }

    /// Tells such an allocation why the name of a service has no answer.
    fn report_mesh_only(&self, _asker: IpAddr, _service: &str) {}

    /// The names of the mesh, if all askers are one group in it.
    fn mesh(&self) -> Option<&dyn MeshDirectory> {
        None
    }
}

/// No server answers, so that it is unknown whether the name exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unavailable;

/// The data from which names are answered.
#[derive(Clone)]
pub struct Sources {
    pub catalog: Arc<Catalog>,
    pub nodes: Arc<dyn NodeDirectory>,
}

impl std::fmt::Debug for Sources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}
