//! Creates and deletes dynamic host volumes: on their nodes, and in the state.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::Method;
use orch_api::volume::{HostVolumeDeleteResponse, HostVolumeInfo, HostVolumeRequest};
use orch_http::control::{DeleteHostVolume, HostVolumeWritten, PutHostVolume, StateAccess as _, VolumeManagement};
use orch_http::local::Disposal;
use orch_http::{Body, Error, Kind};
use orch_model::node::NodeStatus;
use orch_model::seed::Seed;
use orch_model::volume::VolumeState;
use orch_model::{HostVolume, MebiBytes, Node, NodeId, StateIndex};
use orch_node_api::calls::volume::{MAX_REPORT_BYTES, VolumeOnNode};
use orch_node_api::calls::{self, NodeTransport as _};
use orch_scheduler::{VolumeRequirements, volume_node};
use orch_state::commands::DeleteStep;
use orch_state::{Command, State, commands};

use super::forwarding::response_error;
use super::{HttpResult, ServerControlPlane, random_seed, to_http_error};
use crate::consensus::Consensus;

/// Time for a node to create or delete a volume: more than it gives a plugin. Requests can be repeated after a timeout.
const NODE_TIMEOUT: Duration = Duration::from_secs(70);

#[async_trait]
impl VolumeManagement for ServerControlPlane {
    /// Stores the volume as pending, creates it on its node, then stores it as ready.
    ///
    /// An interruption leaves a pending volume. It becomes ready when its node reports it, and can be deleted.
    async fn put_host_volume(&self, request: PutHostVolume) -> HttpResult<HostVolumeWritten> {
        self.node.read_barrier().await.map_err(to_http_error)?;
        let state = self.node.store().snapshot();
        let route = if request.is_from_trash { "/restore" } else { "" };
        let wanted_path = request.volume.host_path.clone();
        let awaits_import = request.awaits_import;
        let volume = resolve(&state, request)?;
        if awaits_import && state.node(&volume.node_id).is_some_and(|node| node.described.version.starts_with("0.4.")) {
            let message =
                format!("node {} would offer the volume before it is filled: upgrade it", volume.node_id.short());
            return Err(Error::new(Kind::Conflict, message));
        }
        let is_new = state.host_volume(&volume.id).is_none();
        drop(state);
        if is_new {
            self.store_volume(volume.clone()).await?;
        }
        let definition = HostVolumeRequest { awaits_import, ..HostVolumeRequest::new(&volume) };
        let info = match self.create_on_node(volume.node_id, &definition, route).await {
            Ok(info) => info,
            Err(error) => {
                if is_new && !matches!(error.kind(), Kind::Unavailable) {
                    // The node has created nothing. If the outcome is unknown, the volume stays pending.
                    self.delete_step(&volume, DeleteStep::Finish).await?;
                }
                return Err(error);
            }
        };
        if !wanted_path.is_empty() && Path::new(&wanted_path) != Path::new(&info.path) {
            let message = format!("volume {} keeps its directory {}: a plugin has created it", volume.name, info.path);
            return Err(Error::new(Kind::Conflict, message));
        }
        let capacity = if info.capacity_bytes > 0 { info.capacity_bytes } else { volume.capacity };
        let state = if info.awaits_import { VolumeState::Pending } else { VolumeState::Ready };
        let created = HostVolume { host_path: info.path, capacity, state, ..volume };
        let index = match self.store_volume(created.clone()).await {
            Ok(index) => index,
            Err(error) => {
                if is_new && error.kind() == Kind::Conflict {
                    // It was deleted meanwhile. If deleting it on the node fails, the node reports it again.
                    drop(self.delete_on_node(created.node_id, &created, Disposal::Trash).await);
                }
                return Err(error);
            }
        };
        let id = created.id;
        let state = self.node.store().snapshot();
        let volume = state.host_volume(&id).cloned();
        let volume = volume.ok_or_else(|| Error::not_found(format!("volume {id} was deleted while it was created")))?;
        Ok(HostVolumeWritten { volume, index })
    }

