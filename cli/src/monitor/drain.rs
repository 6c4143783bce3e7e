//! Follows the drain of a node.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::Allocation;
use orch_api::client::QueryOptions;
use orch_api::volume::HostVolumeStub;
use orch_api::why::JobReasons;
use orch_model::job::TaskGroup;
use orch_model::node::NodeStatus;

use super::{WAIT, now};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::printable;
use crate::views::reasons;
use crate::{retry, terminal};

/// Jobs on a node that are asked at a time why they stay.
const MAX_EXPLAINED_JOBS: usize = 20;
const MAX_EXPLAINED_VOLUMES: usize = 100;

/// Prints what happens to the allocations of a node until its drain has ended and they have stopped.
///
/// `was_started` is set if this command has started the drain, which may have ended before the first request. `volumes` were
/// on the node before that.
pub(crate) async fn drain(
    context: &Context,
    node: &str,
    was_started: bool,
    volumes: &[HostVolumeStub],
) -> CommandResult {
    let say = |text: String| terminal::line(format!("{}: {text}", now()));
    let mut options = QueryOptions { wait: Some(WAIT), ..QueryOptions::default() };
    let mut node_options = options.clone();
    let mut seen: BTreeMap<String, Seen> = BTreeMap::new();
    let mut held = BTreeMap::new();
    let mut unmoved = BTreeMap::new();
    let mut running = BTreeSet::new();
    let mut was_draining = false;
    let mut index = 0;
    loop {
        let (found, node_meta) = retry::read(async || context.client.node(node, &node_options).await).await?;
        let (allocs, meta) = retry::read(async || context.client.node_allocations(node, &options).await).await?;
        let live = allocs.iter().filter(|alloc| !alloc.client_status.is_terminal());
        running.extend(live.map(|alloc| alloc.id.clone()));
        // Once the last allocation has stopped, only the node changes.
        let is_empty = allocs.iter().all(|alloc| alloc.client_status.is_terminal());
        (node_options.index, options.index) = if is_empty { (node_meta.index, 0) } else { (0, meta.index) };
        let Some(strategy) = &found.drain_strategy else {
            if !was_draining && !was_started {
                say(format!("No drain strategy set for node {node}"));
                return Ok(SUCCESS);
            }
            report(&mut seen, &allocs, &say);
            report_moved_volumes(context, volumes, &say).await;
            say(format!("Drain complete for node {node}"));
            let system_stays = allocs.iter().any(|alloc| !alloc.client_status.is_terminal());
            if found.status == NodeStatus::Down {
                say(format!("Node \"{node}\" is down: tasks that still run there are stopped when it returns"));
            } else if !system_stays {
                say(format!("All allocations on node \"{node}\" have stopped"));
            }
            warn_of_unhealthy_jobs(context, &allocs, &running, &say).await;
            warn_of_disks_left(context, node, &allocs, &say).await;
            explain_volumes(context, node, &mut BTreeMap::new(), &say).await;
            return Ok(SUCCESS);
        };
        if !was_draining {
            let deadline = strategy.force_deadline.text().map_or_else(String::new, |at| format!(", deadline {at}"));
            say(format!("Node \"{node}\" drain strategy set{deadline}; ending this command does not cancel it"));
            was_draining = true;
        }
        report(&mut seen, &allocs, &say);
        // Nothing has changed for a whole wait, so the drain is held up.
        if std::mem::replace(&mut index, meta.index) == meta.index {
            explain(context, &mut held, &allocs, &say).await;
            explain_volumes(context, node, &mut unmoved, &say).await;
        }
    }
}

/// Prints what keeps allocations on the node. `held` has the last such sentence of each group.
async fn explain(
    context: &Context,
    held: &mut BTreeMap<(String, String, String), String>,
    allocs: &[Allocation],
    say: &impl Fn(String),
) {
    let staying = allocs.iter().filter(|alloc| !alloc.client_status.is_terminal() && !alloc.desired_status.is_stop());
    let jobs: BTreeSet<_> = staying.map(|alloc| (&alloc.namespace, &alloc.job_id)).collect();
    for (namespace, job) in jobs.into_iter().take(MAX_EXPLAINED_JOBS) {
        // The token may not read the job.
        let Ok(why) = context.in_namespace(namespace).job_reasons(job).await else { continue };
        for (group, reason) in why.groups.into_iter().filter_map(|group| Some((group.name, group.holds_drain?))) {
            let before = held.insert((namespace.clone(), job.clone(), group.clone()), reason.text.clone());
            if before.as_ref() != Some(&reason.text) {
                say(format!("Job {job:?}, group {group:?}: {}", reasons::sentence(&reason)));
                reasons::next_step(&reason.command).lines().for_each(|line| say(line.to_owned()));
            }
        }
    }
}

/// The created and registered volumes of a node; none if the token may not read them.
pub(crate) async fn volumes_of_node(context: &Context, node: &str) -> Vec<HostVolumeStub> {
    let listed = context.in_namespace("*").client.host_volumes(&QueryOptions::default(), &[("node_id", node)]).await;
    listed.map(|(volumes, _)| volumes).unwrap_or_default()
}

/// Prints where the volumes are that have left their node.
async fn report_moved_volumes(context: &Context, before: &[HostVolumeStub], say: &impl Fn(String)) {
    let everywhere = context.in_namespace("*");
    for stub in before.iter().take(MAX_EXPLAINED_VOLUMES) {
        let Ok((volume, _)) = everywhere.client.host_volume(&stub.id, &QueryOptions::default()).await else { continue };
        if volume.node_id != stub.node_id {
            say(format!("Volume {:?} has moved to node {}", stub.name, volume.node_id));
        }
    }
}

