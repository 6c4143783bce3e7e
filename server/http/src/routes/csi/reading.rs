//! Reading and listing CSI volumes.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::csi::{
    CsiAttachment, CsiPlugin, CsiTopology, CsiTopologyRequest, CsiVolume as VolumeShape, CsiVolumeStub, REDACTED,
};
use orch_api::volume::HostVolumeCapability;
use orch_model::csi::{Attachment, CsiCapability, CsiVolume, Topology, VolumeKey};
use orch_model::job::CsiMountOptions;
use orch_state::State;
use serde_json::Value;

use super::{LIST, plugins};
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::ids;
use crate::protocol::lenient::field_names;
use crate::routes::allocations::node_name;
use crate::routes::volumes::scope_of;

pub(crate) async fn list(call: Call) -> Result<Response, Error> {
    let node = Some(call.params.get("node_id")).filter(|prefix| !prefix.is_empty()).map(ids::range).transpose()?;
    let plugin = call.params.get("plugin_id");
    let scopes = [scope_of(&call, Table::CsiVolumes)?, Scope::Table(Table::CsiPlugins)];
    let (view, meta) = query::view(&call, &scopes).await?;
    let read = call.read()?;
    let visible = read.visible.with(LIST);
    let volumes = view.csi_volumes().filter(|volume| {
        let is_on = |(first, last)| {
            view.attachments_of(&volume.key).any(|attachment| (first..=last).contains(&attachment.node_id.as_uuid()))
        };
        read.is_in(&volume.key.namespace)
            && visible.includes(&volume.key.namespace)
            && volume.key.id.starts_with(&read.prefix)
            && (plugin.is_empty() || volume.plugin_id == plugin)
            && node.is_none_or(is_on)
    });
    let volumes: Vec<_> = volumes.cloned().collect();
    let mut described = BTreeMap::new();
    for id in volumes.iter().map(|volume| &volume.plugin_id) {
        if !described.contains_key(id) {
            described.insert(id.clone(), plugins::describe(&view, id));
        }
    }
    let unknown = CsiPlugin::default();
    let shape = |volume: &CsiVolume| shape(&view, volume, described.get(&volume.plugin_id).unwrap_or(&unknown));
    let rows = Rows {
        key: &|volume: &Arc<CsiVolume>| Key::Namespaced(volume.key.namespace.to_string(), volume.key.id.clone()),
        full: &|volume| to_value(&shape(volume)),
        fields: field_names::<VolumeShape>(),
        row: &|volume| stub(shape(volume)),
    };
    let page = page(&read, volumes, &rows)?;
    // The route declares the rows of host volumes.
    let mut response = call.answer_as::<Vec<orch_api::HostVolumeStub>>(&page.items)?;
    crate::call::ReadMeta { next_token: page.next_token, ..meta }.write_to(response.headers_mut());
    Ok(response)
}

pub(super) async fn one(call: Call, id: String) -> Result<Response, Error> {
    let key = VolumeKey::new(&call.params.namespace(), &id);
    call.permit(&key.namespace)?;
    query::object(&call, &[Scope::CsiVolume(key.clone()), Scope::Table(Table::CsiPlugins)], |view| {
        view.csi_volume(&key).map(|volume| full(view, volume)).ok_or_else(|| Error::not_found("volume not found"))
    })
    .await
}

/// A volume with its allocations and attachments.
pub(super) fn full(view: &View, volume: &CsiVolume) -> VolumeShape {
    let users: BTreeMap<_, _> = view.csi_users(&volume.key).map(|(alloc, _)| (alloc.id, alloc)).collect();
    VolumeShape {
        allocations: users.into_values().map(|alloc| plugins::alloc_stub(view, alloc)).collect(),
        attachments: view.attachments_of(&volume.key).map(|attached| attachment(view, attached)).collect(),
        ..alone(view, volume)
    }
}

/// A volume without its allocations and attachments.
pub(crate) fn alone(state: &State, volume: &CsiVolume) -> VolumeShape {
    shape(state, volume, &plugins::describe(state, &volume.plugin_id))
}

