//! The past usage of a job's tasks. Each node keeps its own, and sends it when a server asks.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Histogram, RETENTION, Resource};
use crate::ids::{JobId, JobKey, Namespace, StateIndex};
use crate::time::Nanos;

/// The usage of a job on one node, over all its versions and children.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JobHistory {
    pub namespace: Namespace,
    pub job_id: JobId,
    /// When the job or its newest child was created. It tells a purged job from a new one with the same ID.
    pub create_index: StateIndex,
    /// By group and task.
    pub tasks: BTreeMap<String, BTreeMap<String, TaskHistory>>,
}

impl JobHistory {
    pub fn key(&self) -> JobKey {
        JobKey::new(&self.namespace, &self.job_id)
    }

    pub fn task(&self, group: &str, task: &str) -> Option<&TaskHistory> {
        self.tasks.get(group)?.get(task)
    }

    pub fn task_mut(&mut self, group: &str, task: &str) -> &mut TaskHistory {
        self.tasks.entry(group.to_owned()).or_default().entry(task.to_owned()).or_default()
    }

    /// Makes everything older, and drops the tasks of which nothing is left.
    pub fn decay(&mut self, elapsed: Nanos) {
        self.tasks.retain(|_, tasks| {
            tasks.values_mut().for_each(|task| task.decay(elapsed));
            tasks.retain(|_, task| !task.memory_peaks.is_empty() || task.oom_kill.is_some());
            !tasks.is_empty()
        });
    }
}

/// The usage of all instances of a task.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TaskHistory {
    pub cpu: Histogram,
    /// Without the page cache.
    pub memory: Histogram,
    /// The kernel's high-water marks. They include the page cache, but miss no peak between two samples.
    pub memory_peaks: Histogram,
    /// How long the task was measured. Instances that run side by side count once.
    pub observed: Nanos,
    /// The kill at the highest limit.
    pub oom_kill: Option<OomKill>,
}

/// A task was killed because it ran out of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OomKill {
    pub limit_mb: u32,
    pub age: Nanos,
}

impl TaskHistory {
    pub const fn of(&self, resource: Resource) -> &Histogram {
        match resource {
            Resource::Cpu => &self.cpu,
            Resource::Memory => &self.memory,
        }
    }

    pub fn record_kill(&mut self, kill: OomKill) {
        let kills = self.oom_kill.into_iter().chain([kill]).filter(|kill| kill.age < RETENTION);
        self.oom_kill = kills.max_by_key(|kill| (kill.limit_mb, std::cmp::Reverse(kill.age)));
    }

    /// Adds the history of another node.
    pub fn merge(&mut self, other: &Self) {
        self.cpu.merge(&other.cpu);
        self.memory.merge(&other.memory);
        self.memory_peaks.merge(&other.memory_peaks);
        self.observed = self.observed.max(other.observed);
        if let Some(kill) = other.oom_kill {
            self.record_kill(kill);
        }
    }

    fn decay(&mut self, elapsed: Nanos) {
        self.cpu.decay(elapsed);
        self.memory.decay(elapsed);
        self.memory_peaks.decay(elapsed);
        if let Some(kill) = self.oom_kill.take() {
            self.record_kill(OomKill { age: Nanos(kill.age.0.saturating_add(elapsed.0)), ..kill });
        }
    }
}
