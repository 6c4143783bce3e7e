//! The defaults and rules of the job specification, which [`orch_model::admission`] has, applied to this cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::Job;
use orch_model::admission::{self, AdmissionContext, Report};
use orch_state::State;

use crate::inputs::Inputs;

pub(super) fn fill_defaults(inputs: &Inputs<'_>, job: &mut Job) {
    admission::canonicalize(job, &inputs.context());
}

pub(super) fn keep_stored_forms(inputs: &Inputs<'_>, job: &mut Job) {
    if let Some(stored) = inputs.state.job(&job.key()) {
        admission::keep_stored_forms(job, stored);
    }
}

pub(super) fn check(inputs: &Inputs<'_>, job: &Job, report: &mut Report) {
    let memory_oversubscription = inputs.state.oversubscribes_memory(&job.node_pool);
    let context = AdmissionContext { memory_oversubscription, ..inputs.context() };
    let found = validate(inputs.state, job, &context);
    report.errors.extend(found.errors);
    report.warnings.extend(found.warnings);
}

/// Like [`admission::validate`], with the driver plugins of nodes among the drivers. Only a node can check their options.
fn validate(state: &State, job: &Job, context: &AdmissionContext<'_>) -> Report {
    let stored = state.job(&job.key()).map(Arc::as_ref);
    let report = admission::validate(job, stored, context);
    let used = || job.task_groups.iter().flat_map(|group| &group.tasks).map(|task| task.driver.as_str());
    // A valid job with built-in drivers needs no scan of all nodes.
    if report.is_accepted() && used().all(|driver| context.drivers.contains(&driver)) {
        return report;
    }
    // A job must stay editable while the nodes of its driver are away.
    let stored_tasks = stored.into_iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
    let stored_plugins: Vec<_> =
        stored_tasks.map(|task| task.driver.as_str()).filter(|driver| !context.drivers.contains(driver)).collect();
    let distinct: BTreeSet<_> = used().collect();
    let external: Vec<_> = distinct
        .into_iter()
        .filter(|driver| stored_plugins.contains(driver) || is_driver_plugin(state, driver))
        .collect();
    if external.is_empty() {
        return report;
    }
    let drivers = [context.drivers, &external].concat();
    let described: Vec<_> =
        context.described_drivers.iter().copied().filter(|driver| !external.contains(&driver.name)).collect();
    admission::validate(job, stored, &AdmissionContext { drivers: &drivers, described_drivers: &described, ..*context })
}

/// Whether some node has a plugin for this driver.
pub(super) fn is_driver_plugin(state: &State, driver: &str) -> bool {
    state.nodes().any(|node| node.described.has_driver_plugin(driver))
}
