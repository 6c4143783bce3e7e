//! Every evaluation has ended or is blocked on resources. The leader tracks all blocked ones, and there is one for each
//! job with queued allocations.

use orch_model::evaluation::EvalStatus;
use orch_state::State;

use crate::leader::Leader;

pub(crate) fn check(state: &State, leader: &Leader) {
    let mut blocked = 0;
    for eval in state.evals().filter(|eval| !eval.status.is_terminal()) {
        assert_eq!(
            eval.status,
            EvalStatus::Blocked,
            "evaluation {} of {} has not ended: {eval:#?}",
            eval.id,
            eval.job_id
        );
        assert!(eval.waits_for.is_some(), "blocked evaluation {} does not list what it waits for", eval.id);
        assert!(!eval.status_description.is_empty(), "blocked evaluation {} has no description", eval.id);
        blocked += 1;
    }
    assert_eq!(
        leader.queues.queue.stuck().counts(state).0,
        blocked,
        "the leader does not track exactly the blocked evaluations of the state"
    );
    for row in state.jobs() {
        let queued: u32 = row.summary.values().map(|counts| counts.queued).sum();
        let has_blocked = state.evals_of_job(&row.job.key()).any(|eval| eval.status == EvalStatus::Blocked);
        assert!(
            queued == 0 || has_blocked,
            "{queued} allocations of {} are queued without a blocked evaluation",
            row.job.id
        );
    }
}