fn attachment(view: &View, attachment: &Attachment) -> CsiAttachment {
    let wait = orch_explain::attachment_wait(view, attachment).or_else(|| orch_explain::mount_wait(view, attachment));
    let wait = wait.unwrap_or_default();
    CsiAttachment {
        node_id: attachment.node_id.to_string(),
        node_name: node_name(view, attachment.node_id),
        state: attachment.state.as_str().to_owned(),
        since: attachment.since.into(),
        wait: wait.text,
        command: wait.command,
    }
}

fn shape(state: &State, volume: &CsiVolume, plugin: &CsiPlugin) -> VolumeShape {
    let users = |writes| {
        let users = state.csi_users(&volume.key).filter(move |(_, usage)| usage.writes == writes);
        users.map(|(alloc, _)| (alloc.id.to_string(), Value::Null)).collect()
    };
    let in_use = state.csi_users(&volume.key).next().map(|(_, usage)| modes(usage.capability)).unwrap_or_default();
    let required = topologies(&volume.required_topologies);
    let preferred = topologies(&volume.preferred_topologies);
    let has_request = !required.is_empty() || !preferred.is_empty();
    let mount_flags = if volume.has_mount_flags { vec![REDACTED.to_owned()] } else { Vec::new() };
    VolumeShape {
        id: volume.key.id.clone(),
        name: volume.name.clone(),
        external_id: volume.external_id.clone(),
        namespace: volume.key.namespace.to_string(),
        requested_topologies: has_request.then_some(CsiTopologyRequest { required, preferred }),
        topologies: topologies(&volume.topologies).into_iter().map(Some).collect(),
        access_mode: in_use.access_mode,
        attachment_mode: in_use.attachment_mode,
        mount_options: Some(CsiMountOptions { fs_type: volume.fs_type.clone(), mount_flags }),
        parameters: volume.parameters.clone(),
        context: volume.context.clone(),
        capacity: volume.capacity,
        requested_capacity_min: volume.range.min,
        requested_capacity_max: volume.range.max,
        requested_capabilities: volume.capabilities.iter().copied().map(modes).collect(),
        clone_id: volume.clone_id.clone(),
        snapshot_id: volume.snapshot_id.clone(),
        read_allocs: users(false),
        write_allocs: users(true),
        schedulable: !volume.deleting
            && plugin.nodes_healthy > 0
            && (plugin.controllers_healthy > 0 || !volume.needs_attaching),
        plugin_id: volume.plugin_id.clone(),
        provider: plugin.provider.clone(),
        provider_version: plugin.version.clone(),
        controller_required: plugin.controller_required,
        controllers_healthy: plugin.controllers_healthy,
        controllers_expected: plugin.controllers_expected,
        nodes_healthy: plugin.nodes_healthy,
        nodes_expected: plugin.nodes_expected,
        create_index: volume.create_index.0,
        modify_index: volume.modify_index.0,
        create_time: volume.create_time.0,
        modify_time: volume.modify_time.0,
        ..VolumeShape::default()
    }
}

fn modes(capability: CsiCapability) -> HostVolumeCapability {
    HostVolumeCapability {
        access_mode: capability.access.as_str().into(),
        attachment_mode: capability.attachment.as_str().into(),
    }
}

fn topologies(places: &[Topology]) -> Vec<CsiTopology> {
    places.iter().map(|segments| CsiTopology { segments: segments.clone() }).collect()
}

fn stub(volume: VolumeShape) -> CsiVolumeStub {
    CsiVolumeStub {
        current_readers: volume.read_allocs.len() as u64,
        current_writers: volume.write_allocs.len() as u64,
        id: volume.id,
        namespace: volume.namespace,
        name: volume.name,
        external_id: volume.external_id,
        topologies: volume.topologies,
        access_mode: volume.access_mode,
        attachment_mode: volume.attachment_mode,
        schedulable: volume.schedulable,
        plugin_id: volume.plugin_id,
        provider: volume.provider,
        controller_required: volume.controller_required,
        controllers_healthy: volume.controllers_healthy,
        controllers_expected: volume.controllers_expected,
        nodes_healthy: volume.nodes_healthy,
        nodes_expected: volume.nodes_expected,
        resource_exhausted: volume.resource_exhausted,
        create_index: volume.create_index,
        modify_index: volume.modify_index,
        create_time: volume.create_time,
        modify_time: volume.modify_time,
    }
}
