//! The effect that the drain of a node would have.

use std::fmt;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The effect that a drain would have now.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DrainPreview {
    /// The node's allocations that the caller may read, by job, group and outcome.
    pub moves: Vec<DrainMove>,
    /// A sentence for each host volume that would be copied to another node, also if nothing uses it.
    pub volumes: Vec<String>,
    /// A sentence for each volume, host path and sticky disk that stays on the node.
    pub left_behind: Vec<String>,
}

/// Allocations of one group on which a drain has the same effect.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DrainMove {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Name of the group.
    pub group: String,
    /// Number of allocations.
    pub count: u64,
    /// The effect in a word.
    pub outcome: DrainOutcome,
    /// Names of the nodes that would take them. The drain may choose others that are as good.
    pub nodes: Option<Vec<String>>,
    /// Whether they would find another volume of the same name there, and leave their data behind.
    #[json(omit_empty)]
    pub leaves_data: bool,
    /// The effect, as a sentence without a full stop.
    pub text: String,
}

/// The effect of a drain on an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainOutcome {
    /// It is replaced on another node.
    #[default]
    Moves,
    /// It stops without a replacement.
    Stops,
    /// It runs until it ends by itself, or until the deadline.
    RunsUntilDeadline,
    /// The drain leaves it alone.
    Stays,
    /// It should move, but no other node can take it.
    NoRoom,
}

orch_go_json::plain_fields!(DrainOutcome);

impl fmt::Display for DrainOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Moves => "moves",
            Self::Stops => "stops",
            Self::RunsUntilDeadline => "runs until deadline",
            Self::Stays => "stays",
            Self::NoRoom => "no room",
        })
    }
}
