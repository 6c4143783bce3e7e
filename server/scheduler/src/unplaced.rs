//! Which allocations of a job have no node, and why.

use orch_model::evaluation::{Evaluation, Trigger, Unplaced};
use orch_model::seed::Seed;
use orch_model::{EvalId, JobKey, Timestamp};
use orch_state::State;

use crate::memo::Memo;
use crate::overlay::Overlay;
use crate::request::Request;
use crate::schedule::{Diagnoses, decide};

/// Schedules a job without carrying out the plan, and reports the groups that lack nodes.
///
/// So the answer describes the cluster as it is now, not as it was at the last evaluation.
pub fn unplaced(state: &State, job: &JobKey, now: Timestamp, mut seed: Seed, memo: &mut Memo) -> Vec<Unplaced> {
    let Some(stored) = state.job(job) else { return Vec::new() };
    let Some(kind) = stored.kind() else { return Vec::new() };
    let id = EvalId::from_uuid(seed.uuid());
    let eval = Evaluation::new(id, job, stored.priority.try_into().unwrap_or_default(), kind, Trigger::JobRegister);
    let overlay = Overlay::default();
    let mut diagnoses = Diagnoses::new();
    let request = Request { state, overlay: &overlay, eval: &eval, now, seed, memo };
    let decision = decide(request, None, Some(&mut diagnoses));
    let outcome = decision.eval.outcome.unwrap_or_default();
    let report = |(group, explanation): (&String, &_)| {
        let (near_misses, examples) = diagnoses.remove(group).unwrap_or_default();
        let count = outcome.queued.get(group).copied().unwrap_or_default();
        Unplaced { group: group.clone(), count, explanation: Clone::clone(explanation), near_misses, examples }
    };
    outcome.failed.iter().map(report).collect()
}
