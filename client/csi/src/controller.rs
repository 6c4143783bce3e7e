//! Calls to the controller of a plugin.

use std::collections::BTreeMap;

use orch_model::StateIndex;
use orch_model::csi::calls::{CsiFailure, CsiReply, ExternalVolume, Page, VolumeAction};
use orch_model::csi::{Attachment, ControllerFeature, CsiVolume, VolumeKey, VolumeSecrets};
use parking_lot::Mutex;
use tonic::Code;

use crate::grpc::{CallError, unless_missing};
use crate::messages::{self as m, CapacityRange, Empty, VolumeCapability};
use crate::plugins::Plugin;
use crate::turns::VolumeLocks;

type CallResult = Result<CsiReply, CsiFailure>;

/// Orders the calls about each volume.
#[derive(Debug, Default)]
pub(crate) struct Controllers {
    turns: VolumeLocks,
    /// The newest state in which a leader has decided to attach or detach each volume, by the node's external ID.
    newest: Mutex<BTreeMap<VolumeKey, BTreeMap<String, StateIndex>>>,
}

impl Controllers {
    pub(crate) async fn act(
        &self,
        plugin: &Plugin,
        volume: &CsiVolume,
        secrets: &VolumeSecrets,
        action: VolumeAction,
    ) -> CallResult {
        let _turn = self.turns.take(&volume.key).await;
        let call = VolumeCall { plugin, volume, secrets };
        match action {
            VolumeAction::Create => call.create().await,
            VolumeAction::Validate => call.validate().await,
            VolumeAction::Expand => call.expand().await,
            VolumeAction::Delete => call.delete().await.inspect(|_| drop(self.newest.lock().remove(&volume.key))),
            VolumeAction::Snapshot { name, parameters } => call.snapshot(name, parameters).await,
            VolumeAction::Attach { attachment, seen } => {
                self.admit(&attachment, seen)?;
                call.attach(&attachment).await
            }
            VolumeAction::Detach { attachment, seen } => {
                self.admit(&attachment, seen)?;
                call.detach(&attachment).await
            }
        }
    }

    /// Refuses a call that a newer call has overtaken on its way.
    fn admit(&self, attachment: &Attachment, seen: StateIndex) -> Result<(), CsiFailure> {
        let mut volumes = self.newest.lock();
        let newest = volumes
            .entry(attachment.volume.clone())
            .or_default()
            .entry(attachment.external_node_id.clone())
            .or_default();
        if seen < *newest {
            return Err(CsiFailure::undecided("the request is older than another about this attachment"));
        }
        *newest = seen;
        Ok(())
    }
}

struct VolumeCall<'a> {
    plugin: &'a Plugin,
    volume: &'a CsiVolume,
    secrets: &'a VolumeSecrets,
}

impl VolumeCall<'_> {
    fn has(&self, feature: ControllerFeature) -> bool {
        self.plugin.report.controller.contains(&feature)
    }

    fn id(&self) -> String {
        self.volume.external_id.clone()
    }

    fn secrets(&self) -> BTreeMap<String, String> {
        self.secrets.values.reveal().clone()
    }

    async fn create(&self) -> CallResult {
        let volume = self.volume;
        let source = |id: &String| (!id.is_empty()).then(|| m::content_source::Source { id: id.clone() });
        let source = m::ContentSource { snapshot: source(&volume.snapshot_id), volume: source(&volume.clone_id) };
        let [requisite, preferred] = [&volume.required_topologies, &volume.preferred_topologies]
            .map(|places| places.iter().map(|segments| m::Topology { segments: segments.clone() }).collect::<Vec<_>>());
        let has_places = !requisite.is_empty() || !preferred.is_empty();
        let request = m::CreateVolumeRequest {
            name: volume.name.clone(),
            capacity_range: CapacityRange::of(volume),
            volume_capabilities: VolumeCapability::all_of(volume, self.secrets),
            parameters: volume.parameters.clone(),
            secrets: self.secrets(),
            volume_content_source: (source != m::ContentSource::default()).then_some(source),
            accessibility_requirements: has_places
                .then_some(m::create_volume_request::TopologyRequirement { requisite, preferred }),
        };
        let response: m::CreateVolumeResponse = self.plugin.socket.call("Controller/CreateVolume", request).await?;
        Ok(CsiReply { volumes: response.volume.into_iter().map(Into::into).collect(), ..CsiReply::default() })
    }

    async fn validate(&self) -> CallResult {
        if !self.plugin.report.has_controller {
            return Ok(CsiReply::default());
        }
        let request = m::ValidateRequest {
            volume_id: self.id(),
            volume_context: self.volume.context.clone(),
            volume_capabilities: VolumeCapability::all_of(self.volume, self.secrets),
            parameters: self.volume.parameters.clone(),
            secrets: self.secrets(),
        };
        let response: m::ValidateResponse =
            self.plugin.socket.call("Controller/ValidateVolumeCapabilities", request).await?;
        // A plugin that cannot validate capabilities returns neither a confirmation nor a message.
        if response.confirmed.is_none() && !response.message.is_empty() {
            return Err(CsiFailure::refused(format!("ValidateVolumeCapabilities: {}", response.message)));
        }
        Ok(CsiReply::default())
    }

    async fn expand(&self) -> CallResult {
        let request = m::ControllerExpandRequest {
            volume_id: self.id(),
            capacity_range: CapacityRange::of(self.volume),
            secrets: self.secrets(),
            volume_capability: VolumeCapability::all_of(self.volume, self.secrets).into_iter().next(),
        };
        let response: m::ControllerExpandResponse =
            self.plugin.socket.call("Controller/ControllerExpandVolume", request).await?;
        let capacity = m::amount(response.capacity_bytes);
        Ok(CsiReply { capacity, needs_growing: response.node_expansion_required, ..CsiReply::default() })
    }

    async fn delete(&self) -> CallResult {
        let request = m::DeleteRequest { id: self.id(), secrets: self.secrets() };
        unless_missing(self.plugin.socket.call::<Empty>("Controller/DeleteVolume", request).await)?;
        Ok(CsiReply::default())
    }

    async fn snapshot(&self, name: String, parameters: BTreeMap<String, String>) -> CallResult {
        let request =
            m::CreateSnapshotRequest { source_volume_id: self.id(), name, secrets: self.secrets(), parameters };
        let response: m::SnapshotEntry = self.plugin.socket.call("Controller/CreateSnapshot", request).await?;
        Ok(CsiReply { snapshots: vec![response.into()], ..CsiReply::default() })
    }

    async fn attach(&self, attachment: &Attachment) -> CallResult {
        if !self.has(ControllerFeature::AttachDetach) {
            return Ok(CsiReply::default());
        }
        let capability = attachment.usage.capability;
        let request = m::ControllerPublishRequest {
            volume_id: self.id(),
            node_id: attachment.external_node_id.clone(),
            volume_capability: Some(VolumeCapability::of(capability, self.volume, self.secrets)),
            // By the mode, not by the first user: a writer may join the readers of a node.
            readonly: capability.access.is_read_only() && self.has(ControllerFeature::ReadOnlyAttach),
            secrets: self.secrets(),
            volume_context: self.volume.context.clone(),
        };
        let response: m::ControllerPublishResponse =
            self.plugin.socket.call_for_step("Controller/ControllerPublishVolume", &self.id(), request).await?;
        Ok(CsiReply { publish_context: Some(response.publish_context), ..CsiReply::default() })
    }

    async fn detach(&self, attachment: &Attachment) -> CallResult {
        // Detaches even if the plugin no longer lists the feature: a success may be the fence of a silent node.
        if attachment.has_controller {
            let node_id = attachment.external_node_id.clone();
            let request = m::ControllerUnpublishRequest { volume_id: self.id(), node_id, secrets: self.secrets() };
            // `NOT_FOUND` is a failure here: by the specification, the node may still have the volume.
            self.plugin
                .socket
                .call_for_step::<Empty>("Controller/ControllerUnpublishVolume", &self.id(), request)
                .await?;
        }
        Ok(CsiReply::default())
    }
}

