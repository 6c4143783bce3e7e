//! Statuses of an allocation, and the transitions between them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Status of an allocation that the servers want.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DesiredStatus {
    /// The allocation should run.
    #[default]
    Run,
    /// The allocation should stop.
    Stop,
    /// The allocation should stop, because a job with a higher priority needs its resources.
    Evict,
}

impl DesiredStatus {
    /// Whether the allocation should stop.
    pub const fn is_stop(self) -> bool {
        match self {
            Self::Run => false,
            Self::Stop | Self::Evict => true,
        }
    }

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Run => "run",
            Self::Stop => "stop",
            Self::Evict => "evict",
        }
    }
}

impl fmt::Display for DesiredStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Status of an allocation on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientStatus {
    /// No task is running: none has started yet, or all wait for a restart.
    #[default]
    Pending,
    /// At least one task is running.
    Running,
    /// All tasks have ended successfully.
    Complete,
    /// A task has failed and will not be restarted.
    Failed,
    /// The node is down.
    Lost,
    /// The node is disconnected and may return.
    Unknown,
}

impl ClientStatus {
    /// All statuses.
    pub const ALL: [Self; 6] = [Self::Pending, Self::Running, Self::Complete, Self::Failed, Self::Lost, Self::Unknown];

    /// Whether the allocation has ended, or is assumed to.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Complete | Self::Failed | Self::Lost => true,
            Self::Pending | Self::Running | Self::Unknown => false,
        }
    }

    /// Whether the transition to `next` is allowed.
    ///
    /// `complete` and `failed` are final. A client may still report them for an allocation that the servers assumed to
    /// be `lost`, but no report makes a lost allocation run again.
    pub const fn can_become(self, next: Self) -> bool {
        match self {
            Self::Pending => true,
            Self::Running => true,
            Self::Unknown => true,
            Self::Lost => matches!(next, Self::Lost | Self::Complete | Self::Failed),
            Self::Complete => matches!(next, Self::Complete),
            Self::Failed => matches!(next, Self::Failed),
        }
    }

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Failed => "failed",
            Self::Lost => "lost",
            Self::Unknown => "unknown",
        }
    }

    /// The text of `ClientDescription` in the API.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Pending => "No tasks have started",
            Self::Running => "Tasks are running",
            Self::Complete => "All tasks have completed",
            Self::Failed => "Failed tasks",
            Self::Lost | Self::Unknown => "",
        }
    }
}

impl fmt::Display for ClientStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Reason for stopping an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// The job was stopped, or its count was lowered.
    NotNeeded,
    /// An allocation of a newer version of the job replaces it.
    Updated,
    /// It is moved to another node.
    Migrating,
    /// Its node is down.
    Lost,
    /// It failed and was replaced.
    Rescheduled,
    /// A user stopped it.
    StoppedByUser,
    /// Its node is no longer feasible.
    NodeTainted,
    /// Its node reconnected, and its replacement was kept.
    Reconnected,
    /// A more important job needed its resources.
    Preempted,
}

impl StopReason {
    /// The text of `DesiredDescription` in the API.
    pub const fn description(self) -> &'static str {
        match self {
            Self::NotNeeded => "alloc not needed due to job update",
            Self::Updated => "alloc is being updated due to job update",
            Self::Migrating => "alloc is being migrated",
            Self::Lost => "alloc is lost since its node is down",
            Self::Rescheduled => "alloc was rescheduled because it failed",
            Self::StoppedByUser => "alloc was stopped by user request",
            Self::NodeTainted => "alloc not needed as node is tainted",
            Self::Reconnected => "alloc not needed due to disconnected client reconnect",
            Self::Preempted => "alloc was preempted by a job with a higher priority",
        }
    }

    /// The text of `StopText` in the API.
    pub const fn in_plain_words(self) -> &'static str {
        match self {
            Self::NotNeeded => "The job was changed or stopped",
            Self::Updated => "Replaced by a new version",
            Self::Migrating => "Moved to another node",
            Self::Lost => "Lost, because its node is down",
            Self::Rescheduled => "Replaced after it failed",
            Self::StoppedByUser => "Stopped by a user",
            Self::NodeTainted => "Its node is drained or down",
            Self::Reconnected => "Its node has returned, and one copy is enough",
            Self::Preempted => "A job with a higher priority needed its room",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_allocations_stay_ended_and_lost_ones_never_run_again() {
        for from in ClientStatus::ALL {
            for next in ClientStatus::ALL {
                let allowed = from.can_become(next);
                match from {
                    ClientStatus::Complete | ClientStatus::Failed => {
                        assert_eq!(allowed, from == next, "{from} -> {next}")
                    }
                    ClientStatus::Lost => assert_eq!(allowed, next.is_terminal(), "{from} -> {next}"),
                    ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown => {
                        assert!(allowed, "{from} -> {next}")
                    }
                }
            }
        }
    }
}
