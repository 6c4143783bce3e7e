//! Deleting, forgetting and detaching CSI volumes.

use std::time::Duration;

use orch_model::NodeId;
use orch_model::csi::calls::VolumeAction;
use orch_model::csi::{Attachment, ControllerFeature, CsiVolume, VolumeKey};
use orch_node_api::calls;
use orch_state::commands::{ChangeCsiVolume, ForceDetach};
use orch_state::{Command, State};
use tokio::time::Instant;

use super::{ask_controller, controller, current, failed, given_secrets, owners, secrets_of};
use crate::Response;
use crate::call::Call;
use crate::call::write::new_seed;
use crate::control::{Consistency, Scope};
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};
use crate::protocol::ids;

/// How long a volume whose users were stopped may take to become free. Scripts delete it right after `job stop`.
const RELEASE_WAIT: Duration = Duration::from_secs(10);

pub(super) async fn deregister(call: Call, id: String) -> Result<Response, Error> {
    let force = call.params.flag("force")?.unwrap_or(false);
    let key = current(&call, &id).await?.key.clone();
    if !force {
        await_release(&call, &key).await?;
    }
    let index = call.propose(Command::ChangeCsiVolume(ChangeCsiVolume::Forget { key, force })).await?.index;
    Ok(call.done_at(index))
}

/// The state refuses new users before the plugin is asked, and refuses the deletion while there are any.
pub(super) async fn delete(call: Call, id: String) -> Result<Response, Error> {
    const ACTION: &str = "delete volumes";
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let control = call.agent.control()?;
    let volume = current(&call, &id).await?;
    let request =
        calls::csi::about(&volume, secrets_of(&call, &volume)?.with(given_secrets(&call)), VolumeAction::Delete);
    let change = |change| call.propose(Command::ChangeCsiVolume(change));
    owners::permit(&call, &volume.key.namespace, &volume.external_key(), &request.secrets).await?;
    await_release(&call, &volume.key).await?;
    let view = control.view(Consistency::Stale).await?;
    let node = controller(&view, &volume.plugin_id, ControllerFeature::CreateDelete, ACTION, &volume.topologies)?;
    drop(view);
    change(ChangeCsiVolume::BeginDelete(volume.key.clone())).await?;
    if let Err(failure) = calls::csi::ask_node(&**control, node, &request).await {
        // After a call without an answer, the data may be gone, and the volume stays unusable.
        if failure.is_final && !volume.deleting {
            change(ChangeCsiVolume::AbortDelete(volume.key.clone())).await?;
        }
        return Err(failed("delete the volume", &failure));
    }
    let removal = ChangeCsiVolume::Deleted(volume.key.clone());
    Ok(call.done_at(change(removal).await?.index))
}

/// Waits a moment while a volume is only held by allocations that are stopping, or by their attachments.
async fn await_release(call: &Call, key: &VolumeKey) -> Result<(), Error> {
    let control = call.agent.control()?;
    let deadline = Instant::now() + RELEASE_WAIT;
    loop {
        let view = control.view(Consistency::Stale).await?;
        let is_free = view.csi_users(key).next().is_none() && view.attachments_of(key).next().is_none();
        let stays = |alloc: &orch_model::Allocation| {
            !alloc.is_terminal() && view.job(&alloc.job_key()).is_some_and(|job| !job.stop)
        };
        if is_free || view.csi_users(key).any(|(alloc, _)| stays(alloc)) || Instant::now() >= deadline {
            return Ok(());
        }
        let seen = view.last_index();
        drop(view);
        control.wait(&[Scope::CsiVolume(key.clone())], seen, deadline).await;
    }
}

pub(super) async fn detach(call: Call, id: String) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    if call.params.get("node").is_empty() {
        return Err(Error::invalid("detach requires node ID"));
    }
    let node_id = ids::parse(call.params.get("node"), "node not found")?;
    let volume = current(&call, &id).await?;
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let stray = unrecorded(&view, &volume, node_id);
    let seen = view.last_index();
    drop(view);
    if let Some(attachment) = stray {
        let action = VolumeAction::Detach { attachment: attachment.into(), seen };
        let request = calls::csi::about(&volume, secrets_of(&call, &volume)?, action);
        // The data of another namespace may be attached to the node under its other ID.
        owners::permit(&call, &volume.key.namespace, &volume.external_key(), &request.secrets).await?;
        ask_controller(&call, ControllerFeature::AttachDetach, "detach the volume", &volume.topologies, request)
            .await?;
        return Ok(call.done_at(seen));
    }
    let command = ForceDetach { volume: volume.key.clone(), node_id, seed: new_seed() };
    Ok(call.done_at(call.propose(Command::ForceDetach(command)).await?.index))
}

/// The attachment that the storage may have although the state has none, as after the restore of a backup.
fn unrecorded(state: &State, volume: &CsiVolume, node_id: NodeId) -> Option<Attachment> {
    let external_node_id = state.node(&node_id)?.described.csi_node_plugin(&volume.plugin_id)?.node.id.clone();
    // A machine that was set up anew is another node with the same external ID.
    let is_recorded = state
        .attachments_of(&volume.key)
        .any(|attachment| attachment.node_id == node_id || attachment.external_node_id == external_node_id);
    // Without a node, the call would detach the volume from all.
    let is_possible = volume.needs_attaching && !external_node_id.is_empty() && !is_recorded;
    let volume = volume.key.clone();
    is_possible.then(|| Attachment { volume, node_id, external_node_id, has_controller: true, ..Attachment::default() })
}
