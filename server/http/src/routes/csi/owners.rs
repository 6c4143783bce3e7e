//! Who may use the data in a storage system: the namespace that had it first, and management tokens.

use std::sync::Arc;

use orch_model::Namespace;
use orch_model::csi::calls::{CsiCall, CsiRequest, ExternalSnapshot, ExternalVolume, Page};
use orch_model::csi::{ControllerFeature, ExternalKey, ExternalKind, Ownership, VolumeSecrets};
use orch_state::State;

use super::{LIST, ask_controller};
use crate::call::Call;
use crate::control::Consistency;
use crate::error::{Error, Kind};

/// Items in a page of a plugin's list.
const PAGE_SIZE: u16 = 500;
/// The most pages that are searched for one item.
const MAX_PAGES: usize = 200;

/// Fails unless the caller may use the data from `namespace`. Returns its owner, if it has one.
pub(super) async fn permit(
    call: &Call,
    namespace: &Namespace,
    data: &ExternalKey,
    secrets: &VolumeSecrets,
) -> Result<Option<Arc<Ownership>>, Error> {
    let control = call.agent.control()?;
    let recorded = control.view(Consistency::Linearizable).await?.csi_owner(data);
    if call.acl().is_management() {
        return Ok(recorded);
    }
    let source = if recorded.is_some() { None } else { look_up_source(call, data, secrets).await? };
    let owners = owners(&*control.view(Consistency::Stale).await?, data, source.as_ref());
    if owners.iter().any(|owner| owner.namespace != *namespace) {
        let message =
            format!("Permission denied: the {data} belongs to another namespace, so this takes a management token");
        return Err(Error::new(Kind::Forbidden, message));
    }
    Ok(owners.into_iter().next())
}

/// Whether the caller may see an item of a plugin's list.
pub(super) fn is_visible(call: &Call, state: &State, data: &ExternalKey, source: Option<&ExternalKey>) -> bool {
    let acl = call.acl();
    acl.is_management() || owners(state, data, source).iter().all(|owner| acl.allows(owner.namespace.as_str(), LIST))
}

/// The namespaces that data may belong to.
///
/// Data has no record if an earlier release or the storage has made it, or if the plugin's answer was lost. It then belongs to
/// the owner of its source.
fn owners(state: &State, data: &ExternalKey, source: Option<&ExternalKey>) -> Vec<Arc<Ownership>> {
    if let Some(owner) = state.csi_owner(data) {
        return vec![owner];
    }
    // Some plugins take the ID of a volume for that of a snapshot, and the other way round.
    let other_kind = if data.kind == ExternalKind::Volume { ExternalKind::Snapshot } else { ExternalKind::Volume };
    let inherited = source.into_iter().flat_map(|source| owners_of_copies(state, source));
    inherited.chain(state.csi_owner(&data.with_kind(other_kind))).collect()
}

/// The owner of `source`, and the owner of a deleted volume with the same ID.
fn owners_of_copies(state: &State, source: &ExternalKey) -> impl Iterator<Item = Arc<Ownership>> {
    let deleted = (source.kind == ExternalKind::Volume).then(|| source.with_kind(ExternalKind::DeletedVolume));
    state.csi_owner(source).into_iter().chain(deleted.and_then(|key| state.csi_owner(&key)))
}

pub(super) fn source_of_volume(plugin: &str, volume: &ExternalVolume) -> Option<ExternalKey> {
    ExternalKey::source(plugin, &volume.snapshot_id, &volume.clone_id)
}

pub(super) fn source_of_snapshot(plugin: &str, snapshot: &ExternalSnapshot) -> Option<ExternalKey> {
    ExternalKey::source(plugin, "", &snapshot.source)
}

/// Asks the plugin what the data was copied from, if it can list such data.
async fn look_up_source(
    call: &Call,
    data: &ExternalKey,
    secrets: &VolumeSecrets,
) -> Result<Option<ExternalKey>, Error> {
    let plugin = &data.plugin_id;
    let is_snapshot = data.kind == ExternalKind::Snapshot;
    let feature = if is_snapshot { ControllerFeature::ListSnapshots } else { ControllerFeature::ListVolumes };
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    // A plugin with snapshots has a controller. While that is away, the request below fails.
    let lists = view.csi_controller(plugin).map_or(is_snapshot, |(_, report)| report.controller.contains(&feature));
    drop(view);
    if !lists {
        return Ok(None);
    }
    let mut token = String::new();
    for _ in 0..MAX_PAGES {
        let asked = if is_snapshot {
            CsiCall::ListSnapshots(Page { token, snapshot_id: data.id.clone(), ..Page::default() })
        } else {
            CsiCall::ListVolumes(Page { token, size: PAGE_SIZE.into(), ..Page::default() })
        };
        let request = CsiRequest { plugin_id: plugin.clone(), secrets: secrets.clone(), call: asked };
        let reply = ask_controller(call, feature, "look up the owner of the data", &[], request).await?;
        if let Some(volume) = reply.volumes.iter().find(|volume| volume.id == data.id) {
            return Ok(source_of_volume(plugin, volume));
        }
        if let Some(snapshot) = reply.snapshots.iter().find(|snapshot| snapshot.id == data.id) {
            return Ok(source_of_snapshot(plugin, snapshot));
        }
        if reply.next_token.is_empty() {
            return Ok(None);
        }
        token = reply.next_token;
    }
    let message = format!(
        "Permission denied: the plugin's list is too long to find the {data}, so this takes a management token"
    );
    Err(Error::new(Kind::Forbidden, message))
}

/// Fails if a plugin has answered a creation with a copy of another namespace's data, which had that name already.
pub(super) async fn require_own_copy(
    call: &Call,
    namespace: &Namespace,
    asked: Option<ExternalKey>,
    answered: Option<ExternalKey>,
) -> Result<(), Error> {
    let Some(source) = answered.filter(|source| Some(source) != asked.as_ref()) else { return Ok(()) };
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    if owners_of_copies(&view, &source).all(|owner| owner.namespace == *namespace) {
        return Ok(());
    }
    Err(Error::new(Kind::Conflict, "the data of that name belongs to another namespace: use another name"))
}
