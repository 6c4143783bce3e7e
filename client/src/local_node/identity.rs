//! The identity, description and metadata of the node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use orch_api::NodeMetadata;
use orch_failure::ErrorChain;
use orch_model::ids::Secret;
use orch_model::node::NodeDescription;
use orch_model::{Allocation, NodeId};
use orch_node_api::Error;
use orch_node_api::local::NodeIdentity;

use super::Handle;
use super::error::RequestError;
use crate::alloc::registry::AllocView;
use crate::node::identity;

impl NodeIdentity for Handle {
    fn node_id(&self) -> NodeId {
        self.id()
    }

    fn local_token(&self) -> Result<(Secret<String>, PathBuf), Error> {
        identity::local_token(&self.context.config.state_dir)
            .map_err(|error| Error::internal(ErrorChain(&error).to_string()))
    }

    fn own_view(&self) -> (Arc<NodeDescription>, Vec<Allocation>) {
        let current =
            |view: AllocView| Allocation { client_status: view.status, tasks: view.tasks, ..(*view.alloc).clone() };
        (self.description(), self.registry.all().into_iter().map(current).collect())
    }

    fn keeps_identity(&self, other_instance: &str, other_has_moved: bool) -> bool {
        self.context.node.instance.keeps_identity(other_instance, other_has_moved)
    }

    fn metadata(&self) -> NodeMetadata {
        self.context.node.metadata.read()
    }

    fn apply_metadata(&self, changes: BTreeMap<String, Option<String>>) -> Result<NodeMetadata, Error> {
        Ok(self.context.node.metadata.apply(changes, &self.channels.description).map_err(RequestError::from)?)
    }
}
