//! The allocations that follow each other as one instance of a group, and the data that they pass on.

use super::{Allocation, ClientStatus, EventKind, TaskState};
use crate::job::{Task, TaskGroup, VolumeRequest};

impl TaskState {
    /// Whether the task has been set up or started. Its allocation takes over its predecessor's disk before that.
    pub fn has_begun(&self) -> bool {
        !self.started_at.is_none()
            || self.restarts > 0
            || self.events.iter().any(|event| event.kind == EventKind::BuildingTaskDir)
    }
}

impl TaskGroup {
    /// Whether a replacement takes over the ephemeral disk of its predecessor. `migrate` implies `sticky`.
    pub fn has_sticky_disk(&self) -> bool {
        self.ephemeral_disk.as_ref().is_some_and(|disk| disk.sticky || disk.migrate)
    }

    /// Whether its tasks may write data that outlasts their allocation.
    pub fn writes_data(&self) -> bool {
        let writes = |(label, volume): (&String, &VolumeRequest)| match volume.csi_use() {
            Some(usage) => usage.writes,
            None => self.writes_to_host_volume(label),
        };
        self.has_sticky_disk() || self.volumes.iter().any(writes) || self.tasks.iter().any(Task::writes_through_engine)
    }

    /// Whether each instance has data of its own.
    pub fn has_data_by_instance(&self) -> bool {
        self.has_sticky_disk() || self.volumes.values().any(|volume| volume.per_alloc || volume.sticky)
    }

    /// Whether the job gives its instances roles by their numbers, as in `member-${NOMAD_ALLOC_INDEX}`.
    pub fn names_instances(&self) -> bool {
        let text = serde_json::to_string(self).unwrap_or_default();
        text.contains("NOMAD_ALLOC_INDEX") || text.contains("NOMAD_ALLOC_NAME")
    }

    /// Whether a replacement on another node copies the ephemeral disk of its predecessor.
    pub fn has_migrating_disk(&self) -> bool {
        self.ephemeral_disk.as_ref().is_some_and(|disk| disk.migrate)
    }
}

impl Allocation {
    /// Whether both allocations have the same namespace and [name](Self::name). The job may have been purged between
    /// them.
    pub fn is_same_instance(&self, other: &Self) -> bool {
        self.index == other.index
            && self.job.id == other.job.id
            && self.job.namespace == other.job.namespace
            && self.group_name() == other.group_name()
    }

    /// Whether another allocation of its instance can run at the same time: it has no data to pass on, and its group does
    /// not ask for a single run with `stop_on_client_after`.
    pub fn can_run_beside_successor(&self) -> bool {
        self.task_group().is_some_and(|group| !group.has_sticky_disk() && group.offline_limit().is_none())
            && self.host_volumes().all(|ask| ask.read_only)
            && self.csi_volumes().all(|ask| !ask.usage.is_exclusive())
    }

    /// Whether it is a canary that runs beside the holder of its instance. In a system job, a canary replaces the holder.
    pub fn runs_beside_instance(&self) -> bool {
        self.canary && !self.job.runs_on_every_node()
    }

    /// Whether it leaves data on its node: on a sticky disk, or on a host volume.
    pub fn leaves_data(&self) -> bool {
        self.has_sticky_disk() || self.host_volumes().any(|ask| !ask.read_only)
    }

    /// Whether it has succeeded in work that ends: in a batch job, or in a group that ends on success.
    pub fn has_done_its_part(&self) -> bool {
        if self.client_status != ClientStatus::Complete {
            return false;
        }
        if self.job.is_batch() { self.has_succeeded() } else { self.has_finished() }
    }

    /// Whether a task [has begun](TaskState::has_begun), as last reported.
    pub fn has_begun(&self) -> bool {
        self.tasks.iter().any(TaskState::has_begun)
    }

    /// See [`TaskGroup::has_sticky_disk`].
    pub fn has_sticky_disk(&self) -> bool {
        self.task_group().is_some_and(TaskGroup::has_sticky_disk)
    }

    /// See [`TaskGroup::has_migrating_disk`].
    pub fn has_migrating_disk(&self) -> bool {
        self.task_group().is_some_and(TaskGroup::has_migrating_disk)
    }
}
