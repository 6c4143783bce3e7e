//! Settings of the scheduler and of autopilot, which operators change at run time.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::StateIndex;
use crate::job::JobType;

/// How the scheduler ranks feasible nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Algorithm {
    /// Prefer utilised nodes, so that others stay free for large allocations.
    #[default]
    Binpack,
    /// Prefer free nodes, so that the load is even.
    Spread,
}

impl Algorithm {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Binpack => "binpack",
            Self::Spread => "spread",
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A text is not a scheduler algorithm.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid scheduler algorithm {text:?}: use \"binpack\" or \"spread\"")]
pub struct UnknownAlgorithm {
    text: String,
}

impl FromStr for Algorithm {
    type Err = UnknownAlgorithm;

    fn from_str(text: &str) -> Result<Self, UnknownAlgorithm> {
        match text {
            "binpack" => Ok(Self::Binpack),
            "spread" => Ok(Self::Spread),
            _ => Err(UnknownAlgorithm { text: text.to_owned() }),
        }
    }
}

/// The types of jobs that may evict allocations of less important jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Preemption {
    pub system: bool,
    pub sysbatch: bool,
    pub batch: bool,
    pub service: bool,
}

impl Default for Preemption {
    fn default() -> Self {
        Self { system: true, sysbatch: false, batch: false, service: false }
    }
}

impl Preemption {
    pub const fn is_enabled_for(self, kind: JobType) -> bool {
        match kind {
            JobType::System => self.system,
            JobType::Sysbatch => self.sysbatch,
            JobType::Batch => self.batch,
            JobType::Service => self.service,
        }
    }

    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// How the leader maintains the set of servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutopilotConfig {
    /// Remove a dead server once another has replaced it.
    pub cleanup_dead_servers: bool,
    /// Dead servers are removed only while there are more voters than this.
    pub min_quorum: usize,
    /// A new server becomes a voter when it lacks at most this many log entries.
    pub max_trailing_logs: u64,
}

impl Default for AutopilotConfig {
    fn default() -> Self {
        Self { cleanup_dead_servers: true, min_quorum: 0, max_trailing_logs: 64 }
    }
}

/// Autopilot settings that an operator has written. They replace the settings in the servers' configuration files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredAutopilot {
    pub config: AutopilotConfig,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}

/// Scheduler settings of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SchedulerConfig {
    pub algorithm: Algorithm,
    /// Whether tasks may use more memory than they reserve, up to their `memory_max`.
    pub memory_oversubscription: bool,
    /// Whether to reject registrations of jobs.
    pub reject_job_registration: bool,
    /// Whether evaluations wait instead of being processed.
    pub pause_eval_broker: bool,
    #[serde(skip_serializing_if = "Preemption::is_default")]
    pub preemption: Preemption,
    pub create_index: StateIndex,
    pub modify_index: StateIndex,
}
