//! Version gates: features of jobs that are refused until all servers know them.

use orch_model::Job;
use orch_model::admission::{self, FieldError, Report};
use orch_model::job::{JobType, Schedule, Task, TaskGroup, UpdateStrategy};
use orch_state::{
    RULES_WITH_CANARIES, RULES_WITH_CANARY_ANALYSIS, RULES_WITH_CLIENT_LIMITS, RULES_WITH_COMPOSE, RULES_WITH_CSI,
    RULES_WITH_CSI_OWNERS, RULES_WITH_DEVICES, RULES_WITH_DISPATCH, RULES_WITH_EXTENDED_CRON, RULES_WITH_FLEETS,
    RULES_WITH_KEYRING, RULES_WITH_MESH, RULES_WITH_PERIODIC_JOBS, RULES_WITH_SYSTEM_JOBS, RULES_WITH_TASK_PORTS,
};

use super::field_error;
use crate::inputs::Inputs;

/// The field that the error names, the first rules that know the feature, and whether a job uses it.
type VersionGate = (&'static str, u16, fn(&Job) -> bool);

#[rustfmt::skip]
const VERSION_GATES: &[VersionGate] = &[
    ("resources.network", RULES_WITH_TASK_PORTS, |job| any_group(job, |group| !group.task_ports().is_empty())),
    ("type", RULES_WITH_SYSTEM_JOBS, |job| matches!(job.kind(), Some(JobType::System | JobType::Sysbatch))),
    ("max_run_duration", RULES_WITH_CLIENT_LIMITS, |job| any_group(job, |group| group.max_run_duration.is_some())),
    ("disconnect.stop_on_client_after", RULES_WITH_CLIENT_LIMITS, |job| {
        any_group(job, |group| group.offline_limit().is_some())
    }),
    ("schedule", RULES_WITH_CLIENT_LIMITS, |job| any_task(job, |task| task.schedule.is_some())),
    ("update.canary", RULES_WITH_CANARIES, |job| any_update(job, |update| update.canary() > 0)),
    ("update", RULES_WITH_FLEETS, |job| any_update(job, UpdateStrategy::is_staged)),
    ("update.analysis", RULES_WITH_CANARY_ANALYSIS, |job| any_group(job, |group| group.canary_analysis().is_some())),
    ("change_mode", RULES_WITH_KEYRING, |job| job.pinned_variables().next().is_some()),
    ("device", RULES_WITH_DEVICES, |job| {
        any_task(job, |task| task.resources.as_ref().is_some_and(|resources| !resources.devices.is_empty()))
    }),
    ("csi", RULES_WITH_CSI, |job| any_group(job, TaskGroup::has_csi_volumes) || job.csi_plugins().next().is_some()),
    ("csi_plugin.fences", RULES_WITH_CSI_OWNERS, |job| job.csi_plugins().any(|plugin| plugin.fences.is_some())),
    ("network.mode", RULES_WITH_MESH, |job| any_group(job, TaskGroup::has_mesh_address)),
    ("port.host_network", RULES_WITH_COMPOSE, |job| any_group(job, |group| !group.chosen_addresses().is_empty())),
    ("volume_mount.copy_image", RULES_WITH_COMPOSE, |job| any_task(job, Task::copies_image)),
    ("volume_mount.sub_path", RULES_WITH_COMPOSE, |job| any_task(job, Task::mounts_sub_path)),
    ("periodic", RULES_WITH_PERIODIC_JOBS, Job::is_periodic),
    ("periodic.crons", RULES_WITH_EXTENDED_CRON, |job| {
        job.periodic.iter().flat_map(Schedule::parse).any(|schedule| schedule.has_extended_syntax())
    }),
    ("parameterized", RULES_WITH_DISPATCH, Job::is_parameterized),
];

pub(super) fn check(inputs: &Inputs<'_>, job: &Job, report: &mut Report) {
    let closed = VERSION_GATES.iter().filter(|(_, rules, is_used)| inputs.state.rules() < *rules && is_used(job));
    report.errors.extend(closed.map(|(field, _, _)| too_new(field)));
}

/// Moves the ports of tasks to their group while some server knows ports only there.
pub(super) fn move_task_ports(inputs: &Inputs<'_>, job: &mut Job) {
    admission::move_task_ports(job, |_| inputs.state.rules() < RULES_WITH_TASK_PORTS);
}

/// The error for a field that some server does not know.
pub(super) fn too_new(field: &'static str) -> FieldError {
    field_error(field, "is not supported by all servers yet: upgrade them first".to_owned())
}

fn any_group(job: &Job, is_used: fn(&TaskGroup) -> bool) -> bool {
    job.task_groups.iter().any(is_used)
}

fn any_task(job: &Job, is_used: fn(&Task) -> bool) -> bool {
    job.task_groups.iter().flat_map(|group| &group.tasks).any(is_used)
}

fn any_update(job: &Job, is_used: fn(&UpdateStrategy) -> bool) -> bool {
    job.task_groups.iter().flat_map(|group| &group.update).any(is_used)
}
