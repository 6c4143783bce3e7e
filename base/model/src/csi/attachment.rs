//! The record that lets one node use one CSI volume.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{VolumeKey, VolumeUse};
use crate::ids::{NodeId, StateIndex};
use crate::time::{Nanos, Timestamp};

/// A volume on a node. No attachment is created while a conflicting attachment exists, in any state.
///
/// It outlives allocations, plugins and its node, and has all that is needed to undo it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachment {
    pub volume: VolumeKey,
    pub node_id: NodeId,
    /// Index of its creation. Reports about another epoch are ignored.
    pub epoch: StateIndex,
    pub state: AttachmentState,
    /// When `state` last changed.
    pub since: Timestamp,
    /// The node's ID in the storage system.
    pub external_node_id: String,
    pub usage: VolumeUse,
    /// Whether a controller attaches the volume, and so can take it away from a node that does not answer.
    pub has_controller: bool,
    /// Opaque values of the controller for the node.
    pub publish_context: BTreeMap<String, String>,
    /// Time after the loss of the node by which its client has stopped all users; `None` if a user never stops.
    pub stops_after_loss: Option<Nanos>,
    /// When the node fell silent, if it is still silent.
    pub away_since: Option<Timestamp>,
    /// Why the last attempt to leave `state` failed; may be empty.
    pub failure: String,
}

impl Attachment {
    /// Whether an allocation on its node can use the volume through this attachment, now or once the volume is
    /// attached.
    pub fn serves(&self, usage: VolumeUse) -> bool {
        !self.state.is_ending() && self.usage.capability == usage.capability && (self.usage.writes || !usage.writes)
    }
}

/// The step that an attachment is in. It is stored before the calls of that step are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AttachmentState {
    /// The controller is asked to attach the volume.
    #[default]
    Attaching,
    /// The node may mount the volume.
    Attached,
    /// The node is asked to unmount the volume. Only the node's answer or a fence ends this step.
    Releasing,
    /// The controller is asked to detach the volume.
    Detaching,
}

impl AttachmentState {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Attaching => "attaching",
            Self::Attached => "attached",
            Self::Releasing => "releasing",
            Self::Detaching => "detaching",
        }
    }

    pub const fn is_ending(self) -> bool {
        matches!(self, Self::Releasing | Self::Detaching)
    }
}
