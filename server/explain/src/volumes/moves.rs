//! What the users of a host volume wait for while it moves.

use orch_api::why::{Reason, ReasonCode};
use orch_model::HostVolume;
use orch_model::volume::MovePhase;
use orch_state::State;

use crate::command::{command, short_id};
use crate::reasons::Weight;

/// The move in progress, or else why the last has not taken place.
pub(crate) fn move_of(state: &State, volume: &HostVolume) -> Option<(Weight, Reason)> {
    let name = &volume.name;
    let id = short_id(&volume.id);
    let reason = |text, command| Reason { code: ReasonCode::Volume, text, command, ..Reason::default() };
    let status = command("volume status", &volume.namespace, &[&id]);
    let Some(moving) = volume.mobility.moving else {
        let failure = volume.mobility.failure.as_ref()?;
        return Some((Weight::Stuck, reason(format!("volume {name} has not moved: {}", failure.message), status)));
    };
    let node_name = |id| state.node(&id).map_or_else(|| short_id(&id), |node| node.described.name.clone());
    let target = node_name(moving.target);
    let is_silent =
        |id: &orch_model::NodeId| state.node(id).is_none_or(|node| node.status != orch_model::node::NodeStatus::Ready);
    if let Some(silent) = [volume.node_id, moving.target].into_iter().find(is_silent) {
        let text =
            format!("volume {name} is moving to node {target:?}, but node {:?} does not respond", node_name(silent));
        return Some((Weight::Stuck, reason(text, command("volume move -cancel", &volume.namespace, &[&id]))));
    }
    let text = match moving.phase {
        MovePhase::Copying if moving.is_of_drain => {
            format!(
                "volume {name} is copied to node {target:?}; its users stop after that, when their groups can spare them"
            )
        }
        MovePhase::Copying => format!("volume {name} is copied to node {target:?}"),
        MovePhase::Switching if state.users_of_volume(volume).next().is_none() => {
            format!("volume {name} is moving to node {target:?}, which has not confirmed its last changes yet")
        }
        MovePhase::Switching => format!(
            "volume {name} is moving to node {target:?}, which gets its last changes when its users have stopped"
        ),
    };
    Some((Weight::Waiting, reason(text, status)))
}
