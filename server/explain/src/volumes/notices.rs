//! What keeps tasks from a host volume, and which copies it has left, as its nodes report it.

use orch_api::why::{Reason, ReasonCode};
use orch_model::node::NodeStatus;
use orch_model::volume::VolumeState;
use orch_model::{HostVolume, Node};
use orch_state::State;

use super::moves::move_of;
use crate::command::{command, short_id, status_command};

/// The condition of a volume, its move, and then its old copies.
pub fn volume_notices(state: &State, volume: &HostVolume) -> Vec<Reason> {
    let copies = state.nodes().flat_map(|node| {
        let own = node
            .described
            .volume_notices
            .iter()
            .filter(|notice| notice.volume == volume.id && !notice.kept_until.is_none());
        own.map(|notice| Reason {
            code: ReasonCode::Volume,
            text: format!("on node {:?}, {}", node.described.name, notice.text),
            until: notice.kept_until.into(),
            command: String::new(),
            remedy: None,
        })
    });
    let moving = volume.mobility.moving.and_then(|_| move_of(state, volume)).map(|(_, reason)| reason);
    condition(state, volume).into_iter().chain(moving).chain(copies).collect()
}

/// Why tasks cannot use a volume now, as a clause.
pub(crate) fn condition(state: &State, volume: &HostVolume) -> Option<Reason> {
    let reason = |text, command| Some(Reason { code: ReasonCode::Volume, text, command, ..Reason::default() });
    let delete = || command("volume delete -force", &volume.namespace, &[&short_id(&volume.id)]);
    let Some(node) = state.node(&volume.node_id) else { return reason("its node was purged".into(), delete()) };
    if volume.deleting {
        reason("it is being deleted".into(), String::new())
    } else if node.status != NodeStatus::Ready {
        reason(format!("its node {:?} is {}", node.described.name, node.status), status_command(node))
    } else if let Some(text) = reported(node, volume) {
        reason(text.to_owned(), String::new())
    } else if node
        .described
        .host_volumes
        .get(&volume.name)
        .and_then(|volume| volume.id)
        .is_some_and(|id| id != volume.id)
    {
        reason("its node has another volume of this name, which is listed once this one is deleted".into(), delete())
    } else if volume.state == VolumeState::Unavailable {
        reason(format!("its node {:?} does not list it", node.described.name), status_command(node))
    } else {
        None
    }
}

pub(crate) fn reported<'n>(node: &'n Node, volume: &HostVolume) -> Option<&'n str> {
    let mut notices = node.described.volume_notices.iter();
    notices.find(|notice| notice.volume == volume.id && notice.kept_until.is_none()).map(|notice| notice.text.as_str())
}
