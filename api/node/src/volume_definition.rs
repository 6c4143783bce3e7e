//! Turns the definition of a host volume into a record, whether a user has sent it or a node has kept it.

use orch_api::HostVolume as HostVolumeShape;
use orch_api::volume::HostVolumeCapability;
use orch_model::admission::validate_host_volume;
use orch_model::volume::{Mobility, VolumeCapability, VolumeState};
use orch_model::{HostVolume, HostVolumeId, Namespace, NodeId, StateIndex, Timestamp};

use crate::error::Error;

/// A dynamic host volume to create, register or update.
#[derive(Debug, Clone, PartialEq)]
pub struct PutHostVolume {
    /// The validated request. The servers set the volume's state, and its node unless `node` does.
    pub volume: HostVolume,
    /// The node of the volume; `None` lets the servers choose one.
    pub node: Option<NodeId>,
    /// Whether the request updates an existing volume.
    pub exists: bool,
    /// Whether the node takes the data from the entry of its trash that has the volume's ID.
    pub is_from_trash: bool,
    /// Whether a new volume stays pending until an import has filled it.
    pub awaits_import: bool,
}

/// How a volume comes into being.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeOrigin {
    /// The node creates its directory.
    Created,
    /// Its directory exists already.
    Registered,
}

/// Validates a definition. Fields that the state or the node sets are ignored.
pub fn validate(requested: HostVolumeShape, origin: VolumeOrigin) -> Result<PutHostVolume, Error> {
    let is_registered = origin == VolumeOrigin::Registered;
    let node: Option<NodeId> = match requested.node_id.as_str() {
        "" if is_registered => return Err(Error::invalid("a volume that is registered needs a NodeID")),
        "" => None,
        id => Some(id.parse().map_err(|error| Error::invalid(format!("NodeID: {error}")))?),
    };
    let id: Option<HostVolumeId> = match requested.id.as_str() {
        "" => None,
        id => Some(id.parse().map_err(|error| Error::invalid(format!("ID: {error}")))?),
    };
    let plugin_id =
        if requested.plugin_id.is_empty() && !is_registered { HostVolume::MKDIR.into() } else { requested.plugin_id };
    let capabilities = requested.requested_capabilities.iter().map(capability).collect::<Result<_, _>>()?;
    let volume = HostVolume {
        id: id.unwrap_or_else(|| HostVolumeId::from_uuid(uuid::Uuid::new_v4())),
        name: requested.name,
        namespace: Namespace::from(requested.namespace),
        plugin_id,
        node_pool: requested.node_pool,
        node_id: node.unwrap_or_default(),
        constraints: requested.constraints,
        capabilities,
        capacity_min: requested.requested_capacity_min_bytes,
        capacity_max: requested.requested_capacity_max_bytes,
        capacity: if is_registered { requested.capacity_bytes } else { 0 },
        parameters: requested.parameters,
        host_path: requested.host_path,
        state: VolumeState::Pending,
        deleting: false,
        mobility: Mobility { migrate: requested.migrate, ..Mobility::default() },
        create_index: StateIndex::default(),
        modify_index: StateIndex::default(),
        create_time: Timestamp::NONE,
        modify_time: Timestamp::NONE,
    };
    let errors = validate_host_volume(&volume, is_registered);
    if errors.is_empty() {
        return Ok(PutHostVolume { volume, node, exists: id.is_some(), is_from_trash: false, awaits_import: false });
    }
    let messages: Vec<_> = errors.iter().map(ToString::to_string).collect();
    Err(Error::invalid(format!("volume validation failed: {}", messages.join("; "))))
}

/// The record of a volume that exists on its node.
pub(crate) fn reported(mut reported: HostVolumeShape) -> Result<HostVolume, Error> {
    let host_path = reported.host_path.clone();
    let capacity = reported.capacity_bytes;
    let origin = if reported.plugin_id.is_empty() { VolumeOrigin::Registered } else { VolumeOrigin::Created };
    if origin == VolumeOrigin::Created {
        reported.host_path.clear();
    }
    Ok(HostVolume { host_path, capacity, ..validate(reported, origin)?.volume })
}

fn capability(requested: &HostVolumeCapability) -> Result<VolumeCapability, Error> {
    let HostVolumeCapability { attachment_mode, access_mode } = requested;
    Ok(VolumeCapability {
        access: access_mode.parse().map_err(|error| Error::invalid(format!("AccessMode: {error}")))?,
        attachment: attachment_mode.parse().map_err(|error| Error::invalid(format!("AttachmentMode: {error}")))?,
    })
}
