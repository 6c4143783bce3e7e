//! The data that lives only on a node, and that a drain leaves there.

use std::collections::BTreeSet;

use orch_model::apps::DataStore;
use orch_model::{Allocation, Namespace, NodeId};
use orch_scheduler::SimulatedDrain;
use orch_state::State;

use crate::command::{command, short_id};

/// Sentences of one drain. A node may have thousands of volumes.
const MAX_NAMED: usize = 100;

/// A sentence for each volume, path and sticky disk in the namespaces that `is_visible` accepts. `before` has no drain yet.
pub fn left_behind(
    before: &State,
    node: &NodeId,
    drain: &SimulatedDrain,
    is_visible: &dyn Fn(&Namespace) -> bool,
) -> Vec<String> {
    let moved: BTreeSet<_> = drain.volumes.iter().map(|moved| moved.volume.id).collect();
    let mut sentences = Vec::new();
    for volume in before.host_volumes_of_node(node) {
        if is_visible(&volume.namespace) && !volume.deleting && !moved.contains(&volume.id) {
            let export = command("volume export", &volume.namespace, &[&short_id(&volume.id), "data.tar.zst"]);
            sentences.push(format!("Volume {:?} stays on the node. To save it: {export}", volume.name));
        }
    }
    let mut of_jobs = BTreeSet::new();
    // A periodic job between its launches, and a stopped one, have only ended allocations.
    for alloc in before.allocs_of_node(node).filter(|alloc| is_visible(&alloc.job.namespace)) {
        if before.is_latest(alloc) && before.job(&alloc.job_key()).is_some() {
            of_jobs.extend(data_of(before, alloc));
        }
    }
    sentences.extend(of_jobs);
    let more = sentences.len().saturating_sub(MAX_NAMED);
    sentences.truncate(MAX_NAMED);
    sentences.extend((more > 0).then(|| format!("And {more} more places with data stay on the node")));
    sentences
}

/// What it writes to besides created and registered volumes.
fn data_of(state: &State, alloc: &Allocation) -> Vec<String> {
    let job = alloc.job.submitted_id();
    let node = state.node(&alloc.node_id).map(|node| &node.described);
    let mut places = Vec::new();
    for used in alloc.data_uses() {
        let stays = match &used.store {
            DataStore::HostVolume(_, name) => node.is_some_and(|node| node.configured_volume(name).is_some()),
            DataStore::Path(_) | DataStore::EngineVolume(_) => true,
            DataStore::CsiVolume(..) => false,
        };
        if stays {
            places.push(format!("Job {job:?} writes to {}, which stays on the node", used.store));
        }
    }
    if alloc.task_group().is_some_and(|group| group.has_sticky_disk() && !group.has_migrating_disk()) {
        places.push(format!(
            "The sticky disk of {:?} stays on the node, because it lacks `migrate = true`",
            alloc.name()
        ));
    }
    places
}
