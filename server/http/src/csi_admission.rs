//! Checks of jobs with CSI volumes or plugins: permissions, and warnings of waits that their authors can avoid.

use std::collections::BTreeMap;

use orch_acl::{Acl, Level, NamespaceCapability as Capability};
use orch_model::Job;
use orch_model::csi::FENCES_ADVICE;
use orch_model::job::TaskGroup;
use orch_state::State;

pub(crate) fn uses_csi(job: &Job) -> bool {
    job.task_groups.iter().any(TaskGroup::has_csi_volumes) || job.csi_plugins().next().is_some()
}

/// Whether the caller may mount the job's CSI volumes and run its plugins.
pub(crate) fn is_permitted(acl: &Acl, job: &Job) -> bool {
    let has = |capability| acl.allows(job.namespace.as_str(), &[capability]);
    let mounts = job.task_groups.iter().any(TaskGroup::has_csi_volumes);
    (!mounts || has(Capability::CsiMountVolume) && acl.allows_plugin(Level::Read))
        && (job.csi_plugins().next().is_none() || has(Capability::CsiRegisterPlugin))
}

pub(crate) fn warnings(state: &State, job: &Job) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut fences = BTreeMap::new();
    for group in &job.task_groups {
        for ask in group.csi_volumes(&job.namespace, 0).filter(|ask| ask.usage.is_exclusive()) {
            let place = format!("group {:?} > volume {:?}", group.name, ask.key.id);
            let volume = state.csi_volume(&ask.key);
            // That of a plugin that detaches; the outer `None` if it does not.
            let promise = volume
                .filter(|it| it.needs_attaching)
                .map(|it| *fences.entry(&it.plugin_id).or_insert_with(|| state.csi_plugin_fences(&it.plugin_id)));
            let has_no_fence = volume.is_some() && promise != Some(Some(true));
            let undeclared = if promise == Some(None) { format!("; {FENCES_ADVICE}") } else { String::new() };
            let has_plugin_task = || group.tasks.iter().any(|it| crate::external_drivers::is_plugin(state, &it.driver));
            let advice = match (has_no_fence, group.offline_limit()) {
                (true, _) if has_plugin_task() => {
                    Some("`stop_on_client_after` is no fence for the tasks of a driver plugin")
                }
                (true, None) => Some("with `disconnect { stop_on_client_after = \"20s\" }` it moves by itself"),
                (true, Some(_)) | (false, _) => None,
            };
            warnings.extend(advice.map(|advice| {
                format!("{place}: its plugin cannot take it from a node that has failed, so it would wait for `orch volume detach`: {advice}{undeclared}")
            }));
            if group.update.as_ref().is_some_and(|update| update.canary() > 0) {
                warnings
                    .push(format!("{place}: it admits one allocation, so a canary cannot run beside the stable one"));
            }
        }
    }
    warnings
}
