//! No job takes room that a more important one waits for.
//!
//! This holds while the log answers promptly. A job gives way for a second at most, so that one stuck job cannot halt all.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::job::JobType;
use orch_model::plan::{Placement, Plan};
use orch_model::seed::Seed;
use orch_model::{Deployment, Evaluation, JobKey, Nanos, Timestamp};
use orch_scheduler::{Lease, Memo, Overlay, Request, schedule};
use orch_state::State;

use crate::trace::plan_summary;

/// Checks a plan against its snapshot. `overlay` has the plans in flight, which are those of the jobs in `planned`.
pub(crate) fn check(state: &State, overlay: &Overlay, planned: &BTreeSet<JobKey>, plan: &Plan, now: Timestamp) {
    let Some(job) = state.job(&plan.job.job).filter(|_| !plan.placements.is_empty()) else { return };
    let plan_of = |eval: &Evaluation, overlay: &Overlay| {
        let request = Request { state, overlay, eval, now, seed: Seed::new(1), memo: &mut Memo::new() };
        schedule(request).plan
    };
    let waits = |eval: &Evaluation| {
        // A job that has changed since asks anew, and has not waited for this room.
        let is_current = state.job(&eval.job_key()).is_some_and(|job| job.job_modify_index < eval.modify_index);
        // A system job rests between evaluations, and gets its room by preemption.
        eval.status == EvalStatus::Blocked
            && eval.kind != JobType::System
            && eval.trigger != Trigger::MaxPlanAttempts
            && is_current
            && !is_about_to_ask(state, eval, now)
    };
    // A replacement in the room of its predecessor takes nothing.
    let is_own_room = |placement: &Placement| {
        let previous = placement.previous.and_then(|id| state.alloc(&id));
        previous.is_some_and(|old| old.node_id == placement.node_id && old.keeps_room_until().is_some())
    };
    if plan.placements.iter().all(is_own_room) {
        return;
    }
    let important = state.live_evals().filter(|eval| i64::from(eval.priority) > job.priority && waits(eval));
    for eval in important.filter(|eval| !planned.contains(&eval.job_key())) {
        let mut with_plan = overlay.clone();
        with_plan.add(Lease(0), plan);
        let possible = plan_of(eval, overlay);
        // With `all_at_once`, the job also needs room for its delayed replacements.
        if possible.all_at_once && !possible.follow_ups.is_empty() {
            continue;
        }
        let is_overtaken = possible.placements.len() > plan_of(eval, &with_plan).placements.len();
        assert!(!is_overtaken, "{} is overtaken by {}", plan_summary(&possible), plan_summary(plan));
    }
}

/// Whether a timer or the watcher of deployments has yet to ask for the job's next step. It has not waited for that room.
fn is_about_to_ask(state: &State, blocked: &Evaluation, now: Timestamp) -> bool {
    let key = blocked.job_key();
    let moment = Nanos::from_secs(1);
    let has_advanced =
        |eval: &Arc<Deployment>| eval.modify_index > blocked.modify_index && now.since(eval.modify_time) < moment;
    let is_due = |eval: &Arc<Evaluation>| !eval.wait_until.is_none() && eval.wait_until <= now.plus(moment);
    state.active_deployment(&key).is_some_and(has_advanced) || state.live_evals_of_job(&key).any(is_due)
}
