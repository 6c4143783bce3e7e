//! Why an allocation does not have its CSI volume yet, and which command ends the wait.

use std::collections::BTreeSet;

use orch_api::why::{Reason, ReasonCode};
use orch_model::allocation::{EventCode, TaskRunState};
use orch_model::csi::{Attachment, AttachmentState, CsiAsk, FENCES_ADVICE, Protocol};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Job, Namespace};
use orch_state::State;
use orch_state::csi_fit::{NodeRefusal, VolumeRefusal, has_one_writer, reaches};

use crate::command::{command, short_id, status_command};

fn reason(text: String, command: String) -> Reason {
    Reason { code: ReasonCode::Volume, text, command, ..Reason::default() }
}

fn plugin_status(plugin: &str) -> String {
    command("plugin status", &Namespace::new(Namespace::DEFAULT), &[plugin])
}

fn node_name(state: &State, attachment: &Attachment) -> String {
    state.node(&attachment.node_id).map_or_else(|| short_id(&attachment.node_id), |node| node.described.name.clone())
}

fn detach_command(attachment: &Attachment) -> String {
    command("volume detach", &attachment.volume.namespace, &[&attachment.volume.id, &short_id(&attachment.node_id)])
}

/// What an attachment waits for, as a part of a sentence; `None` if it is at rest.
pub fn attachment_wait(state: &State, attachment: &Attachment) -> Option<Reason> {
    let plugin = &state.csi_volume(&attachment.volume)?.plugin_id;
    let has_plugin =
        state.node(&attachment.node_id).is_some_and(|node| node.described.csi_node_plugin(plugin).is_some());
    let is_failing = !attachment.failure.is_empty();
    let or_failure = |usual: &str| if is_failing { attachment.failure.clone() } else { usual.to_owned() };
    let if_failing = |command: String| if is_failing { command } else { String::new() };
    Some(match (attachment.state, attachment.away_since) {
        (AttachmentState::Attached, _) => return None,
        (AttachmentState::Attaching, _) if is_failing && state.meta().restored.is_some() => {
            let detach = command("volume detach", &attachment.volume.namespace, &[&attachment.volume.id, "NODE"]);
            let text = format!("{}; if a node has had it since before the restore, run `{detach}`", attachment.failure);
            reason(text, plugin_status(plugin))
        }
        (AttachmentState::Detaching, _) if is_failing => {
            let text = format!("{}; skip this call by hand only if nothing there writes to it", attachment.failure);
            reason(text, detach_command(attachment))
        }
        (AttachmentState::Attaching | AttachmentState::Detaching, _) => {
            reason(or_failure("the controller is at work"), if_failing(plugin_status(plugin)))
        }
        (AttachmentState::Releasing, None) if !has_plugin => {
            reason(format!("the plugin {plugin:?} has to run there to unmount it"), plugin_status(plugin))
        }
        (AttachmentState::Releasing, None) if is_failing => {
            let text = format!("{}; detach it by hand only if nothing there writes to it any more", attachment.failure);
            reason(text, detach_command(attachment))
        }
        (AttachmentState::Releasing, None) => reason("the node unmounts it".into(), String::new()),
        (AttachmentState::Releasing, Some(_)) => {
            let fence = match (state.is_fenced_by_storage(attachment), attachment.stops_after_loss) {
                (true, _) => {
                    "the storage takes the volume away once it has been down for csi_force_detach_after".to_owned()
                }
                (false, Some(limit)) => format!("the volume moves when it has been silent for {limit}"),
                (false, None) if attachment.has_controller && state.csi_plugin_fences(plugin).is_none() => {
                    format!("it may still write; {FENCES_ADVICE}")
                }
                (false, None) => "it may still write".to_owned(),
            };
            let text = format!("the node does not respond, and {fence}; detach it by hand only if that machine is off");
            reason(text, detach_command(attachment))
        }
    })
}

/// A notice for the job of a controller that detaches volumes with one writer, until it says whether that is a fence.
pub(crate) fn undeclared_fence(state: &State, job: &Job) -> Option<Reason> {
    let is_needed = |id: &str| {
        state.csi_volumes().any(|volume| volume.plugin_id == id && volume.needs_attaching && has_one_writer(volume))
    };
    let controllers: BTreeSet<_> =
        job.csi_plugins().filter(|plugin| plugin.role().controls()).map(|plugin| plugin.id.as_str()).collect();
    let plugin = controllers.into_iter().find(|id| is_needed(id) && state.csi_plugin_fences(id).is_none())?;
    let text = format!(
        "The volumes of the CSI plugin {plugin:?} do not leave a node that has failed: {FENCES_ADVICE}, and otherwise `fences = false`"
    );
    Some(reason(text, plugin_status(plugin)))
}

