//! Conditions: what is wrong with the machine of a node. None of them stops what runs there.

use serde::{Deserialize, Serialize};

/// Its text has no figure that changes, because each change travels to the servers and through their log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeCondition {
    pub kind: ConditionKind,
    /// A sentence without its full stop.
    pub text: String,
}

/// The worst comes first. The scheduler prefers nodes without a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConditionKind {
    /// A disk has no room or no inodes left. The node gets no new allocations.
    DiskFull,
    DiskLow,
    /// The clock differs from the cluster's time.
    WrongClock,
    /// The host cannot enforce a limit of tasks.
    Unenforced,
}

impl ConditionKind {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DiskFull => "disk_full",
            Self::DiskLow => "disk_low",
            Self::WrongClock => "wrong_clock",
            Self::Unenforced => "unenforced",
        }
    }
}

impl super::NodeDescription {
    pub fn has_full_disk(&self) -> bool {
        self.conditions.iter().any(|condition| condition.kind == ConditionKind::DiskFull)
    }
}
