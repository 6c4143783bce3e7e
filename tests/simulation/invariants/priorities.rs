//! No job takes room that a more important one waits for.
//!
//! This holds while the log answers promptly. A job gives way for a second at most, so that one stuck job cannot halt all.

use std::collections::BTreeSet;

use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::job::JobType;
use orch_model::plan::Plan;
use orch_model::seed::Seed;
use orch_model::{Evaluation, JobKey, Timestamp};
use orch_scheduler::{Lease, Memo, Overlay, Request, schedule};
use orch_state::State;

use crate::trace::plan_summary;

/// Checks a plan against its snapshot. `overlay` has the plans in flight, which are those of the jobs in `planned`.
pub(crate) fn check(state: &State, overlay: &Overlay, planned: &BTreeSet<JobKey>, plan: &Plan, now: Timestamp) {
    let Some(job) = state.job(&plan.job.job).filter(|_| !plan.placements.is_empty()) else { return };
    let placements = |eval: &Evaluation, overlay: &Overlay| {
        let request = Request { state, overlay, eval, now, seed: Seed::new(1), memo: &mut Memo::new() };
        schedule(request).plan.placements.len()
    };
    let waits = |eval: &Evaluation| {
        // A job that has changed since asks anew, and has not waited for this room.
        let is_current = state.job(&eval.job_key()).is_some_and(|job| job.job_modify_index < eval.modify_index);
        // A system job rests between evaluations, and gets its room by preemption.
        eval.status == EvalStatus::Blocked
            && eval.kind != JobType::System
            && eval.trigger != Trigger::MaxPlanAttempts
            && is_current
    };
    let important = state.evals().filter(|eval| i64::from(eval.priority) > job.priority && waits(eval));
    for eval in important.filter(|eval| !planned.contains(&eval.job_key())) {
        let mut with_plan = overlay.clone();
        with_plan.add(Lease(0), plan);
        let is_overtaken = placements(eval, overlay) > placements(eval, &with_plan);
        assert!(!is_overtaken, "{} is overtaken by {}", eval.job_key(), plan_summary(plan));
    }
}
