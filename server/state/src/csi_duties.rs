//! What the leader has to do next for an attachment, and the fences that free a volume of a silent node.

use orch_model::csi::{Attachment, AttachmentState};
use orch_model::node::NodeStatus;
use orch_model::{Nanos, Timestamp};

use crate::state::State;

/// The next step of an attachment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Ask a controller to attach the volume.
    Attach,
    /// Ask the node to unmount it.
    Release,
    /// Go on without the node, because a fence holds.
    Fence,
    /// Ask a controller to detach it.
    Detach,
}

impl State {
    /// `None` if there is nothing to do but wait. See [`Self::fence_time`] for `force_after`.
    pub fn duty(&self, attachment: &Attachment, now: Timestamp, force_after: Nanos) -> Option<Duty> {
        match attachment.state {
            AttachmentState::Attaching => Some(Duty::Attach),
            AttachmentState::Attached => None,
            AttachmentState::Releasing if attachment.away_since.is_none() => Some(Duty::Release),
            AttachmentState::Releasing => {
                self.fence_time(attachment, force_after).filter(|time| *time <= now).map(|_| Duty::Fence)
            }
            AttachmentState::Detaching => Some(Duty::Detach),
        }
    }

    /// When a volume may be taken from a silent node whose allocations are lost; `None` if only an operator may.
    ///
    /// Either the node's client has stopped all users by then, or the storage takes the volume away `force_after` after the
    /// node counts as failed.
    pub fn fence_time(&self, attachment: &Attachment, force_after: Nanos) -> Option<Timestamp> {
        let away_since = attachment.away_since?;
        let stopped = attachment.stops_after_loss.map(|limit| away_since.plus(limit));
        // While the brake holds a node, the servers are more likely to be cut off than the node.
        let has_failed = self.node(&attachment.node_id).is_none_or(|it| it.status == NodeStatus::Down || it.given_up);
        let forced = away_since.max(attachment.since).plus(force_after);
        stopped.into_iter().chain((attachment.has_controller && has_failed).then_some(forced)).min()
    }
}
