//! Binds tasks to the nodes that give them the [permissions](orch_model::driver::Permission) that they need.

use std::collections::BTreeSet;

use orch_model::Job;
use orch_model::job::Task;

use crate::inputs::Inputs;

/// Leaves out the requests that the stored task has kept from before they needed a permission.
pub(super) fn bind(inputs: &Inputs<'_>, job: &mut Job) {
    let key = job.key();
    let of_source = inputs
        .state
        .ownership(&key)
        .filter(|managed| managed.app.kind.is_git())
        .and_then(|managed| managed.applied.as_ref())
        .map(|applied| &applied.job);
    let former: Vec<_> = inputs.state.job(&key).into_iter().chain(of_source).collect();
    for group in &mut job.task_groups {
        for task in &mut group.tasks {
            let requests = task.requests();
            if requests.is_empty() {
                continue;
            }
            let stored = former.iter().filter_map(|job| job.group(&group.name)?.task(&task.name));
            let kept: BTreeSet<_> =
                stored.filter(|stored| stored.driver == task.driver).flat_map(Task::kept_requests).collect();
            for request in requests.difference(&kept) {
                task.bind_to(request.permission);
            }
        }
    }
}
