//! Stops an allocation at a user's request.

use orch_model::allocation::{DesiredStatus, StopReason};
use orch_model::evaluation::Trigger;
use orch_model::{AllocId, EvalId};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::rules::RULES_WITH_FLEETS;
use crate::tx::Tx;

/// Stop an allocation. The new evaluation replaces it if the job still needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopAlloc {
    pub alloc_id: AllocId,
    /// Skip its shutdown delay.
    pub no_shutdown_delay: bool,
    /// Replace batch work only if its `reschedule` block allows attempts. Since rules 10.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reschedule: bool,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
}

impl StopAlloc {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if tx.eval_of_first_delivery(&self.eval_id).is_some() {
            return Reply::Evals { eval_ids: vec![self.eval_id] };
        }
        let Some(old) = tx.state.alloc(&self.alloc_id).cloned() else {
            return Reply::not_found("alloc not found");
        };
        let mut alloc = (*old).clone();
        let may_run = !alloc.desired.is_stop() || alloc.may_stand_in() && tx.rules >= RULES_WITH_FLEETS;
        // Its group may be complete already. Then nothing would replace it, and the deployment would wait for ever.
        let is_deployed = alloc
            .deployment_id
            .and_then(|id| tx.state.deployment(&id))
            .is_some_and(|deployment| deployment.is_active());
        let stays_finished = tx.rules >= crate::RULES_WITH_SUCCESSION && is_deployed && alloc.has_finished();
        if may_run && !stays_finished {
            alloc.desired = DesiredStatus::Stop;
            alloc.stop_reason = Some(StopReason::StoppedByUser);
            alloc.transition.no_shutdown_delay = self.no_shutdown_delay;
            alloc.transition.reschedule |= self.reschedule;
            tx.put_alloc_and_notify(alloc);
            tx.invalidate_plans(&old.job_key());
        }
        let eval = super::requested_eval(self.eval_id, &old.job, None, Trigger::AllocStop);
        tx.put_eval(eval);
        Reply::Evals { eval_ids: vec![self.eval_id] }
    }
}
