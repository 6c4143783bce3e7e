//! The resources of a task that can be sized.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::job::{ScalingPolicy, Task};

/// CPU in MHz, or memory in MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
pub enum Resource {
    #[default]
    #[serde(rename = "CPU")]
    Cpu,
    #[serde(rename = "MemoryMB")]
    Memory,
}

impl Resource {
    pub const ALL: [Self; 2] = [Self::Cpu, Self::Memory];

    /// The key in a `resources` block.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
        }
    }

    pub const fn unit(self) -> &'static str {
        match self {
            Self::Cpu => "MHz",
            Self::Memory => "MiB",
        }
    }

    /// The type of the scaling policies for this resource.
    pub const fn policy_type(self) -> &'static str {
        match self {
            Self::Cpu => "vertical_cpu",
            Self::Memory => "vertical_mem",
        }
    }

    /// The task's `scaling` block for this resource, enabled or not.
    pub fn policy_of(self, task: &Task) -> Option<&ScalingPolicy> {
        task.scaling_policies.iter().find(|policy| policy.r#type == self.policy_type())
    }

    /// `None` for the CPU of a task that reserves whole cores.
    pub fn reserved_by(self, task: &Task) -> Option<u32> {
        let resources = task.resources.as_ref()?;
        match self {
            Self::Cpu if resources.cores > 0 => None,
            Self::Cpu => u32::try_from(resources.cpu).ok(),
            Self::Memory => u32::try_from(resources.memory_mb).ok(),
        }
    }

    /// The smallest reservation that admission accepts for a task.
    pub fn minimum_for(self, task: &Task) -> u32 {
        match self {
            Self::Cpu => 1,
            Self::Memory => {
                task.resources.as_ref().and_then(|resources| resources.secrets_mb.try_into().ok()).unwrap_or(0).max(10)
            }
        }
    }

    /// Changes the reservation of a task. A `memory_max` below the new memory rises with it.
    pub fn reserve(self, task: &mut Task, value: u32) {
        let resources = task.resources.get_or_insert_default();
        let value = i64::from(value);
        match self {
            Self::Cpu => resources.cpu = value,
            Self::Memory => {
                resources.memory_mb = value;
                if resources.memory_max_mb > 0 {
                    resources.memory_max_mb = resources.memory_max_mb.max(value);
                }
            }
        }
    }
}

/// The name in the API.
impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cpu => "CPU",
            Self::Memory => "MemoryMB",
        })
    }
}

impl Task {
    /// Whether the task has an enabled `scaling` block.
    pub fn is_sized(&self) -> bool {
        self.scaling_policies.iter().any(|policy| policy.enabled)
    }

    /// The memory in MiB at which the task is killed. `memory_max` counts only in a pool that oversubscribes.
    pub fn memory_limit(&self, is_oversubscribed: bool) -> u32 {
        let limit = self.resources.as_ref().map_or(0, |resources| {
            resources.memory_mb.max(if is_oversubscribed { resources.memory_max_mb } else { 0 })
        });
        u32::try_from(limit).unwrap_or(u32::MAX)
    }
}
