//! Policies that a task or group inherits field by field: from its group, the job, and the default of the job's type.
//!
//! `None` means inherited. Admission merges the levels, so every field is set in a stored job.

use orch_go_json::GoJson;

use super::{CanaryAnalysis, DelayFunction, HealthCheck, RestartMode, RestartOn};
use crate::time::Nanos;

/// How an update replaces the allocations of a group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct UpdateStrategy {
    /// Delay between steps of an update without a deployment.
    pub stagger: Option<Nanos>,
    /// Number of allocations that are replaced at the same time. 0 replaces all at once, without a deployment.
    pub max_parallel: Option<i64>,
    /// How the health of an allocation is determined: `checks` (default), `task_states` or `manual`.
    pub health_check: String,
    /// How long an allocation must be healthy before the update continues.
    pub min_healthy_time: Option<Nanos>,
    /// Time within which an allocation must become healthy.
    pub healthy_deadline: Option<Nanos>,
    /// Time within which the next allocation must become healthy, or the deployment fails. 0 fails the deployment
    /// when the first allocation is unhealthy.
    pub progress_deadline: Option<Nanos>,
    /// Whether to return to the last stable version if the deployment fails.
    pub auto_revert: Option<bool>,
    /// Whether to promote the canaries when all are healthy.
    pub auto_promote: Option<bool>,
    /// Number of canaries: allocations of the new version that run beside the old ones until they are promoted.
    pub canary: Option<i64>,
    /// Judges the canaries by their traffic, and promotes them.
    #[json(omit_empty)]
    pub analysis: Option<CanaryAnalysis>,
    /// The share of the allocations that are replaced at the same time, such as `10%`. It overrides `MaxParallel`.
    #[json(omit_empty)]
    pub max_parallel_share: String,
    /// The share of the updated nodes that may fail without failing the deployment, such as `5%`.
    #[json(omit_empty)]
    pub max_failures: String,
    /// The key in the metadata of nodes whose values are the `Stages`.
    #[json(omit_empty)]
    pub stage_label: String,
    /// Nodes are updated in the order of these values. All other nodes come last.
    #[json(omit_empty)]
    pub stages: Vec<String>,
}

/// How the allocations of a group are moved off a draining node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct MigrateStrategy {
    /// Number of allocations that are moved at the same time.
    pub max_parallel: Option<i64>,
    /// How the health of a replacement is determined: `checks` (default) or `task_states`.
    pub health_check: String,
    /// How long a replacement must be healthy before the migration continues.
    pub min_healthy_time: Option<Nanos>,
    /// Time within which a replacement must become healthy.
    pub healthy_deadline: Option<Nanos>,
}

/// How a failed task is restarted on its node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RestartPolicy {
    /// Number of restarts allowed per interval.
    pub attempts: Option<i64>,
    /// Interval in which restarts are counted.
    pub interval: Option<Nanos>,
    /// Delay before a restart.
    pub delay: Option<Nanos>,
    /// What happens when the attempts are used up: `fail` the task (default), or `delay` until the next interval.
    pub mode: String,
    /// Whether to render templates again at a restart.
    pub render_templates: Option<bool>,
    /// Which exits lead to a restart in service and system jobs: `always` (default), or only a `failure`.
    #[json(omit_empty)]
    pub on: String,
}

/// How a failed allocation is replaced on another node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ReschedulePolicy {
    /// Number of replacements allowed per interval.
    pub attempts: Option<i64>,
    /// Interval in which replacements are counted.
    pub interval: Option<Nanos>,
    /// Delay before the first replacement.
    pub delay: Option<Nanos>,
    /// How the delay grows: `constant`, `exponential` or `fibonacci`.
    pub delay_function: String,
    /// Upper bound of the delay.
    pub max_delay: Option<Nanos>,
    /// Whether the number of replacements is unlimited.
    pub unlimited: Option<bool>,
}

impl UpdateStrategy {
    /// How health is determined; `None` if the value is unknown.
    pub fn health(&self) -> Option<HealthCheck> {
        HealthCheck::parse(&self.health_check)
    }

    pub fn max_parallel(&self) -> i64 {
        self.max_parallel.unwrap_or_default()
    }

    pub fn canary(&self) -> i64 {
        self.canary.unwrap_or_default()
    }

    /// Whether updates create deployments.
    pub fn is_rolling(&self) -> bool {
        self.max_parallel() > 0
    }
}

impl RestartPolicy {
    /// What happens when the attempts are used up; `None` if the value is unknown.
    pub fn mode(&self) -> Option<RestartMode> {
        RestartMode::parse(&self.mode)
    }

    /// Which exits lead to a restart; `None` if the value is unknown.
    pub fn on(&self) -> Option<RestartOn> {
        if self.on.is_empty() { Some(RestartOn::Always) } else { RestartOn::parse(&self.on) }
    }

    pub fn attempts(&self) -> i64 {
        self.attempts.unwrap_or_default()
    }

    pub fn interval(&self) -> Nanos {
        self.interval.unwrap_or_default()
    }

    pub fn delay(&self) -> Nanos {
        self.delay.unwrap_or_default()
    }
}

impl ReschedulePolicy {
    /// How the delay grows; `None` if the value is unknown.
    pub fn function(&self) -> Option<DelayFunction> {
        DelayFunction::parse(&self.delay_function)
    }

    pub fn attempts(&self) -> i64 {
        self.attempts.unwrap_or_default()
    }

    pub fn interval(&self) -> Nanos {
        self.interval.unwrap_or_default()
    }

    pub fn delay(&self) -> Nanos {
        self.delay.unwrap_or_default()
    }

    pub fn max_delay(&self) -> Nanos {
        self.max_delay.unwrap_or_default()
    }

    pub fn unlimited(&self) -> bool {
        self.unlimited.unwrap_or_default()
    }

    /// Whether failed allocations are replaced at all.
    pub fn is_enabled(&self) -> bool {
        self.unlimited() || self.attempts() > 0
    }
}
