//! Who may use the data in a storage system: the namespace that had it first, and management tokens.

use std::sync::Arc;

use orch_model::Namespace;
use orch_model::csi::calls::{CsiCall, CsiRequest, Page};
use orch_model::csi::{ControllerFeature, ExternalKey, ExternalKind, Ownership, VolumeSecrets};
use orch_state::State;

use super::{LIST, ask_controller};
use crate::call::Call;
use crate::control::Consistency;
use crate::error::{Error, Kind};

/// Fails unless the caller may use the data from `namespace`. Returns its owner, if it has one.
pub(super) async fn permit(
    call: &Call,
    namespace: &Namespace,
    data: &ExternalKey,
    secrets: &VolumeSecrets,
) -> Result<Option<Arc<Ownership>>, Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let recorded = view.csi_owner(data);
    let controller = view.csi_controller(&data.plugin_id);
    // Without a controller, the request below fails.
    let lists = controller.is_none_or(|(_, report)| report.controller.contains(&ControllerFeature::ListSnapshots));
    drop(view);
    if call.acl().is_management() {
        return Ok(recorded);
    }
    let owner = match recorded {
        None if data.kind == ExternalKind::Snapshot && lists => owner_of_source(call, data, secrets).await?,
        recorded => recorded,
    };
    if owner.as_ref().is_some_and(|owner| owner.namespace != *namespace) {
        let message =
            format!("Permission denied: the {data} belongs to another namespace, so this takes a management token");
        return Err(Error::new(Kind::Forbidden, message));
    }
    Ok(owner)
}

/// A snapshot has no record if an earlier release or the storage itself has made it. It then belongs to the owner of its volume.
async fn owner_of_source(
    call: &Call,
    snapshot: &ExternalKey,
    secrets: &VolumeSecrets,
) -> Result<Option<Arc<Ownership>>, Error> {
    let asked = CsiCall::ListSnapshots(Page { snapshot_id: snapshot.id.clone(), ..Page::default() });
    let request = CsiRequest { plugin_id: snapshot.plugin_id.clone(), secrets: secrets.clone(), call: asked };
    let action = "look up the owner of the snapshot";
    let reply = ask_controller(call, ControllerFeature::ListSnapshots, action, &[], request).await?;
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let found = reply.snapshots.iter().find(|it| it.id == snapshot.id);
    Ok(found.and_then(|it| view.csi_owner(&ExternalKey::volume(&snapshot.plugin_id, &it.source))))
}

/// Whether the caller may see an item of a plugin's list. The first of `keys` that has an owner decides.
pub(super) fn is_visible(call: &Call, state: &State, keys: &[ExternalKey]) -> bool {
    let acl = call.acl();
    let owner = || keys.iter().find_map(|key| state.csi_owner(key));
    acl.is_management() || owner().is_none_or(|owner| acl.allows(owner.namespace.as_str(), LIST))
}
