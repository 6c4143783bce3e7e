//! Input and output of the scheduler.

use orch_model::evaluation::{EvalStatus, Evaluation};
use orch_model::plan::Plan;
use orch_model::seed::Seed;
use orch_model::time::Timestamp;
use orch_model::units::Usage;
use orch_state::State;

use crate::memo::Memo;
use crate::overlay::Overlay;

/// An evaluation to process.
#[derive(Debug)]
pub struct Request<'a> {
    /// Snapshot of the state, at least as new as the evaluation.
    pub state: &'a State,
    /// Placements that other workers have planned but not committed.
    pub overlay: &'a Overlay,
    pub eval: &'a Evaluation,
    pub now: Timestamp,
    /// Source of ids, ports and tie-breaks: `Seed::of(eval id, attempt)`, so that a retry chooses differently.
    pub seed: Seed,
    /// Cache kept between calls on the states of one server. An empty one gives the same decision, slower.
    pub memo: &'a mut Memo,
}

/// The scheduler's decision about an evaluation.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The plan. Its `when_whole` holds all evaluations below, so that one log entry commits everything. An empty plan
    /// (see [`Plan::is_empty`]) only writes evaluations.
    pub plan: Plan,
    /// The evaluation after the whole plan is committed: complete; blocked again, if it was blocked and allocations are
    /// still unplaced; failed, if its job cannot be scheduled at all.
    pub eval: Evaluation,
    /// The evaluation that waits for room for unplaced allocations: a new one, or `eval` itself if that is blocked.
    pub blocked: Option<Evaluation>,
    /// Evaluations that run later, at their `wait_until`.
    pub follow_ups: Vec<Evaluation>,
    /// Older blocked evaluations of the job, canceled because this one replaces them.
    pub canceled: Vec<Evaluation>,
    pub needs: Needs,
}

/// What a blocked job needs at least, beside the conditions in its evaluation. The queue does not try it on less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Needs {
    /// Free room on one node.
    pub smallest: Usage,
    /// When something in its way ends by itself.
    pub retry_at: Option<Timestamp>,
    /// Whether its parent holds it back, so that no room helps.
    pub waits_for_parent: bool,
}

impl Decision {
    /// Whether the result only confirms the blocked evaluation `stored`: nothing is to be done, for the same reasons as
    /// before.
    pub fn only_confirms(&self, stored: &Evaluation) -> bool {
        let [eval] = self.plan.when_whole.as_slice() else { return false };
        stored.status == EvalStatus::Blocked
            && self.plan.is_empty()
            && *eval == Evaluation { snapshot_index: eval.snapshot_index, ..stored.clone() }
    }
}