    /// Stops new claims of the volume, deletes it on its node, then deletes it from the state.
    async fn delete_host_volume(&self, request: DeleteHostVolume) -> HttpResult<HostVolumeDeleteResponse> {
        let DeleteHostVolume { id, namespace, force, disposal } = request;
        self.node.read_barrier().await.map_err(to_http_error)?;
        let known = self.node.store().snapshot().host_volume(&id).cloned();
        let known = known.filter(|volume| namespace.as_str() == "*" || volume.namespace == namespace);
        let volume = known.ok_or_else(|| Error::not_found("host volume not found"))?;
        let begun = self.delete_step(&volume, DeleteStep::Begin { force }).await?;
        let (data, is_confirmed) = match self.delete_on_node(volume.node_id, &volume, disposal).await {
            // An agent without a trash answers with nothing.
            Ok(answer) => (serde_json::from_slice(&answer).ok(), self.give_up_copies(&volume, begun, disposal).await),
            Err(_) if force => (None, false),
            Err(error) => {
                self.delete_step(&volume, DeleteStep::Abort).await?;
                let message = format!(
                    "the volume's node cannot delete it ({error}): with force, the servers forget it now, and the node deletes it when it can"
                );
                return Err(Error::new(error.kind(), message));
            }
        };
        let step = if is_confirmed { DeleteStep::Finish } else { DeleteStep::Abandon };
        Ok(HostVolumeDeleteResponse { index: self.delete_step(&volume, step).await?.0, data })
    }
}

impl ServerControlPlane {
    async fn store_volume(&self, volume: HostVolume) -> HttpResult<StateIndex> {
        let command = Command::PutHostVolume(Box::new(commands::PutHostVolume { volume }));
        self.propose(command).await.map(|committed| committed.index)
    }

    /// Has the nodes that a deleted volume has left put their copies into the trash, or erase them. Returns whether all that
    /// may still offer a copy have answered.
    async fn give_up_copies(&self, volume: &HostVolume, seen: StateIndex, disposal: Disposal) -> bool {
        let state = self.node.store().snapshot();
        let is_ready = |id: &NodeId| state.node(id).is_some_and(|node| node.status == NodeStatus::Ready);
        let mut is_confirmed = true;
        for &node in &volume.mobility.leftovers {
            let dropped = VolumeOnNode { nodes: self, node, volume: volume.id }.drop_copy(seen);
            is_confirmed &= is_ready(&node) && matches!(tokio::time::timeout(NODE_TIMEOUT, dropped).await, Ok(Ok(())));
        }
        if disposal == Disposal::Erase {
            let keeps = |node: &Node| {
                volume.mobility.leftovers.contains(&node.id)
                    || node.described.volume_notices.iter().any(|notice| notice.volume == volume.id)
            };
            let others = state.nodes().filter(|node| node.id != volume.node_id && is_ready(&node.id));
            let keepers: Vec<_> = others.filter(|node| keeps(node)).map(|node| node.id).collect();
            // The copy of a node that does not answer expires.
            futures::future::join_all(keepers.into_iter().map(|node| self.delete_on_node(node, volume, disposal)))
                .await;
        }
        is_confirmed
    }

    async fn delete_step(&self, volume: &HostVolume, step: DeleteStep) -> HttpResult<StateIndex> {
        let command = commands::DeleteHostVolume { id: volume.id, step };
        self.propose(Command::DeleteHostVolume(command)).await.map(|committed| committed.index)
    }

    async fn create_on_node(
        &self,
        node: NodeId,
        volume: &HostVolumeRequest,
        route: &str,
    ) -> HttpResult<HostVolumeInfo> {
        let response = self.request_node(node, Method::PUT, volume, &format!("{route}?node_id={node}")).await?;
        serde_json::from_slice(&response).map_err(|error| Error::internal(error.to_string()))
    }

