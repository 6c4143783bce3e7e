//! The job's namespace must exist, and allow the job's drivers, networks and CSI plugins.

use orch_model::Job;
use orch_model::admission::Report;
use orch_state::commands::no_namespace;

use super::field_error;
use crate::inputs::Inputs;

pub(super) fn check(&Inputs { state, .. }: &Inputs<'_>, job: &Job, report: &mut Report) {
    let namespace = state.namespace(&job.namespace);
    if let Some(namespace) = namespace {
        report.warnings.extend(namespace.unknown_claims(job));
    }
    if !state.has_partitions() {
        return;
    }
    match namespace {
        Some(namespace) => {
            let refusals = namespace.refusals(job).into_iter().chain(state.foreign_plugin_error(job));
            report.errors.extend(refusals.map(|refusal| field_error("namespace", refusal)));
        }
        None => report.errors.push(field_error("namespace", no_namespace(job))),
    }
}
