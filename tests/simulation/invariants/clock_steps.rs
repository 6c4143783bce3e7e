//! After a step of the clock, no event lies in the future, and each timeout has as much time left as before.

use orch_model::{Nanos, Timestamp};
use orch_state::State;
use orch_state::commands::StepClock;

pub(super) fn check(before: &State, after: &State, step: StepClock) {
    let allocs = after.allocs().flat_map(|alloc| [alloc.create_time, alloc.modify_time]);
    let jobs = after.jobs().flat_map(|row| [row.job.submit_time, row.last_launch]);
    let nodes = after.nodes().map(|node| node.status_updated_at);
    assert!(allocs.chain(jobs).chain(nodes).all(|time| time <= after.now()), "an event lies in the future");
    assert_eq!(time_left(before, step.from), time_left(after, step.to), "a timeout has followed the clock");
}

fn time_left(state: &State, now: Timestamp) -> Vec<Nanos> {
    let drains = state.nodes().filter_map(|node| node.drain?.force_at);
    let active = state.deployments().filter(|deployment| deployment.is_active());
    let rollouts = active.flat_map(|deployment| deployment.groups.values().map(|group| group.require_progress_by));
    let delays = state.evals().filter(|eval| !eval.status.is_terminal()).map(|eval| eval.wait_until);
    let locks = state.variables().filter_map(|variable| Some(variable.lock?.renewed));
    drains
        .chain(rollouts)
        .chain(delays)
        .chain(locks)
        .filter(|time| !time.is_none())
        .map(|time| time.since(now))
        .collect()
}
