//! The pace at which a new version of a job replaces the old one.
//!
//! Groups with `update.max_parallel` change step by step under a deployment, as fast as the updated allocations become
//! healthy. Other groups, and those of batch jobs, change all at once. `update.stagger` has no effect: in a deployment,
//! health sets the pace, and without one nothing is paced.

use orch_model::deployment::{Deployment, DeploymentReason, DeploymentStatus, GroupRollout};
use orch_model::job::{TaskGroup, UpdateStrategy};
use orch_model::plan::DeploymentUpdate;
use orch_model::serving::ServingVersions;
use orch_model::{Allocation, Job};

/// The state of the deployment of the job's current version.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rollout<'a> {
    /// There is no deployment, or it has ended: a new one may start.
    Free,
    Running(&'a Deployment),
    /// Paused or failed: no allocations of the new version are added.
    Held(&'a Deployment),
}

impl<'a> Rollout<'a> {
    pub(super) fn of(job: &Job, deployment: Option<&'a Deployment>) -> Self {
        match deployment.filter(|deployment| is_of(deployment, job)) {
            None => Self::Free,
            Some(deployment) => match deployment.status {
                DeploymentStatus::Running => Self::Running(deployment),
                DeploymentStatus::Paused | DeploymentStatus::Failed => Self::Held(deployment),
                DeploymentStatus::Successful | DeploymentStatus::Cancelled => Self::Free,
            },
        }
    }

    /// Ends a running deployment as successful, unless it needs promotion. All of its groups must be settled.
    pub(super) fn success(self) -> Option<DeploymentUpdate> {
        match self {
            Self::Running(deployment) if !deployment.needs_promotion() => Some(DeploymentUpdate {
                id: deployment.id,
                status: DeploymentStatus::Successful,
                reason: DeploymentReason::Successful,
            }),
            Self::Running(_) | Self::Free | Self::Held(_) => None,
        }
    }
}

fn is_of(deployment: &Deployment, job: &Job) -> bool {
    deployment.job.version == job.version && deployment.job.created == job.create_index
}

/// Cancels an active deployment of an outdated version.
///
/// The write that outdates the version should have cancelled it; this makes sure that it does not stay active.
pub(super) fn superseded(job: Option<&Job>, deployment: Option<&Deployment>) -> Option<DeploymentUpdate> {
    let deployment = deployment.filter(|deployment| deployment.is_active())?;
    let reason = match job {
        None => DeploymentReason::StoppedJob,
        Some(job) if !is_of(deployment, job) => DeploymentReason::NewerJob,
        Some(_) => return None,
    };
    Some(DeploymentUpdate { id: deployment.id, status: DeploymentStatus::Cancelled, reason })
}

/// How many allocations of a group may be replaced now.
#[derive(Debug, Clone, Copy)]
pub(super) enum RolloutPace<'a> {
    /// All at once, without a deployment.
    AtOnce,
    /// At most `max_parallel` at a time.
    Stepwise { max_parallel: usize, deployment: Option<&'a Deployment> },
    /// None: new allocations run the serving version.
    Held(&'a Deployment),
}

impl<'a> RolloutPace<'a> {
    /// The pace of a group; `takes_steps` is set if its type of job has deployments.
    pub(super) fn of(group: &TaskGroup, takes_steps: bool, rollout: Rollout<'a>, serving: &ServingVersions) -> Self {
        let max_parallel = group.update.as_ref().map_or(0, UpdateStrategy::max_parallel);
        let max_parallel = usize::try_from(max_parallel).unwrap_or(0);
        if max_parallel == 0 || !takes_steps {
            return Self::AtOnce;
        }
        match rollout {
            Rollout::Free => Self::Stepwise { max_parallel, deployment: None },
            Rollout::Running(deployment) => Self::Stepwise { max_parallel, deployment: Some(deployment) },
            Rollout::Held(deployment) if deployment.exempts(group) && serving.of_group(&group.name).is_none() => {
                Self::AtOnce
            }
            Rollout::Held(deployment) => Self::Held(deployment),
        }
    }

    /// The same pace for a group with `instances` on nodes that can be reached, of which a step may be a share.
    pub(super) fn among(self, group: &TaskGroup, instances: usize) -> Self {
        match (self, &group.update) {
            (Self::Stepwise { deployment, .. }, Some(update)) => {
                Self::Stepwise { max_parallel: update.step_size(instances), deployment }
            }
            (Self::Stepwise { .. } | Self::AtOnce | Self::Held(_), _) => self,
        }
    }

    pub(super) const fn is_held(self) -> bool {
        match self {
            Self::Held(_) => true,
            Self::AtOnce | Self::Stepwise { .. } => false,
        }
    }

    /// Whether the deployment has failed.
    pub(super) fn has_failed(self) -> bool {
        self.deployment().is_some_and(|deployment| deployment.status == DeploymentStatus::Failed)
    }

    /// The running, paused or failed deployment.
    pub(super) const fn deployment(self) -> Option<&'a Deployment> {
        match self {
            Self::AtOnce => None,
            Self::Stepwise { deployment, .. } => deployment,
            Self::Held(deployment) => Some(deployment),
        }
    }

    /// Whether an allocation is part of that deployment.
    pub(super) fn is_member(self, alloc: &Allocation) -> bool {
        self.deployment().is_some_and(|deployment| alloc.deployment_id == Some(deployment.id))
    }

    /// How many serving allocations may be taken down. `down` are not serving already, and `has_failed` is set if an
    /// allocation of the new version failed or is unhealthy.
    pub(super) fn budget(self, down: usize, has_failed: bool) -> usize {
        match self {
            Self::AtOnce => usize::MAX,
            Self::Stepwise { .. } if has_failed => 0,
            Self::Stepwise { max_parallel, .. } => max_parallel.saturating_sub(down),
            Self::Held(_) => 0,
        }
    }

    /// The group's part of a new deployment, if one has to start; `total` allocations must become healthy, `canaries` of
    /// them before the promotion.
    pub(super) fn start(self, group: &TaskGroup, total: usize, canaries: usize) -> Option<GroupRollout> {
        match self {
            Self::AtOnce | Self::Held(_) | Self::Stepwise { deployment: Some(_), .. } => None,
            Self::Stepwise { deployment: None, .. } => {
                let [total, canaries] = [total, canaries].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
                Some(GroupRollout::new(group.update.as_ref()?, total, canaries))
            }
        }
    }
}
