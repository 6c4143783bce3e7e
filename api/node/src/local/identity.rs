//! The identity, description and metadata of the node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use orch_api::NodeMetadata;
use orch_model::ids::Secret;
use orch_model::node::NodeDescription;
use orch_model::{Allocation, NodeId};

use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
pub trait NodeIdentity {
    /// ID of this node.
    fn node_id(&self) -> NodeId;

    /// The token that may read on this node while no server can check others, and its file. The first call creates it.
    fn local_token(&self) -> Result<(Secret<String>, PathBuf), Error>;

    /// The node with its allocations, as this agent knows them.
    fn own_view(&self) -> (Arc<NodeDescription>, Vec<Allocation>);

    /// Decides whether this agent keeps its identity against the one that has said hello to a server with it.
    /// If it does not, it takes a new one.
    fn keeps_identity(&self, other_instance: &str, other_has_moved: bool) -> bool;

    /// Metadata of the node.
    fn metadata(&self) -> NodeMetadata;

    /// Sets keys of the node's metadata, and removes those without a value. The change outlasts restarts of the agent.
    ///
    /// Errors: `Invalid` for a malformed key, or too much metadata.
    fn apply_metadata(&self, changes: BTreeMap<String, Option<String>>) -> Result<NodeMetadata, Error>;
}
