//! The move of a host volume to another node.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, StateIndex};
use crate::time::Timestamp;

/// Whether a volume moves, and what earlier moves have left.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Mobility {
    /// Whether a drain of its node moves it.
    pub migrate: bool,
    pub moving: Option<VolumeMove>,
    /// Why the last move did not take place, until the next begins.
    pub failure: Option<MoveFailure>,
    /// Other nodes that may have a copy, and have to be told that their copy is outdated.
    pub leftovers: BTreeSet<NodeId>,
}

impl Mobility {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether no allocation may be placed on the volume, because its last changes are being copied.
    pub fn is_closed(&self) -> bool {
        self.moving.is_some_and(|moving| moving.phase == MovePhase::Switching)
    }
}

/// A move in progress. The volume stays in force on its node until one entry of the log changes that node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    /// Index at which the move began. Volumes that an allocation uses together move together, with one ID.
    pub id: StateIndex,
    pub target: NodeId,
    pub phase: MovePhase,
    /// When the phase began.
    pub since: Timestamp,
    /// Whether a drain has begun the move, so that the users stop only when the drain lets them.
    pub is_of_drain: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MovePhase {
    /// The files are copied while the users run.
    Copying,
    /// The users are stopped, and then the last changes are copied.
    Switching,
}

impl MovePhase {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Switching => "switching",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveFailure {
    /// `None` if no node could take the volume.
    pub target: Option<NodeId>,
    pub message: String,
    pub time: Timestamp,
}
