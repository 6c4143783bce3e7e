//! Jobs as the API returns them: as they were sent, with Nomad's defaults.
//!
//! [`canonicalize`](super::canonicalize) undoes [`read_back`], so a job that is read and sent again is unchanged.

use super::derived_ports;
use super::implied::{self, Form};
use crate::job::{Job, TaskGroup};

/// Turns a stored job into the form in which Nomad returns it.
pub fn read_back(mut job: Job) -> Job {
    implied::set(&mut job, Form::Shown);
    job.task_groups.iter_mut().for_each(derived_ports::remove);
    for task in job.task_groups.iter_mut().flat_map(|group| &mut group.tasks) {
        task.services.iter_mut().for_each(|service| service.task_name.clone_from(&task.name));
        if let Some(vault) = task.vault.as_mut().filter(|vault| vault.change_signal.is_empty()) {
            vault.change_signal = "SIGHUP".to_owned();
        }
    }
    job
}

/// Removes the implied constraints and derived ports from a canonical job.
pub fn remove_derived(job: &mut Job) {
    implied::set(job, Form::Written);
    job.task_groups.iter_mut().for_each(derived_ports::remove);
}

/// Removes the ports that a canonical job has on its nodes for sidecars, so that only the mesh reaches those services.
pub fn close_sidecar_ports(job: &mut Job) {
    if job.task_groups.iter().any(TaskGroup::is_in_mesh) {
        job.task_groups.iter_mut().for_each(derived_ports::remove_sidecar_ports);
        implied::set(job, Form::Stored);
    }
}

/// Gives a canonical job the forms in which an earlier release has `stored` it, so that they replace no allocation.
pub fn keep_stored_forms(job: &mut Job, stored: &Job) {
    derived_ports::move_task_ports(job, |group| {
        stored
            .group(&group.name)
            .is_some_and(|before| before.networks == group.networks && before.task_ports().is_empty())
    });
}