    async fn delete_on_node(&self, node: NodeId, volume: &HostVolume, disposal: Disposal) -> HttpResult<Bytes> {
        let now = if disposal == Disposal::Erase { "&now=true" } else { "" };
        self.request_node(node, Method::DELETE, &HostVolumeRequest::new(volume), &format!("?node_id={node}{now}")).await
    }

    /// Sends the definition of a volume to a node, and returns the response body. `target` follows the volume's path.
    async fn request_node(
        &self,
        node: NodeId,
        method: Method,
        volume: &HostVolumeRequest,
        target: &str,
    ) -> HttpResult<Bytes> {
        let definition = serde_json::to_vec(volume);
        let body = Body::from(definition.map_err(|error| Error::internal(error.to_string()))?);
        let request = calls::request(method, &format!("/v1/client/host-volume/{}{target}", volume.id), body)?;
        let response = async {
            let (head, body) = self.node_http(node, request).await?.into_parts();
            let bytes = axum::body::to_bytes(body, MAX_REPORT_BYTES)
                .await
                .map_err(|error| Error::new(Kind::Unavailable, format!("the node closed the connection: {error}")))?;
            if head.status.is_success() { Ok(bytes) } else { Err(response_error(head.status, &bytes)) }
        };
        let timed_out =
            || Error::new(Kind::Unavailable, format!("node {node} did not respond within {NODE_TIMEOUT:?}"));
        tokio::time::timeout(NODE_TIMEOUT, response).await.map_err(|_| timed_out())?
    }
}

/// The volume that a request describes. For a new one, a node is chosen; for an existing one, fixed properties are
/// kept.
fn resolve(state: &State, request: PutHostVolume) -> HttpResult<HostVolume> {
    let PutHostVolume { volume, node, exists, is_from_trash, awaits_import: _ } = request;
    if let Some(old) = state.host_volume(&volume.id) {
        if old.mobility.moving.is_some() {
            return Err(Error::new(Kind::Conflict, format!("volume {} is moving: update it afterwards", old.name)));
        }
        let node_id = node.unwrap_or(old.node_id);
        // The state would refuse it, too, but only after the node has acted.
        if (node_id, &volume.name, &volume.namespace, &volume.plugin_id)
            != (old.node_id, &old.name, &old.namespace, &old.plugin_id)
        {
            let id = old.id;
            let name = &old.name;
            let node = old.node_id;
            let message = format!(
                "volume {id} is {name:?} of node {node}: its name, namespace, plugin and node cannot be changed"
            );
            return Err(Error::new(Kind::Conflict, message));
        }
        let node_pool = old.node_pool.clone();
        let host_path = if volume.host_path.is_empty() { old.host_path.clone() } else { volume.host_path };
        return Ok(HostVolume { node_id, node_pool, host_path, ..volume });
    }
    if exists {
        let message = format!("volume {} not found: omit the ID to create a new one", volume.id);
        return Err(Error::not_found(message));
    }
    if let Some(id) = node.filter(|id| state.node(id).is_none()) {
        return Err(Error::not_found(format!("node {id} not found")));
    }
    if is_from_trash {
        // Its data is on that node, also if the node takes no new work.
        return Ok(volume);
    }
    let mut requirements = VolumeRequirements::of(&volume, node);
    if !volume.host_path.is_empty() {
        (requirements.plugin, requirements.disk) = ("", MebiBytes(0));
    }
    let chosen = volume_node(state, &requirements, Seed::new(random_seed()))
        .map_err(|why| Error::invalid(why.to_string()).with_code(why.code()))?;
    let pool = state.node(&chosen).map(|node| node.described.node_pool.clone()).unwrap_or_default();
    Ok(HostVolume { node_id: chosen, node_pool: pool, ..volume })
}
