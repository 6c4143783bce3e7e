//! Periodic jobs that would never be launched.

use orch_model::Job;
use orch_model::admission::Report;

use crate::inputs::Inputs;

pub(super) fn check(inputs: &Inputs<'_>, job: &Job, report: &mut Report) {
    if job.is_periodic() && !job.is_parameterized() && job.next_launch(inputs.now).is_none() {
        report.warnings.push("the schedule of the job has no launch ahead".to_owned());
    }
}
