//! What only a storage system keeps a record of: its snapshots, and all its volumes.

use orch_api::csi::{CsiExternalVolume, CsiExternalVolumeList, CsiSnapshot, CsiSnapshots};
use orch_model::csi::calls::{CsiCall, CsiRequest, ExternalSnapshot, ExternalVolume, Page, VolumeAction};
use orch_model::csi::{ControllerFeature, CsiVolume, ExternalKey, VolumeKey, VolumeSecrets};
use orch_node_api::calls;
use orch_state::Command;
use orch_state::commands::ChangeCsiVolume;

use super::{ask_controller, current, given_secrets, owners, secrets_of};
use crate::Response;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};

/// A request to the plugin in the query, with the secrets in the header.
fn to_plugin(call: &Call, asked: CsiCall) -> Result<CsiRequest, Error> {
    let secrets = VolumeSecrets::default().with(given_secrets(call));
    Ok(CsiRequest { plugin_id: required(call, "plugin_id")?, secrets, call: asked })
}

fn required(call: &Call, name: &str) -> Result<String, Error> {
    let given = Some(call.params.get(name).to_owned()).filter(|value| !value.is_empty());
    given.ok_or_else(|| Error::invalid(format!("the parameter {name} is required")))
}

fn page(call: &Call) -> Result<Page, Error> {
    let size = call.params.number("per_page")?.unwrap_or(0);
    Ok(Page { size, token: call.params.get("next_token").to_owned(), ..Page::default() })
}

pub(super) async fn external_volumes(call: Call) -> Result<Response, Error> {
    let request = to_plugin(&call, CsiCall::ListVolumes(page(&call)?))?;
    let mut reply = ask_controller(&call, ControllerFeature::ListVolumes, "list volumes", &[], request).await?;
    let plugin = call.params.get("plugin_id");
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    reply.volumes.retain(|volume| {
        owners::is_visible(
            &call,
            &view,
            &ExternalKey::volume(plugin, &volume.id),
            owners::source_of_volume(plugin, volume).as_ref(),
        )
    });
    let shape = |volume: ExternalVolume| CsiExternalVolume {
        external_id: volume.id,
        capacity_bytes: volume.capacity,
        volume_context: volume.context,
        clone_id: volume.clone_id,
        snapshot_id: volume.snapshot_id,
        published_external_node_ids: volume.nodes,
        is_abnormal: volume.is_abnormal,
        status: volume.condition,
    };
    let volumes = reply.volumes.into_iter().map(shape).collect();
    call.answer(&CsiExternalVolumeList { volumes, next_token: reply.next_token, ..CsiExternalVolumeList::default() })
}

pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let request = to_plugin(&call, CsiCall::ListSnapshots(page(&call)?))?;
    let mut reply = ask_controller(&call, ControllerFeature::ListSnapshots, "list snapshots", &[], request).await?;
    let plugin = call.params.get("plugin_id");
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    reply.snapshots.retain(|snapshot| {
        owners::is_visible(
            &call,
            &view,
            &ExternalKey::snapshot(plugin, &snapshot.id),
            owners::source_of_snapshot(plugin, snapshot).as_ref(),
        )
    });
    let snapshots = reply.snapshots.into_iter().map(|snapshot| shape(snapshot, plugin)).collect();
    call.answer(&CsiSnapshots { snapshots, next_token: reply.next_token, ..CsiSnapshots::default() })
}

pub(super) async fn create(call: Call) -> Result<Response, Error> {
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let request: CsiSnapshots = call.json().await?;
    if request.snapshots.is_empty() || request.snapshots.iter().any(|snapshot| snapshot.name.is_empty()) {
        return Err(Error::invalid("set Snapshots, each with a Name and a SourceVolumeID"));
    }
    let mut created = CsiSnapshots::default();
    for CsiSnapshot { source_volume_id, name, secrets, parameters, .. } in request.snapshots {
        let volume = current(&call, &source_volume_id).await?;
        let action = VolumeAction::Snapshot { name, parameters };
        let request = calls::csi::about(&volume, secrets_of(&call, &volume)?.with(secrets), action);
        let CsiVolume { key, plugin_id, topologies, .. } = &*volume;
        owners::permit(&call, &key.namespace, &volume.external_key(), &request.secrets).await?;
        let reply =
            ask_controller(&call, ControllerFeature::Snapshots, "create snapshots", topologies, request).await?;
        for snapshot in reply.snapshots {
            let source = owners::source_of_snapshot(plugin_id, &snapshot);
            owners::require_own_copy(&call, &key.namespace, Some(volume.external_key()), source).await?;
            let key = VolumeKey::new(&key.namespace, &snapshot.id);
            let claim =
                ChangeCsiVolume::ClaimSnapshot { key, plugin_id: plugin_id.clone(), topologies: topologies.clone() };
            call.propose(Command::ChangeCsiVolume(claim)).await?;
            created.snapshots.push(shape(snapshot, plugin_id));
        }
    }
    call.answer(&created)
}

pub(super) async fn delete(call: Call) -> Result<Response, Error> {
    let key = VolumeKey { namespace: call.params.namespace(), id: required(&call, "snapshot_id")? };
    call.permit(&key.namespace)?;
    let request = to_plugin(&call, CsiCall::DeleteSnapshot { id: key.id.clone() })?;
    let plugin_id = request.plugin_id.clone();
    let snapshot = ExternalKey::snapshot(&plugin_id, &key.id);
    let owner = owners::permit(&call, &key.namespace, &snapshot, &request.secrets).await?;
    let topologies = owner.as_ref().map_or(&[][..], |owner| &owner.topologies);
    ask_controller(&call, ControllerFeature::Snapshots, "delete snapshots", topologies, request).await?;
    if owner.is_some() {
        call.propose(Command::ChangeCsiVolume(ChangeCsiVolume::ForgetSnapshot { key, plugin_id })).await?;
    }
    Ok(call.done())
}

fn shape(snapshot: ExternalSnapshot, plugin: &str) -> CsiSnapshot {
    CsiSnapshot {
        id: snapshot.id,
        external_source_volume_id: snapshot.source,
        size_bytes: snapshot.size,
        create_time: snapshot.created,
        is_ready: snapshot.is_ready,
        plugin_id: plugin.to_owned(),
        ..CsiSnapshot::default()
    }
}
