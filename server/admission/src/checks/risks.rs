//! Refuses the [risks](crate::risks) that a job adds, and warns of those that it has had.

use orch_model::Job;
use orch_model::admission::Report;
use orch_state::RULES_WITH_STATED_ACCESS;

use crate::inputs::Inputs;
use crate::risks::judge;

pub(super) fn check(inputs: &Inputs<'_>, job: &mut Job, report: &mut Report) {
    let verdict = judge(inputs.state, job);
    // An older server would drop the field.
    job.sole_writer = inputs.state.rules() >= RULES_WITH_STATED_ACCESS && verdict.is_sole_writer(job);
    report.errors.extend(verdict.added.into_iter().map(|risk| risk.error));
    report.warnings.extend(verdict.kept.iter().map(|risk| risk.error.to_string()));
}
