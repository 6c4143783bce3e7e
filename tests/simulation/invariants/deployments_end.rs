//! Every deployment has ended, unless it waits for room.

use orch_model::evaluation::EvalStatus;
use orch_state::State;

pub(crate) fn check(state: &State) {
    for deployment in state.deployments().filter(|deployment| deployment.is_active()) {
        let id = deployment.id;
        let key = deployment.job_key();
        let waits = deployment.lacks_room && state.evals_of_job(key).any(|eval| eval.status == EvalStatus::Blocked);
        assert!(waits, "deployment {id} of {key} is still active: {deployment:#?}");
    }
    for row in state.jobs().filter(|row| !row.lacks_room) {
        assert_eq!(row.active_deployment, None, "{} refers to an active deployment", row.job.key());
    }
}
