//! Host volumes: the permission to mount them, and warnings of volumes with the same name or with a second writer.

use std::collections::BTreeSet;

use orch_acl::Acl;
use orch_model::job::{JobType, TaskGroup, VolumeRequest};
use orch_model::volume::VolumeAsk;
use orch_model::{Allocation, Job, Node};
use orch_state::{RULES_WITH_STATED_ACCESS, State};

use super::Denial;
use crate::inputs::Inputs;

pub(super) fn permit(submitter: &Acl, job: &Job) -> Result<(), Denial> {
    for group in &job.task_groups {
        for (name, volume) in group.volumes.iter().filter(|(_, volume)| volume.r#type != "csi") {
            let mut mounts = group.tasks.iter().flat_map(|task| &task.volume_mounts);
            // Such a mount can write even if the volume is read-only.
            let propagates = mounts.any(|mount| mount.volume == *name && mount.propagation_mode == "bidirectional");
            if !submitter.allows_host_volume(&volume.source, volume.read_only && !propagates) {
                return Err(Denial::default());
            }
        }
    }
    Ok(())
}

/// Gives host volumes the default modes as the stored job words them, where another wording would count as a change.
pub(super) fn keep_stored_modes(&Inputs { state, .. }: &Inputs<'_>, job: &mut Job) {
    let Some(stored) = state.job(&job.key()) else { return };
    if state.rules() < RULES_WITH_STATED_ACCESS {
        // An older server would replace the allocations.
        job.word_volumes_like(stored, |_, _| true);
    } else {
        job.word_volumes_like(stored, VolumeRequest::omits_modes_of);
    }
}

/// The warnings do not name jobs of other namespaces.
pub(super) fn warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let mut warnings = BTreeSet::new();
    for group in &job.task_groups {
        for ask in group.host_volumes(&job.namespace, 0).filter(|ask| !ask.read_only) {
            let found = [
                namesakes(state, job, group, &ask),
                second_writer(state, job, group, &ask),
                blocked_migration(job, group, &ask),
                blocked_canary(state, job, group, &ask),
            ];
            let place = |text| format!("group {:?} > volume {:?}: {text}", group.name, ask.source);
            warnings.extend(found.into_iter().flatten().map(place));
        }
    }
    warnings.into_iter().collect()
}

fn nodes_with<'a>(state: &'a State, name: &str) -> impl Iterator<Item = &'a Node> + use<'a> {
    let usage = state.usage();
    usage.rows_with_volume(name).iter().filter_map(move |row| usage.at(*row)?.node.as_deref())
}

fn namesakes(state: &State, job: &Job, group: &TaskGroup, ask: &VolumeAsk) -> Option<String> {
    if ask.sticky || matches!(job.kind(), Some(JobType::System | JobType::Sysbatch)) {
        return None;
    }
    let volumes = nodes_with(state, &ask.source).flat_map(|node| state.host_volumes_of_node(&node.id));
    let count = volumes.filter(|volume| volume.name == ask.source && volume.namespace == ask.namespace).count();
    // `per_alloc` excludes `sticky`.
    let advice = if is_shared(job, group, ask) {
        "set `sticky = true` to bind it to the first"
    } else {
        "keep only one of them"
    };
    (count > 1).then(|| {
        format!(
            "{count} nodes have a volume of this name, each with data of its own, and an instance that cannot stay on \
             its node starts on another: {advice}"
        )
    })
}

/// Whether all instances of a group ask for the same volume.
fn is_shared(job: &Job, group: &TaskGroup, ask: &VolumeAsk) -> bool {
    group.host_volumes(&job.namespace, 1).any(|other| other.source == ask.source)
}

/// The old version of a service runs until its migration has completed, so the two cannot take turns as the single writer.
fn blocked_migration(job: &Job, group: &TaskGroup, ask: &VolumeAsk) -> Option<String> {
    if job.is_batch() || group.ends_on_success() {
        return None;
    }
    let is_rival = |other: VolumeAsk| {
        other.source == ask.source && !other.read_only && (ask.is_single_writer() || other.is_single_writer())
    };
    let mut awaited = group
        .depends_on
        .iter()
        .filter(|dependency| dependency.job.is_empty())
        .filter_map(|dependency| job.group(&dependency.group));
    let migration = awaited.find(|other| other.host_volumes(&job.namespace, 0).any(is_rival))?;
    Some(format!(
        "in an update, group {:?} waits for this volume while the old version waits for that group: use `single-node-writer`, or a \
         `prestart` task",
        migration.name
    ))
}

/// A canary runs beside the old version, which keeps the only place for a writer.
fn blocked_canary(state: &State, job: &Job, group: &TaskGroup, ask: &VolumeAsk) -> Option<String> {
    let has_canaries = group.update.as_ref().is_some_and(|update| update.canary() > 0);
    if job.kind() != Some(JobType::Service) || !has_canaries || !ask.is_single_writer() {
        return None;
    }
    let volumes = nodes_with(state, &ask.source).flat_map(|node| state.host_volumes_of_node(&node.id));
    let count = volumes.filter(|volume| volume.name == ask.source && volume.namespace == ask.namespace).count();
    let has_spare = !ask.sticky && i64::try_from(count).unwrap_or(i64::MAX) > group.count;
    (count > 0 && !has_spare).then(|| {
        "a canary is never placed, because the old version remains the single writer: remove `canary`".to_owned()
    })
}

/// Warns of a second writer on a volume of an agent's configuration. The servers count writers only for dynamic volumes.
fn second_writer(state: &State, job: &Job, group: &TaskGroup, ask: &VolumeAsk) -> Option<String> {
    let is_configured = |node: &&Node| node.described.configured_volume(&ask.source).is_some();
    let mut nodes = nodes_with(state, &ask.source).filter(is_configured).peekable();
    nodes.peek()?;
    let is_rival = |alloc: &Allocation| {
        let mut written = alloc.host_volumes().filter(|other| other.source == ask.source && !other.read_only);
        !alloc.is_terminal() && written.any(|other| ask.is_single_writer() || other.is_single_writer())
    };
    let key = job.key();
    let mut allocs = nodes.flat_map(|node| state.allocs_of_node(&node.id));
    if let Some(rival) = allocs.find(|alloc| is_rival(alloc) && alloc.job_key() != key) {
        let name = if rival.job.namespace == job.namespace {
            format!("job {:?}", rival.job.id.as_str())
        } else {
            "another job".into()
        };
        return Some(format!(
            "{name} writes to it, too. On a volume of the agent's configuration, `single-node-single-writer` does not \
             keep two jobs apart: use `orch volume register` instead"
        ));
    }
    let has_canaries = group.update.as_ref().is_some_and(|update| update.canary() > 0);
    let has_several =
        job.kind() == Some(JobType::Service) && has_canaries || group.count > 1 && is_shared(job, group, ask);
    (ask.is_single_writer() && has_several).then(|| {
        "with `single-node-single-writer`, a second allocation on the same node waits until the first has ended"
            .to_owned()
    })
}
