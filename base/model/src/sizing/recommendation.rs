//! A proposed change of a task's `resources`.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use serde_json::Value;

use super::Resource;
use crate::ids::{JobId, JobKey, Namespace, StateIndex};
use crate::job::{Job, Task};
use crate::time::Timestamp;

/// A proposed reservation of CPU or memory. A task has at most one for each. It changes nothing until it is applied.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Recommendation {
    /// ID of the recommendation. It stays when the value changes.
    #[json(rename = "ID")]
    pub id: String,
    /// Region of the job.
    pub region: String,
    /// Namespace of the job.
    pub namespace: Namespace,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: JobId,
    /// Current version of the job.
    pub job_version: u64,
    /// Name of the group.
    pub group: String,
    /// Name of the task.
    pub task: String,
    /// `CPU` or `MemoryMB`.
    pub resource: Resource,
    /// The recommended MHz or MiB.
    pub value: u32,
    /// The reserved MHz or MiB.
    pub current: u32,
    /// Notes of its author.
    pub meta: BTreeMap<String, Value>,
    /// The usage on which it is based, such as `max` and `p99`.
    pub stats: BTreeMap<String, f64>,
    /// Whether any new version of the job removes it.
    pub enforce_version: bool,
    /// Whether the leader has made it from the task's `scaling` block.
    #[json(omit_empty)]
    pub automatic: bool,
    /// Time of its last submission, in nanoseconds since the epoch.
    pub submit_time: Timestamp,
    /// Index of its creation.
    pub create_index: StateIndex,
    /// Index of its last change.
    pub modify_index: StateIndex,
}

impl Recommendation {
    pub fn job_key(&self) -> JobKey {
        JobKey::new(&self.namespace, &self.job_id)
    }

    /// Group, task and resource, which identify it within its job.
    pub fn target(&self) -> (&str, &str, Resource) {
        (&self.group, &self.task, self.resource)
    }

    pub fn task_in<'j>(&self, job: &'j Job) -> Option<&'j Task> {
        job.group(&self.group)?.task(&self.task)
    }

    pub fn apply_to(&self, job: &mut Job) {
        let groups = job.task_groups.iter_mut().filter(|group| group.name == self.group);
        if let Some(task) = groups.flat_map(|group| &mut group.tasks).find(|task| task.name == self.task) {
            self.resource.reserve(task, self.value);
        }
    }
}
