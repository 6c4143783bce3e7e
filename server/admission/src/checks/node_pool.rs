//! The job's node pool must exist.

use orch_model::Job;
use orch_model::admission::Report;
use orch_state::commands::no_node_pool;

use super::field_error;
use crate::inputs::Inputs;

pub(super) fn check(&Inputs { state, .. }: &Inputs<'_>, job: &Job, report: &mut Report) {
    if state.has_partitions() && state.node_pool(&job.node_pool).is_none() {
        report.errors.push(field_error("node_pool", no_node_pool(job)));
    }
}
