//! Every task group has its desired count of allocations, or no node has resources for another one. A new evaluation
//! changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::allocation::{AllocPort, ClientStatus};
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::{Evaluation, Trigger};
use orch_model::job::{JobType, TaskGroup};
use orch_model::seed::Seed;
use orch_model::{Allocation, EvalId, Job, JobKey, Timestamp};
use orch_scheduler::{Memo, Overlay, Request, schedule};
use orch_state::fits::Demand;
use orch_state::{NodeRow, State, fits};

pub(crate) fn check(state: &State, now: Timestamp) {
    let mut keys: BTreeSet<JobKey> = state.jobs().map(|row| row.job.key()).collect();
    keys.extend(state.allocs().map(|alloc| alloc.job_key()));
    for key in keys {
        check_evaluation_is_noop(state, &key, now);
        let Some(job) = state.job(&key).filter(|job| !job.stop && !job.is_template()) else { continue };
        match job.kind() {
            Some(JobType::System | JobType::Sysbatch) => check_each_node(state, job),
            Some(JobType::Service | JobType::Batch) | None => check_counts(state, job),
        }
    }
}

fn check_evaluation_is_noop(state: &State, key: &JobKey, now: Timestamp) {
    let kind = state.job(key).and_then(|job| job.kind()).unwrap_or(JobType::Service);
    // A `sysbatch` job also runs on nodes that have joined since, once a user asks for an evaluation.
    let trigger = if kind == JobType::Sysbatch { Trigger::NodeUpdate } else { Trigger::JobRegister };
    let eval = Evaluation::new(EvalId::default(), key, 50, kind, trigger);
    let overlay = Overlay::default();
    let memo = &mut Memo::new();
    let mut decision = schedule(Request { state, overlay: &overlay, eval: &eval, now, seed: Seed::new(1), memo });
    // A node that left or became ineligible causes no evaluation for allocations that have ended there, so the next one
    // marks them as stopped. That changes nothing on the nodes.
    decision.plan.stops.retain(|stop| state.alloc(&stop.alloc_id).is_some_and(|alloc| !alloc.is_client_terminal()));
    if state.live_evals_of_job(key).next().is_some() {
        // Once its lost allocations are collected, a job that waits for room looks new.
        decision.plan.deployment = None;
        // A replacement that was tried a little early has found no room, and needs no timer.
        decision.plan.follow_ups.clear();
        decision.follow_ups.clear();
    }
    assert!(
        decision.plan.is_empty(),
        "a new evaluation of {key} changes the settled cluster: {}",
        crate::trace::plan_summary(&decision.plan)
    );
    assert!(decision.follow_ups.is_empty(), "a new evaluation of {key} creates others: {:#?}", decision.follow_ups);
}

fn check_counts(state: &State, job: &Job) {
    for (position, group) in (0_u16..).zip(&job.task_groups) {
        let progress = &state.job_row(&job.key()).unwrap().progress;
        if !progress.gate(&group.name).is_open() || progress.is_complete(job, &group.name) {
            continue;
        }
        // Completed allocations of a batch job count, until a new version replaces them.
        let is_done = |status, version| {
            let is_final = status == ClientStatus::Complete
                || (status == ClientStatus::Failed && group.reschedule_policy.is_none());
            job.kind() == Some(JobType::Batch) && is_final && version == job.version
        };
        let count = state
            .allocs_of_job(&job.key())
            .filter(|alloc| alloc.job.create_index == job.create_index && alloc.group_name() == group.name)
            .filter(|alloc| !alloc.desired.is_stop())
            .filter(|alloc| !alloc.is_terminal() || is_done(alloc.client_status, alloc.job.version))
            // An allocation on a disconnected node and its replacement can both complete.
            .map(|alloc| (alloc.index, (!alloc.is_terminal()).then_some(alloc.id)))
            .collect::<BTreeSet<_>>()
            .len();
        let desired = usize::try_from(group.count).unwrap();
        // A step is scaled without a new version, so its completed instances stay.
        let is_step = job.is_batch() && !progress.is_empty();
        assert!(count <= desired || is_step, "{}.{} has {count} allocations instead of {desired}", job.id, group.name);
        // Whether volumes are free is left to the evaluation above.
        if count < desired
            && group.volumes.is_empty()
            && !job.all_at_once
            && let Some((placed, position)) = placed_version(state, job, position)
        {
            check_no_node_fits(state, placed, position);
        }
    }
}

/// Checks a job that runs on every node: no node runs a group twice, and each that is eligible and has room runs it.
fn check_each_node(state: &State, job: &Job) {
    for (position, group) in (0_u16..).zip(&job.task_groups) {
        for (_, row) in state.usage().rows() {
            let node = row.node.as_deref().unwrap();
            let of_group = |alloc: &&Arc<Allocation>| alloc.group_name() == group.name && alloc.job_key() == job.key();
            let live = state.allocs_of_node(&node.id).filter(of_group).filter(|alloc| !alloc.is_terminal()).count();
            assert!(live <= 1, "{}.{} runs {live} times on a node", job.id, group.name);
            if live == 0
                && job.kind() == Some(JobType::System)
                && group.count > 0
                && let Some((placed, position)) = placed_version(state, job, position)
            {
                let name = &node.described.name;
                assert!(!has_room(row, placed, position), "{}.{} is missing on {name}", job.id, group.name);
            }
        }
    }
}

/// The version that a lacking instance gets, with the position of its group. `None` if no version has worked, or if the data
/// of the instance decides.
fn placed_version<'a>(state: &'a State, job: &'a Job, position: u16) -> Option<(&'a Job, u16)> {
    let group = &job.task_groups[usize::from(position)];
    if !is_halted(state, job, group) {
        return Some((job, position));
    }
    if group.has_sticky_disk() {
        return None;
    }
    let serving = state.job_row(&job.key())?.serving.of_group(&group.name)?;
    let served = state.earlier_version(job, serving.version)?;
    let position = served.task_groups.iter().position(|other| other.name == group.name)?;
    Some((served, u16::try_from(position).unwrap()))
}

/// Whether the deployment of the current job version has failed, so that it reaches no further instance.
fn is_halted(state: &State, job: &Job, group: &TaskGroup) -> bool {
    let has_deployments = group.update.as_ref().is_some_and(|update| update.max_parallel() > 0);
    let latest = state.latest_deployment(&job.key());
    let is_failed =
        latest.is_some_and(|latest| latest.job == job.version_key() && latest.status == DeploymentStatus::Failed);
    has_deployments && is_failed && job.kind() != Some(JobType::Batch)
}

fn check_no_node_fits(state: &State, job: &Job, position: u16) {
    let group = &job.task_groups[usize::from(position)];
    for (_, row) in state.usage().rows() {
        let node = &row.node.as_deref().unwrap().described.name;
        assert!(!has_room(row, job, position), "{}.{} lacks allocations, but fits on {node}", job.id, group.name);
    }
}

pub(super) fn has_room(row: &NodeRow, job: &Job, position: u16) -> bool {
    let ask = job.task_groups[usize::from(position)].ask().unwrap();
    let node = row.node.as_deref().unwrap();
    let address = node.described.resources.networks[0].addresses[0].address.parse().unwrap();
    let static_ports = ask.ports.iter().filter_map(|port| port.value);
    let ports: Vec<_> =
        static_ports.map(|value| AllocPort { ask: 0, value, address, ignore_collision: false }).collect();
    fits(row, &Demand { usage: ask.usage, ports: &ports, ..Demand::default() }).is_ok()
}
