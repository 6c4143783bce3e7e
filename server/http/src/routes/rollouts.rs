//! The progress of rollouts on nodes, as the API shows it.

use orch_api::fleet::StageProgress;
use orch_model::Deployment;
use orch_model::job::TaskGroup;
use orch_scheduler::{InstanceProgress, RolloutInstance, rollout_progress};

use crate::control::View;

/// A deployment, with the stages of its groups if it has the job's current version.
pub(crate) fn with_stages(view: &View, deployment: &Deployment) -> orch_api::Deployment {
    let mut shape = orch_api::Deployment::of(deployment);
    let job = view.job(deployment.job_key()).filter(|job| job.version_key() == deployment.job);
    for (group, instances) in job.map(|job| rollout_progress(view, job)).unwrap_or_default() {
        if let Some(state) = shape.task_groups.get_mut(&group.name) {
            state.stages = stages(group, &instances);
        }
    }
    shape
}

pub(crate) fn stages(group: &TaskGroup, instances: &[RolloutInstance<'_>]) -> Vec<StageProgress> {
    let names = group.update.iter().flat_map(|update| update.stages.clone()).chain([String::new()]);
    let mut stages: Vec<_> = names.map(|name| StageProgress { name, ..StageProgress::default() }).collect();
    for instance in instances {
        let position = group.update.as_ref().map_or(0, |update| update.stage_of(&instance.node.described));
        let Some(stage) = stages.get_mut(position) else { continue };
        *match instance.progress {
            InstanceProgress::Done => &mut stage.done,
            InstanceProgress::Failed => &mut stage.failed,
            InstanceProgress::Away => &mut stage.away,
            InstanceProgress::Updating => &mut stage.updating,
            InstanceProgress::Waiting => &mut stage.waiting,
        } += 1;
    }
    stages
}
