//! The version of a canary has a deployment. Without one, nothing would promote the canary or revert the version.

use orch_model::plan::Plan;
use orch_state::State;

use crate::trace::plan_summary;

pub(crate) fn check(state: &State, plan: &Plan) {
    if plan.deployment.is_none() && plan.placements.iter().any(|placement| placement.canary) {
        let is_deployed = state.latest_deployment(&plan.job.job).is_some_and(|deployment| deployment.job == plan.job);
        assert!(is_deployed, "a canary has no deployment: {}", plan_summary(plan));
    }
}