/// Prints why volumes without users have not left the node. `unmoved` has the last such sentence of each.
async fn explain_volumes(context: &Context, node: &str, unmoved: &mut BTreeMap<String, String>, say: &impl Fn(String)) {
    let everywhere = context.in_namespace("*");
    let options = QueryOptions::default();
    for stub in volumes_of_node(context, node).await.into_iter().take(MAX_EXPLAINED_VOLUMES) {
        let Ok((volume, _)) = everywhere.client.host_volume(&stub.id, &options).await else { continue };
        let text = match volume.moving {
            _ if !volume.migrate || !volume.allocations.is_empty() => continue,
            Some(moving) => format!("is being copied to node {}", moving.node_id),
            None if volume.move_failure.is_empty() => continue,
            None => format!("has not moved: {}", printable(volume.move_failure)),
        };
        if unmoved.insert(stub.id, text.clone()).as_ref() != Some(&text) {
            say(format!("Volume {:?} {text}", stub.name));
        }
    }
}

/// Prints the jobs that have left the node, and now fail or lack a node. `ran` has the allocations that ran there.
async fn warn_of_unhealthy_jobs(
    context: &Context,
    allocs: &[Allocation],
    ran: &BTreeSet<String>,
    say: &impl Fn(String),
) {
    let left = allocs.iter().filter(|alloc| alloc.desired_status.is_stop() && ran.contains(&alloc.id));
    let jobs: BTreeSet<_> = left.map(|alloc| (&alloc.namespace, &alloc.job_id)).collect();
    for (namespace, job) in jobs.into_iter().take(MAX_EXPLAINED_JOBS) {
        let Ok(why) = context.in_namespace(namespace).job_reasons(job).await else { continue };
        warning(job, &why).lines().for_each(|line| say(line.to_owned()));
    }
}

/// Prints the instances with `migrate = true` whose disk is still on the node. Only an instance that runs takes it along.
async fn warn_of_disks_left(context: &Context, node: &str, allocs: &[Allocation], say: &impl Fn(String)) {
    let has_migrating_disk = |alloc: &&Allocation| {
        let Some(job) = &alloc.job else { return false };
        let migrates = job.group(&alloc.task_group).is_some_and(TaskGroup::has_migrating_disk);
        migrates && alloc.client_status.is_terminal() && !job.is_batch() && !job.runs_on_every_node()
    };
    let mut jobs: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for alloc in allocs.iter().filter(has_migrating_disk) {
        jobs.entry((&alloc.namespace, &alloc.job_id)).or_default().insert(&alloc.name);
    }
    for ((namespace, job), names) in jobs.into_iter().take(MAX_EXPLAINED_JOBS) {
        let client = context.in_namespace(namespace).client;
        let Ok((all, _)) = client.job_allocations(job, false, &QueryOptions::default()).await else { continue };
        for name in names {
            let mut own: Vec<_> = all.iter().filter(|alloc| alloc.name == *name).collect();
            // A replacement that has not started yet has got the disk, or is about to.
            own.retain(|alloc| {
                !alloc.client_status.is_terminal()
                    || alloc.task_states.values().any(|task| !task.started_at.0.is_none())
            });
            if own.iter().max_by_key(|alloc| alloc.create_index).is_some_and(|last| last.node_id == node) {
                say(format!(
                    "Warning: {name:?} does not run, so its sticky disk stays here. Start it to move the disk"
                ));
            }
        }
    }
}

/// The problem of a job with its next command; empty if it has none.
fn warning(job: &str, why: &JobReasons) -> String {
    let has_problem = why.cause.is_some() || why.groups.iter().any(|group| group.unplaced > 0);
    let Some(health) = why.health.filter(|_| has_problem) else { return String::new() };
    let reason = reasons::sentence(&why.summary);
    let next = reasons::next_step(&why.summary.command);
    format!("Warning: job {job:?} is {health}: {reason}\n{next}")
}

/// The last reported facts about an allocation.
#[derive(Clone, PartialEq)]
struct Seen {
    status: String,
    is_marked: bool,
    is_stopping: bool,
}

/// Prints what has changed since the last call. Allocations that had ended before the first call are left out.
fn report(seen: &mut BTreeMap<String, Seen>, allocs: &[Allocation], say: &impl Fn(String)) {
    for alloc in allocs {
        let current = Seen {
            status: alloc.client_status.to_string(),
            is_marked: alloc.desired_transition.migrate.unwrap_or(false),
            is_stopping: alloc.desired_status.is_stop(),
        };
        let id = &alloc.id;
        let before = match seen.insert(id.clone(), current.clone()) {
            Some(before) => before,
            None if alloc.client_status.is_terminal() => continue,
            None => Seen { status: current.status.clone(), is_marked: false, is_stopping: false },
        };
        if current.is_marked && !before.is_marked {
            say(format!("Alloc \"{id}\" marked for migration"));
        }
        if current.is_stopping && !before.is_stopping {
            say(format!("Alloc \"{id}\" draining"));
        }
        if current.status != before.status {
            say(format!("Alloc \"{id}\" status {} -> {}", before.status, current.status));
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_api::why::{Cause, JobHealth, Reason};

    use super::*;

    #[test]
    fn a_job_that_fails_after_a_drain_is_warned_of() {
        let summary =
            Reason { text: "404; 0 of 2 ready".into(), command: "orch alloc checks 1".into(), ..Reason::default() };
        let starting = JobReasons { summary, health: Some(JobHealth::Starting), ..JobReasons::default() };
        assert_eq!(warning("web", &starting), "");
        let failing = JobReasons { health: Some(JobHealth::Failing), cause: Some(Cause::default()), ..starting };
        assert_eq!(
            warning("web", &failing),
            "Warning: job \"web\" is failing: 404; 0 of 2 ready\nNext: orch alloc checks 1\n"
        );
    }
}
