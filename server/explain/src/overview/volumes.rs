//! The problems of host volumes: each is expected to be on its node, also while nothing uses it.

use orch_api::overview::ClusterProblem;
use orch_model::node::NodeStatus;
use orch_model::volume::VolumeState;
use orch_model::{HostVolume, Namespace, Nanos, Timestamp};
use orch_state::State;

use super::cluster::failing;
use super::severity::Severity;
use crate::command::{command, short_id};
use crate::volumes::notices::condition;

/// Time for a node to create a volume, and to report it.
const CREATION: Nanos = Nanos::from_secs(45);

pub(super) fn problems(
    state: &State,
    is_wanted: &dyn Fn(&Namespace) -> bool,
    now: Timestamp,
) -> Vec<(Severity, ClusterProblem)> {
    let mut problems = Vec::new();
    for volume in state.host_volumes().filter(|volume| is_wanted(&volume.namespace)) {
        problems.extend(switch_to(state, volume).map(|problem| (Severity::SwitchedVolume, problem)));
        // A node that is away is a problem of its own.
        let is_away = state.node(&volume.node_id).is_some_and(|node| node.status != NodeStatus::Ready);
        if is_away || volume.deleting || volume.mobility.moving.is_some() {
            continue;
        }
        let cause = match condition(state, volume) {
            Some(reason) => reason.text,
            None if volume.state == VolumeState::Pending && now.since(volume.modify_time) >= CREATION => {
                "its node has not created it".to_owned()
            }
            None => continue,
        };
        let text = format!("Tasks cannot use the volume: {cause}");
        let problem = ClusterProblem {
            namespace: volume.namespace.to_string(),
            id: volume.id.to_string(),
            page: "storage".to_owned(),
            command: command("volume status", &volume.namespace, &["-type=host", &short_id(&volume.id)]),
            ..failing("volume", &volume.name, "Volume is unavailable", &text)
        };
        problems.push((Severity::UnavailableVolume, problem));
    }
    problems
}

/// The problem of an instance that has written to another volume of this name, while that one exists.
fn switch_to(state: &State, volume: &HostVolume) -> Option<ClusterProblem> {
    let (user, former) = state.users_of_volume(volume).find_map(|user| {
        let inherited = user.inherits.as_ref().filter(|inherited| inherited.other_volumes.contains(&volume.name))?;
        let former = state.host_volumes_of_node(&inherited.data.location?.node).find(|other| {
            other.id != volume.id && other.name == volume.name && other.namespace == volume.namespace && !other.deleting
        })?;
        Some((user, former))
    })?;
    let node_of = |volume: &HostVolume| state.node(&volume.node_id).map_or("", |node| &node.described.name);
    let text = format!(
        "{} runs on the volume of node {:?}, but wrote to the one of node {:?} before. Delete the one that you do not need",
        user.name(),
        node_of(volume),
        node_of(former)
    );
    Some(ClusterProblem {
        namespace: volume.namespace.to_string(),
        id: volume.id.to_string(),
        page: "storage".to_owned(),
        command: command("volume status", &volume.namespace, &["-type=host", &short_id(&former.id)]),
        ..failing("volume", &volume.name, "Runs without its data", &text)
    })
}