/// Why a node has not mounted a volume that is attached to it, as the tasks that wait for it have reported.
pub fn mount_wait(state: &State, attachment: &Attachment) -> Option<Reason> {
    state.users_of_attachment(attachment).find_map(|user| {
        let waiting = user.tasks.iter().filter(|task| task.state == TaskRunState::Pending);
        let mut waits = waiting.filter_map(|task| task.events.last()?.diagnosis.as_deref());
        let wait = waits.find(|wait| wait.code == EventCode::AwaitsVolume && *wait.name == *attachment.volume.id)?;
        let plugin = &state.csi_volume(&attachment.volume)?.plugin_id;
        Some(reason(wait.detail.to_string(), wait_command(state, user).unwrap_or_else(|| plugin_status(plugin))))
    })
}

/// Why the node of an allocation may not mount a volume yet. The text follows the name of the volume.
pub fn volume_wait(state: &State, alloc: &Allocation, ask: &CsiAsk) -> Reason {
    let own = || state.attachment(&ask.key, alloc.node_id).filter(|own| own.serves(ask.usage));
    let Some(attachment) = state.blocking_attachment(&ask.key, alloc.node_id, ask.usage).or_else(own) else {
        let plugin = state.csi_volume(&ask.key).map_or("", |volume| &volume.plugin_id);
        return reason(format!("the plugin {plugin:?} is not healthy on this node"), plugin_status(plugin));
    };
    let node = node_name(state, attachment);
    let step = attachment.state.as_str();
    if let Some(Reason { text, command, .. }) = attachment_wait(state, attachment) {
        return reason(format!("it is {step} on node {node:?}: {text}"), command);
    }
    if let Some(other) = state.possible_writer(attachment).filter(|_| attachment.node_id == alloc.node_id) {
        let text = format!("node {:?} may have mounted it after the restored backup was made", other.described.name);
        if other.status == NodeStatus::Ready {
            return reason(format!("{text}, and is stopping what the backup does not know"), status_command(other));
        }
        let text = format!("{text}, and does not respond; purge it only if that machine is off");
        return reason(text, format!("orch node purge {}", short_id(&other.id)));
    }
    let user = state.users_of_attachment(attachment).next().map(|user| short_id(&user.id)).unwrap_or_default();
    if attachment.away_since.is_some() {
        let text = format!(
            "allocation {user} has it on node {node:?}, which does not respond; detach it only if that machine is off"
        );
        return reason(text, detach_command(attachment));
    }
    reason(
        format!("allocation {user} still has it on node {node:?}"),
        command("alloc status", &ask.key.namespace, &[&user]),
    )
}

/// The command that ends the wait of an allocation for one of its volumes, if there is one.
pub(crate) fn wait_command(state: &State, alloc: &Allocation) -> Option<String> {
    let is_granted = |ask: &CsiAsk| state.granted_attachment(ask, alloc.node_id).is_some();
    let ask = alloc.csi_volumes().find(|ask| !alloc.is_terminal() && !is_granted(ask))?;
    Some(volume_wait(state, alloc, &ask).command).filter(|command| !command.is_empty())
}

/// Why no node can give a volume to a new allocation of `own_job`, as the end of a sentence.
pub(crate) fn unavailable(state: &State, ask: &CsiAsk, own_job: &orch_model::JobKey) -> Option<Reason> {
    let id = &ask.key.id;
    let namespace = &ask.key.namespace;
    let status = command("volume status", namespace, &[id]);
    let volume = match state.usable_volume(ask, None) {
        Ok(volume) => volume,
        Err(VolumeRefusal::Missing) => {
            return Some(reason(
                format!("the CSI volume {id} does not exist"),
                command("volume create", namespace, &["FILE"]),
            ));
        }
        Err(VolumeRefusal::Deleting) => return Some(reason(format!("volume {id} is being deleted"), status)),
        Err(VolumeRefusal::Unsupported) => {
            return Some(reason(
                format!("volume {id} does not offer {}: set `access_mode`", ask.usage.capability),
                status,
            ));
        }
        Err(VolumeRefusal::SecondId) => {
            let text =
                format!("volume {id} cannot be kept to one writer, because it is also registered under another ID");
            return Some(reason(text, command("volume status", namespace, &["-type=csi"])));
        }
        // Its replacement would be placed beside it.
        Err(VolumeRefusal::Taken(user)) if user.job_key() == *own_job && user.transition.migrate => {
            state.csi_volume(&ask.key)?
        }
        Err(VolumeRefusal::Taken(user)) => {
            let text = format!("allocation {} of job {:?} uses volume {id}", short_id(&user.id), user.job.id.as_str());
            return Some(reason(text, status));
        }
    };
    let nodes = || state.nodes().filter(|node| node.is_ready()).map(|node| reaches(node, volume));
    let plugin = &volume.plugin_id;
    if nodes().any(|verdict| verdict.is_ok()) || nodes().next().is_none() {
        None
    } else if nodes().any(|verdict| verdict == Err(NodeRefusal::Topology)) {
        Some(reason(format!("no ready node with the plugin {plugin:?} is in a topology of volume {id}"), status))
    } else {
        let hint = Protocol::requirements_hint(plugin);
        let command = if hint.is_empty() { plugin_status(plugin) } else { "orch node status".to_owned() };
        Some(reason(format!("the plugin {plugin:?} of volume {id} is healthy on no ready node{hint}"), command))
    }
}
