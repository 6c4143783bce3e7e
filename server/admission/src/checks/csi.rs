//! Checks of jobs with CSI volumes or plugins: permissions, and warnings that a volume would delay a failover or a canary.

use std::collections::BTreeMap;

use orch_acl::{Acl, Level, NamespaceCapability as Capability};
use orch_model::Job;
use orch_model::csi::FENCES_ADVICE;
use orch_model::job::TaskGroup;

use super::Denial;
use super::specification::is_driver_plugin;
use crate::inputs::Inputs;

/// Fails unless the submitter may mount the job's CSI volumes and run its plugins.
pub(super) fn permit(submitter: &Acl, job: &Job) -> Result<(), Denial> {
    let has = |capability| submitter.allows(job.namespace.as_str(), &[capability]);
    let mounts = job.task_groups.iter().any(TaskGroup::has_csi_volumes);
    let is_permitted = (!mounts || has(Capability::CsiMountVolume) && submitter.allows_plugin(Level::Read))
        && (job.csi_plugins().next().is_none() || has(Capability::CsiRegisterPlugin));
    if is_permitted { Ok(()) } else { Err(Denial::default()) }
}

pub(super) fn warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut fences = BTreeMap::new();
    for group in &job.task_groups {
        for ask in group.csi_volumes(&job.namespace, 0).filter(|ask| ask.usage.is_exclusive()) {
            let place = format!("group {:?} > volume {:?}", group.name, ask.key.id);
            let volume = state.csi_volume(&ask.key);
            // The plugin's `fences` setting, which may be unset. The outer `None` means that the plugin does not detach.
            let declared_fence = volume.filter(|volume| volume.needs_attaching).map(|volume| {
                *fences.entry(&volume.plugin_id).or_insert_with(|| state.csi_plugin_fences(&volume.plugin_id))
            });
            let has_no_fence = volume.is_some() && declared_fence != Some(Some(true));
            let undeclared = if declared_fence == Some(None) { format!("; {FENCES_ADVICE}") } else { String::new() };
            let has_plugin_task = || group.tasks.iter().any(|task| is_driver_plugin(state, &task.driver));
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
