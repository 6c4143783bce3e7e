//! Creating a cluster and raising its rules.

use std::sync::Arc;

use orch_model::ids::ClusterId;
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::rules::{RULES_WITH_MESH, RULES_WITH_PARTITIONS, RULES_WITH_SERVING_VERSIONS};
use crate::tx::Tx;

/// Create the cluster. Rejected if it already exists with another ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormCluster {
    pub cluster_id: ClusterId,
    /// The newest rules that all servers know.
    pub version: u16,
}

impl FormCluster {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let meta = Arc::make_mut(&mut tx.state.meta);
        match meta.cluster_id {
            None => {
                meta.cluster_id = Some(self.cluster_id);
                meta.version = meta.version.max(self.version);
                create_namespaces_and_pools(tx);
                // An upgraded cluster keeps these ports, because callers outside the mesh may use them.
                tx.state.mesh.settings.closes_sidecar_ports = self.version >= RULES_WITH_MESH;
                tx.settle_mesh_services();
                if tx.state.stores_instances() {
                    tx.derive_instances();
                }
                Reply::Done
            }
            Some(id) if id == self.cluster_id => Reply::Done,
            Some(id) => Reply::conflict(format!("the cluster already exists with the ID {id}")),
        }
    }
}

/// Raise the rules of the cluster. Lower rules than the present ones are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseVersion {
    /// The newest rules that all servers know.
    pub version: u16,
}

impl RaiseVersion {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let lacked_instances = !tx.state.stores_instances();
        let meta = Arc::make_mut(&mut tx.state.meta);
        let lacked_mesh = meta.version < RULES_WITH_MESH;
        let lacked_serving_versions = meta.version < RULES_WITH_SERVING_VERSIONS;
        meta.version = meta.version.max(self.version);
        create_namespaces_and_pools(tx);
        if lacked_instances && tx.state.stores_instances() {
            tx.derive_instances();
        }
        if lacked_serving_versions && self.version >= RULES_WITH_SERVING_VERSIONS {
            tx.derive_serving_versions();
            tx.claim_configured_volumes();
        }
        if lacked_mesh {
            // Stored jobs may have sidecars.
            tx.settle_mesh_services();
        }
        Reply::Done
    }
}

/// Creates namespaces and node pools once all servers know them.
fn create_namespaces_and_pools(tx: &mut Tx<'_>) {
    if tx.state.meta.version >= RULES_WITH_PARTITIONS && !tx.state.has_partitions() {
        tx.create_named_namespaces_and_pools();
    }
}
