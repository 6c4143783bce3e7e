//! Admission of jobs for drivers that are plugins of some node. Only that node can check their options.

use orch_model::Job;
use orch_model::admission::{self, AdmissionContext, Report};
use orch_state::State;

/// Like [`admission::validate`], with the plugins of the nodes among the drivers.
pub(crate) fn validate(state: &State, job: &Job, stored: Option<&Job>, context: &AdmissionContext<'_>) -> Report {
    let report = admission::validate(job, stored, context);
    let used = || job.task_groups.iter().flat_map(|group| &group.tasks).map(|task| task.driver.as_str());
    // The usual job needs no visit of all nodes.
    if report.is_accepted() && used().all(|driver| context.drivers.contains(&driver)) {
        return report;
    }
    // A job must stay editable while the nodes of its driver are away.
    let stored_tasks = stored.into_iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
    let earlier: Vec<_> =
        stored_tasks.map(|task| task.driver.as_str()).filter(|driver| !context.drivers.contains(driver)).collect();
    let distinct: std::collections::BTreeSet<_> = used().collect();
    let external: Vec<_> =
        distinct.into_iter().filter(|driver| earlier.contains(driver) || is_plugin(state, driver)).collect();
    if external.is_empty() {
        return report;
    }
    let drivers = [context.drivers, &external].concat();
    let options: Vec<_> =
        context.driver_options.iter().copied().filter(|(driver, _)| !external.contains(driver)).collect();
    admission::validate(job, stored, &AdmissionContext { drivers: &drivers, driver_options: &options, ..*context })
}

/// Whether some node has a plugin for this driver.
pub(crate) fn is_plugin(state: &State, driver: &str) -> bool {
    state.nodes().any(|node| node.described.has_driver_plugin(driver))
}
