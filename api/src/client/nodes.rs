//! Nodes, node pools, and statistics of clients.

use std::collections::BTreeMap;

use http::Method;
use orch_model::node::Eligibility;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::allocation::Allocation;
use crate::drain_preview::DrainPreview;
use crate::fleet::FleetSummary;
use crate::job::JobListStub;
use crate::namespace::NodePool;
use crate::node::{
    DrainSpec, Node, NodeDrainRequest, NodeDrainResponse, NodeEligibilityRequest, NodeEligibilityResponse,
    NodeListStub, NodeUpdateResponse,
};
use crate::scaling::PoolScaling;
use crate::simulation::{SimulationRequest, SimulationResult};
use crate::stats::{HostStats, NodeMetadata, NodeMetadataRequest};

impl Client {
    pub async fn nodes(&self, options: &QueryOptions) -> Result<(Vec<NodeListStub>, QueryMeta), Error> {
        self.get("/v1/nodes", options).await
    }

    /// A node; the id must be complete.
    pub async fn node(&self, id: &str, options: &QueryOptions) -> Result<(Node, QueryMeta), Error> {
        self.get(&path(["node", id]), options).await
    }

    /// Counts of the nodes. The parameters `label` and `pool` choose a key of metadata to count by, and a node pool.
    pub async fn fleet(&self, options: &QueryOptions) -> Result<FleetSummary, Error> {
        Ok(self.get("/v1/orch/fleet", options).await?.0)
    }

    /// The allocations of a node.
    pub async fn node_allocations(
        &self,
        id: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<Allocation>, QueryMeta), Error> {
        self.get(&path(["node", id, "allocations"]), options).await
    }

    /// Sets whether new allocations may be placed on a node; safe to repeat.
    pub async fn set_eligibility(&self, id: &str, eligibility: Eligibility) -> Result<NodeEligibilityResponse, Error> {
        let request = NodeEligibilityRequest { node_id: id.to_owned(), eligibility: eligibility.to_string() };
        self.write(Method::PUT, &path(["node", id, "eligibility"]), &[], Some(&request)).await
    }

    /// Starts the drain of a node, or changes its settings.
    pub async fn drain_node(
        &self,
        id: &str,
        spec: DrainSpec,
        meta: BTreeMap<String, String>,
    ) -> Result<NodeDrainResponse, Error> {
        let request =
            NodeDrainRequest { node_id: id.to_owned(), drain_spec: Some(spec), meta, ..NodeDrainRequest::default() };
        self.write(Method::PUT, &path(["node", id, "drain"]), &[], Some(&request)).await
    }

    /// What the scheduler would do after these changes. Nothing is changed.
    pub async fn simulate(&self, request: &SimulationRequest) -> Result<SimulationResult, Error> {
        self.write(Method::PUT, "/v1/orch/simulate", &[], Some(request)).await
    }

    /// The effect that a drain would have now. Nothing is changed.
    pub async fn preview_drain(&self, id: &str, spec: DrainSpec) -> Result<DrainPreview, Error> {
        let request =
            NodeDrainRequest { node_id: id.to_owned(), drain_spec: Some(spec), ..NodeDrainRequest::default() };
        self.write(Method::PUT, &path(["orch", "node", id, "drain-preview"]), &[], Some(&request)).await
    }

    /// A sentence for each volume, host path and sticky disk on a node.
    pub async fn node_local_data(&self, id: &str) -> Result<Vec<String>, Error> {
        self.get(&path(["orch", "node", id, "local-data"]), &QueryOptions::default()).await.map(|(places, _)| places)
    }

    /// Cancels the drain of a node, and makes it eligible again if `mark_eligible` is set.
    pub async fn cancel_drain(
        &self,
        id: &str,
        mark_eligible: bool,
        meta: BTreeMap<String, String>,
    ) -> Result<NodeDrainResponse, Error> {
        let request = NodeDrainRequest { node_id: id.to_owned(), mark_eligible, meta, ..NodeDrainRequest::default() };
        self.write(Method::PUT, &path(["node", id, "drain"]), &[], Some(&request)).await
    }

    /// Creates an evaluation for each job with allocations on a node.
    pub async fn evaluate_node(&self, id: &str) -> Result<NodeUpdateResponse, Error> {
        self.write(Method::PUT, &path(["node", id, "evaluate"]), &[], NO_BODY).await
    }

    /// Deletes a node.
    pub async fn purge_node(&self, id: &str) -> Result<NodeUpdateResponse, Error> {
        self.write(Method::PUT, &path(["node", id, "purge"]), &[], NO_BODY).await
    }

    /// Resource usage of a node's machine; an empty ID means the agent's own.
    pub async fn host_stats(&self, node: &str) -> Result<HostStats, Error> {
        self.get_with("/v1/client/stats", &QueryOptions::default(), &node_param(node)).await.map(|(stats, _)| stats)
    }

    /// Metadata of a node; an empty ID means the agent's own.
    pub async fn node_metadata(&self, node: &str) -> Result<NodeMetadata, Error> {
        self.get_with("/v1/client/metadata", &QueryOptions::default(), &node_param(node)).await.map(|(meta, _)| meta)
    }

    /// Sets keys of a node's metadata, and removes those without a value; an empty ID means the agent's own. Safe to
    /// repeat.
    pub async fn apply_node_metadata(
        &self,
        node: &str,
        meta: BTreeMap<String, Option<String>>,
    ) -> Result<NodeMetadata, Error> {
        let request = NodeMetadataRequest { node_id: node.to_owned(), meta };
        self.write(Method::POST, "/v1/client/metadata", &node_param(node), Some(&request)).await
    }

    /// Removes the directories of a node's terminal allocations; an empty ID means the agent's own.
    pub async fn gc_node(&self, node: &str) -> Result<(), Error> {
        self.get_bytes("/v1/client/gc", &QueryOptions::default(), &node_param(node)).await.map(drop)
    }

    pub async fn node_pools(&self, options: &QueryOptions) -> Result<(Vec<NodePool>, QueryMeta), Error> {
        self.get("/v1/node/pools", options).await
    }

    pub async fn node_pool(&self, name: &str, options: &QueryOptions) -> Result<(NodePool, QueryMeta), Error> {
        self.get(&path(["node", "pool", name]), options).await
    }

    /// What the autoscaler does with a node pool; `None` if it has no policy for it.
    pub async fn node_pool_scaling(&self, name: &str) -> Result<Option<PoolScaling>, Error> {
        let path = path(["orch", "node", "pool", name, "autoscaling"]);
        self.get(&path, &QueryOptions::default()).await.map(|(scaling, _)| scaling)
    }

    /// Creates or updates a node pool.
    pub async fn put_node_pool(&self, pool: &NodePool) -> Result<(), Error> {
        self.write_bytes(Method::PUT, "/v1/node/pools", &[], Some(pool)).await.map(drop)
    }

    pub async fn delete_node_pool(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["node", "pool", name]), &[], NO_BODY).await.map(drop)
    }

    /// The nodes of a pool.
    pub async fn node_pool_nodes(
        &self,
        name: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<NodeListStub>, QueryMeta), Error> {
        self.get(&path(["node", "pool", name, "nodes"]), options).await
    }

    /// The jobs of a pool.
    pub async fn node_pool_jobs(
        &self,
        name: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<JobListStub>, QueryMeta), Error> {
        self.get(&path(["node", "pool", name, "jobs"]), options).await
    }
}

fn node_param(node: &str) -> Vec<(&'static str, &str)> {
    if node.is_empty() { Vec::new() } else { vec![("node_id", node)] }
}
