//! The data that lives only on one node: volumes, host paths and sticky disks.

use std::collections::BTreeSet;

use orch_model::apps::DataStore;
use orch_model::{Allocation, JobKey, Namespace, NodeId};
use orch_scheduler::MovedVolume;
use orch_state::State;

use crate::command::{command, short_id};

/// Sentences of one answer. A node may have thousands of volumes.
const MAX_NAMED: usize = 100;

/// A sentence for each place with data on `node`, apart from the volumes that are `moved` away.
pub fn data_on_node(
    state: &State,
    node: &NodeId,
    moved: &[MovedVolume],
    is_visible: &dyn Fn(&Namespace) -> bool,
) -> Vec<String> {
    let moved: BTreeSet<_> = moved.iter().map(|moved| moved.volume.id).collect();
    let mut sentences = Vec::new();
    let mut has_hidden = false;
    for volume in state.host_volumes_of_node(node).filter(|volume| !volume.deleting && !moved.contains(&volume.id)) {
        if is_visible(&volume.namespace) {
            let export = command("volume export", &volume.namespace, &[&short_id(&volume.id), "data.tar.zst"]);
            sentences.push(format!("Volume {:?} stays on the node. To save it: {export}", volume.name));
        } else {
            has_hidden = true;
        }
    }
    let mut of_jobs = BTreeSet::new();
    // A periodic job between its launches, and a stopped one, have only ended allocations.
    for alloc in state.allocs_of_node(node) {
        if !state.is_latest(alloc) || state.job(&alloc.job_key()).is_none() {
            continue;
        }
        let places = besides_volumes(state, alloc);
        if is_visible(&alloc.job.namespace) {
            of_jobs.extend(places);
        } else {
            has_hidden |= !places.is_empty();
        }
    }
    sentences.extend(of_jobs);
    let mut sentences = capped(sentences);
    if has_hidden {
        sentences.push("Data of namespaces that this token may not read stays on the node".to_owned());
    }
    sentences
}

/// What it writes to besides created and registered volumes.
fn besides_volumes(state: &State, alloc: &Allocation) -> Vec<String> {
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

/// A sentence for each place where a job, or one of its children, has written data.
pub fn data_of_job(state: &State, job: &JobKey) -> Vec<String> {
    let keys = state.children_of(job).map(|child| child.job.key()).chain([job.clone()]);
    let mut sentences = BTreeSet::new();
    for key in keys {
        for alloc in state.allocs_of_job(&key).filter(|alloc| state.is_latest(alloc)) {
            let Some(node) = state.node(&alloc.node_id).map(|node| &node.described.name) else { continue };
            let lead = format!("Job {:?} has data only on node {node:?}", job.job_id.as_str());
            for used in alloc.data_uses() {
                if !matches!(used.store, DataStore::CsiVolume(..)) {
                    sentences.insert(format!("{lead}, in {}", used.store));
                }
            }
            if alloc.task_group().is_some_and(|group| group.has_sticky_disk()) {
                sentences.insert(format!(
                    "{lead}, on the sticky disk of {:?}, which lasts only until the job is collected",
                    alloc.name()
                ));
            }
        }
    }
    capped(sentences.into_iter().collect())
}

fn capped(mut sentences: Vec<String>) -> Vec<String> {
    if sentences.len() > MAX_NAMED {
        let more = sentences.split_off(MAX_NAMED).len();
        sentences.push(format!("And {more} more places have data"));
    }
    sentences
}
