//! The serving version of each group: the version that new allocations run, unless a deployment is in progress.
//!
//! The newest version of a job may be broken. A crash, a drain or a higher count must not spread it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::allocation::ClientStatus;
use crate::deployment::{Deployment, DeploymentStatus};
use crate::driver::Trait;
use crate::job::{JobType, TaskGroup, UpdateStrategy};
use crate::{Allocation, Job, NodeId};

/// The serving versions of a job, by group. A group has none until one of its rollouts is complete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ServingVersions(BTreeMap<String, ServingVersion>);

/// The last version that all instances of a group have run in good health.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServingVersion {
    pub version: u64,
    /// The instances whose data a newer version has mounted writable, with that version. It may have migrated the data, so
    /// the instance never returns to an older one by itself.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    ahead: BTreeSet<(InstanceId, u64)>,
}

/// Identifies an instance within its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceId {
    Index(u32),
    /// In a job that runs on every node.
    Node(NodeId),
}

impl ServingVersion {
    /// The version that a new allocation of an instance runs.
    pub fn of_instance(&self, instance: InstanceId) -> u64 {
        match self.ahead.range((instance, 0)..=(instance, u64::MAX)).next_back() {
            Some((_, version)) => *version,
            None => self.version,
        }
    }

    /// The instances that keep a newer version because of their data, with that version.
    pub fn instances_ahead(&self) -> impl Iterator<Item = (InstanceId, u64)> {
        self.ahead.iter().copied()
    }
}

impl ServingVersions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn of_group(&self, group: &str) -> Option<&ServingVersion> {
        self.0.get(group)
    }

    /// Whether a new allocation may need this version of the job.
    pub fn needs(&self, version: u64) -> bool {
        self.0.values().any(|group| group.version == version || group.ahead.iter().any(|(_, kept)| *kept == version))
    }

    /// Follows a new version of the job. Nothing serves in a stopped job, so its next run never returns to an older version.
    pub fn follow_version(&mut self, job: &Job) {
        self.0.retain(|name, _| !job.stop && job.group(name).is_some_and(|group| job.has_serving_version(group)));
    }

    /// Follows the end of a deployment of `job`. One group may be complete although another has failed.
    pub fn follow_deployment(&mut self, deployment: &Deployment, job: &Job) {
        for (name, rollout) in &deployment.groups {
            let is_complete = rollout.is_complete() && rollout.healthy > 0;
            if is_complete || deployment.status == DeploymentStatus::Successful {
                self.set(job, name);
            }
        }
    }

    /// Makes `job` the serving version of a group, if the group can have one.
    pub fn set(&mut self, job: &Job, group: &str) {
        if job.group(group).is_some_and(|group| job.has_serving_version(group)) {
            self.0.insert(group.to_owned(), ServingVersion { version: job.version, ahead: BTreeSet::new() });
        }
    }

    /// Whether an allocation has mounted the data of its instance in a newer version than is recorded.
    pub fn is_behind(&self, alloc: &Allocation) -> bool {
        let Some(group) = self.0.get(alloc.group_name()) else { return false };
        // A canary runs beside the instance, which keeps using its data.
        let is_beside = alloc.canary && !alloc.job.runs_on_every_node();
        alloc.job.version > group.of_instance(alloc.instance_id()) && !is_beside && alloc.has_mounted_data()
    }

    /// Records that the instance of an allocation keeps its version.
    pub fn keep_version_of(&mut self, alloc: &Allocation) {
        let Some(group) = self.0.get_mut(alloc.group_name()) else { return };
        let instance = alloc.instance_id();
        group.ahead.remove(&(instance, group.of_instance(instance)));
        group.ahead.insert((instance, alloc.job.version));
    }
}

impl Job {
    /// Whether it runs one instance on each eligible node, instead of a fixed count.
    pub fn runs_on_every_node(&self) -> bool {
        match self.kind() {
            Some(JobType::System | JobType::Sysbatch) => true,
            Some(JobType::Service | JobType::Batch) | None => false,
        }
    }

    /// Whether a group is updated by deployments, and an older version of it may start again.
    ///
    /// An older migration must not run after a newer one, and an older upgrade of the agent would be a downgrade.
    pub fn has_serving_version(&self, group: &TaskGroup) -> bool {
        !self.is_batch()
            && group.update.as_ref().is_some_and(UpdateStrategy::is_rolling)
            && !group.ends_on_success()
            && !group.tasks.iter().any(|task| task.driver_has(Trait::ReplacesAgent))
    }
}

impl Allocation {
    pub fn instance_id(&self) -> InstanceId {
        if self.job.runs_on_every_node() { InstanceId::Node(self.node_id) } else { InstanceId::Index(self.index) }
    }

    /// Whether a task has started with writable data. A lost allocation counts, because its node could not report that.
    pub fn has_mounted_data(&self) -> bool {
        let has_started = self.tasks.iter().any(|task| !task.started_at.is_none());
        (has_started || self.client_status == ClientStatus::Lost)
            && self.task_group().is_some_and(TaskGroup::writes_data)
    }

    /// Like [`Self::has_mounted_data`], but also if a task may start before the allocation is stopped.
    pub fn may_mount_data(&self) -> bool {
        if self.is_client_terminal() || self.is_staging() {
            return self.has_mounted_data();
        }
        self.task_group().is_some_and(TaskGroup::writes_data)
    }
}
