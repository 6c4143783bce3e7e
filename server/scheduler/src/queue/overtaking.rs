//! Keeps evaluations that run outside the queue from taking room that a waiting job has yet to be tried on.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use orch_model::plan::{Placement, Plan};
use orch_model::queue::Level;
use orch_model::seed::Seed;
use orch_model::{Evaluation, JobKey, Timestamp};
use orch_state::commands::ApplyPlans;
use orch_state::{Command, State};

use super::stuck::StuckLines;
use crate::memo::Memo;
use crate::overlay::Overlay;
use crate::request::Request;
use crate::schedule::schedule;
use crate::what_if::commit;

/// The most waiting jobs that one plan is compared with.
const MAX_RIVALS: usize = 16;

/// A job that is ahead in the queue, and that `plan` would leave with less room.
pub fn overtaken_job(
    stuck: &StuckLines,
    (state, overlay): (&State, &Overlay),
    plan: &Plan,
    now: Timestamp,
    memo: &mut Memo,
) -> Option<JobKey> {
    let mut after = None;
    for rival in rivals(stuck, state, plan, now).into_iter().take(MAX_RIVALS) {
        // More is better. A rival that would have to evict the plan's allocations is overtaken, too.
        let mut success = |state: &State| {
            let request = Request { state, overlay, eval: rival, now, seed: Seed::new(1), memo };
            let placements = schedule(request).plan.placements;
            (placements.len(), Reverse(placements.iter().map(|placement| placement.preempts.len()).sum::<usize>()))
        };
        let possible = success(state);
        if possible.0 == 0 {
            continue;
        }
        let after = after.get_or_insert_with(|| {
            let mut copy = state.clone();
            commit(&mut copy, Command::ApplyPlans(ApplyPlans { plans: vec![plan.clone()] }));
            copy
        });
        if success(after) < possible {
            return Some(rival.job_key());
        }
    }
    None
}

/// The first evaluations of the lines that are ahead of a plan's job, and may fit where it places.
fn rivals<'s>(stuck: &StuckLines, state: &'s State, plan: &Plan, now: Timestamp) -> Vec<&'s Evaluation> {
    let mut rivals = Vec::new();
    let Some(job) = state.job(&plan.job.job).filter(|_| state.lines().next().is_some()) else { return rivals };
    let taking_room = plan.placements.iter().filter(|placement| !stays_in_own_room(state, placement));
    let nodes: BTreeSet<_> = taking_room.map(|placement| placement.node_id).collect();
    if nodes.is_empty() {
        return rivals;
    }
    let rows: Vec<_> = nodes.iter().filter_map(|node| state.usage().row(node)).collect();
    let quota = state.quota_of(&job.namespace).map(|quota| quota.name.as_str());
    let level = Level::of(job);
    for (key, line) in state.lines().filter(|(key, _)| key.level >= level) {
        let Some((submitted, first)) = line.tickets.get_min() else { continue };
        if key.level == level && *submitted >= job.job_modify_index {
            continue;
        }
        if stuck.0.get(key).is_some_and(|stuck| stuck.rests_until > now) {
            continue;
        }
        let may_fit = stuck.of_first(key, first).is_none_or(|stuck| {
            Some(stuck.waits_for.quota.as_str()) == quota || rows.iter().any(|row| stuck.may_fit(row))
        });
        if let Some(eval) = state.eval(first).filter(|eval| may_fit && eval.job_key() != plan.job.job) {
            rivals.push(&**eval);
        }
    }
    rivals
}

/// Whether a placement takes no more than the room that its predecessor holds or keeps.
fn stays_in_own_room(state: &State, placement: &Placement) -> bool {
    let Some(previous) = placement.previous.and_then(|id| state.alloc(&id)) else { return false };
    let has_room = previous.holds_resources() || previous.keeps_room_until().is_some();
    has_room && previous.node_id == placement.node_id && placement.usage.fits_in(previous.usage)
}
