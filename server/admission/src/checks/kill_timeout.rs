//! Warnings of a `kill_timeout` that nodes would shorten.

use orch_model::node::{DEFAULT_MAX_KILL_TIMEOUT, NodeStatus};
use orch_model::{Job, Nanos};

use crate::inputs::Inputs;

/// A warning for each task whose `kill_timeout` is above the limit of a node in the job's pool.
pub(super) fn warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let tasks = job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    // Few jobs have such a task, so most jobs need no scan of all nodes.
    let long: Vec<_> = tasks.filter(|(_, task)| task.kill_timeout > DEFAULT_MAX_KILL_TIMEOUT).collect();
    if long.is_empty() {
        return Vec::new();
    }
    let is_in_pool = |pool: &str| job.node_pool == "all" || job.node_pool == pool;
    let nodes = state.nodes().filter(|node| node.status != NodeStatus::Down && is_in_pool(&node.described.node_pool));
    let limits: Vec<Nanos> = nodes.map(|node| node.described.max_kill_timeout()).collect();
    let Some(lowest) = limits.iter().min() else { return Vec::new() };
    let cut = long.into_iter().filter(|(_, task)| task.kill_timeout > *lowest);
    cut.map(|(group, task)| {
        let asked = task.kill_timeout;
        let nodes = limits.iter().filter(|limit| **limit < task.kill_timeout).count();
        format!(
            "group {:?} > task {:?} > kill_timeout: {asked} is above the limit of {nodes} of {} nodes, which kill the task \
             after as little as {lowest}: set `client {{ max_kill_timeout = \"{asked}\" }}` on them",
            group.name,
            task.name,
            limits.len()
        )
    })
    .collect()
}