/// Fails for a plugin that must not be asked to expand a volume while a node has it.
pub(crate) async fn require_online_expansion(plugin: &Plugin) -> Result<(), CsiFailure> {
    let own: m::Capabilities = plugin.socket.call("Identity/GetPluginCapabilities", Empty {}).await?;
    if own.expands_only_offline() {
        return Err(CsiFailure::refused("the plugin expands only volumes that no node has: stop its users first"));
    }
    Ok(())
}

/// For lists, `ABORTED` means that the token of the page is not valid.
fn list_failure(error: CallError) -> CsiFailure {
    match error.code {
        Code::Aborted => CsiFailure::refused(format!("{}: start the list again, without a token", error.failure)),
        _ => error.failure,
    }
}

pub(crate) async fn list_volumes(plugin: &Plugin, page: Page) -> CallResult {
    let request = m::ListRequest { max_entries: page.size, starting_token: page.token, ..m::ListRequest::default() };
    let response: m::ListVolumesResponse =
        plugin.socket.call("Controller/ListVolumes", request).await.map_err(list_failure)?;
    let volumes = response.entries.into_iter().map(|entry| {
        let status = entry.status.unwrap_or_default();
        let condition = status.volume_condition.unwrap_or_default();
        ExternalVolume {
            nodes: status.published_node_ids,
            is_abnormal: condition.abnormal,
            condition: condition.message,
            ..entry.volume.unwrap_or_default().into()
        }
    });
    Ok(CsiReply { volumes: volumes.collect(), next_token: response.next_token, ..CsiReply::default() })
}

pub(crate) async fn list_snapshots(plugin: &Plugin, page: Page, secrets: &VolumeSecrets) -> CallResult {
    let request = m::ListRequest {
        max_entries: page.size,
        starting_token: page.token,
        snapshot_id: page.snapshot_id,
        secrets: secrets.values.reveal().clone(),
    };
    let response: m::ListSnapshotsResponse =
        plugin.socket.call("Controller/ListSnapshots", request).await.map_err(list_failure)?;
    let snapshots = response.entries.into_iter().map(Into::into).collect();
    Ok(CsiReply { snapshots, next_token: response.next_token, ..CsiReply::default() })
}

pub(crate) async fn delete_snapshot(plugin: &Plugin, id: String, secrets: &VolumeSecrets) -> CallResult {
    let request = m::DeleteRequest { id, secrets: secrets.values.reveal().clone() };
    unless_missing(plugin.socket.call::<Empty>("Controller/DeleteSnapshot", request).await)?;
    Ok(CsiReply::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_call_of_a_deposed_leader_is_refused() {
        let on = |node: &str| Attachment { external_node_id: node.into(), ..Attachment::default() };
        let controllers = Controllers::default();
        let admitted = [("a", 7), ("a", 7), ("a", 6), ("b", 6)]
            .map(|(node, seen)| controllers.admit(&on(node), StateIndex(seen)).is_ok());
        assert_eq!(admitted, [true, true, false, true]);
    }
}
