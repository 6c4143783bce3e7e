//! The `queue` block, which servers of 0.4.0 do not know.

use orch_model::Job;
use orch_model::admission::Report;
use orch_state::RULES_WITH_QUEUE;
use orch_state::commands::TooNew;

use super::field_error;
use crate::inputs::Inputs;

pub(super) fn check(inputs: &Inputs<'_>, job: &Job, report: &mut Report) {
    if job.queue.is_some() && inputs.state.rules() < RULES_WITH_QUEUE {
        report.errors.push(field_error("queue", TooNew.to_string()));
    }
}
