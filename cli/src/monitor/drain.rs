//! Follows the drain of a node.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::Allocation;
use orch_api::client::QueryOptions;

use super::{WAIT, now};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::views::reasons;
use crate::{retry, terminal};

/// Jobs on a node that are asked at a time why they stay.
const MAX_EXPLAINED_JOBS: usize = 20;

/// Prints what happens to the allocations of a node until its drain has ended and they have stopped.
pub(crate) async fn drain(context: &Context, node: &str) -> CommandResult {
    let say = |text: String| terminal::line(format!("{}: {text}", now()));
    let mut options = QueryOptions { wait: Some(WAIT), ..QueryOptions::default() };
    let mut node_options = options.clone();
    let mut seen: BTreeMap<String, Seen> = BTreeMap::new();
    let mut held = BTreeMap::new();
    let (mut was_draining, mut index) = (false, 0);
    loop {
        let (found, node_meta) = retry::read(async || context.client.node(node, &node_options).await).await?;
        let (allocs, meta) = retry::read(async || context.client.node_allocations(node, &options).await).await?;
        // Once the last allocation has stopped, only the node changes.
        let is_empty = allocs.iter().all(|alloc| alloc.client_status.is_terminal());
        (node_options.index, options.index) = if is_empty { (node_meta.index, 0) } else { (0, meta.index) };
        let Some(strategy) = &found.drain_strategy else {
            if !was_draining {
                say(format!("No drain strategy set for node {node}"));
                return Ok(SUCCESS);
            }
            report(&mut seen, &allocs, &say);
            say(format!("Drain complete for node {node}"));
            let system_stays = allocs.iter().any(|alloc| !alloc.client_status.is_terminal());
            if !system_stays {
                say(format!("All allocations on node \"{node}\" have stopped"));
            }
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
        // Servers of older releases do not explain, and the token may not read the job.
        let Ok(why) = context.in_namespace(namespace).client.job_reasons(job).await else { continue };
        for (group, reason) in why.groups.into_iter().filter_map(|group| Some((group.name, group.holds_drain?))) {
            let before = held.insert((namespace.clone(), job.clone(), group.clone()), reason.text.clone());
            if before.as_ref() != Some(&reason.text) {
                say(format!("Job {job:?}, group {group:?}: {}", reasons::sentence(&reason)));
                reasons::next_step(&reason.command).lines().for_each(|line| say(line.to_owned()));
            }
        }
    }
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
