//! Advancing attachments: by the outcomes of the leader's calls, and at an operator's request.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::csi::calls::CsiFailure;
use orch_model::csi::{Attachment, AttachmentState, VolumeKey};
use orch_model::evaluation::Trigger;
use orch_model::{Allocation, NodeId, StateIndex, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Reply;
use crate::rules::RULES_WITH_CSI_OWNERS;
use crate::scope::Table;
use crate::tx::Tx;

/// Record the outcome of a step. It is ignored unless the attachment is still in that step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdvanceAttachment {
    pub volume: VolumeKey,
    pub node_id: NodeId,
    pub epoch: StateIndex,
    pub state: AttachmentState,
    pub outcome: StepOutcome,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    /// The call has succeeded. An attached volume has a context, unless its controller attaches nothing.
    Done {
        publish_context: Option<BTreeMap<String, String>>,
    },
    Failed(CsiFailure),
    /// A fence holds, provided that the node has been silent since this time.
    Fenced {
        away_since: Option<Timestamp>,
    },
}

impl AdvanceAttachment {
    pub fn new(attachment: &Attachment, outcome: StepOutcome) -> Self {
        let Attachment { volume, node_id, epoch, state, .. } = attachment;
        Self { volume: volume.clone(), node_id: *node_id, epoch: *epoch, state: *state, outcome }
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        use AttachmentState::{Attached, Attaching, Detaching, Releasing};
        let stored = tx.state.attachment(&self.volume, self.node_id);
        let Some(old) = stored.filter(|attachment| (attachment.epoch, attachment.state) == (self.epoch, self.state))
        else {
            return Reply::Done;
        };
        let old = Attachment::clone(old);
        let is_wanted = tx.state.users_of_attachment(&old).next().is_some();
        match (&self.outcome, old.state) {
            (StepOutcome::Done { publish_context }, Attaching) => tx.put_attachment(Attachment {
                // The node has never heard of the attachment, so there is nothing to release.
                state: if is_wanted { Attached } else { Detaching },
                has_controller: publish_context.is_some(),
                publish_context: publish_context.clone().unwrap_or_default(),
                ..old
            }),
            (StepOutcome::Done { .. }, Releasing) => tx.detach(&old),
            (StepOutcome::Done { .. }, Detaching) => tx.remove_attachment(&old),
            // A call that may still take effect is repeated: it could attach the volume after a later detach.
            (StepOutcome::Failed(failure), Attaching) if failure.is_final && !is_wanted => {
                tx.put_attachment(Attachment { state: Detaching, ..old });
            }
            (StepOutcome::Failed(failure), _) => {
                tx.put_attachment(Attachment { failure: failure.message.clone(), ..old })
            }
            (StepOutcome::Fenced { away_since }, Releasing) if old.away_since == *away_since => tx.detach(&old),
            (StepOutcome::Done { .. }, Attached) | (StepOutcome::Fenced { .. }, _) => {}
        }
        Reply::Done
    }
}

/// Take a volume from a node without its answer, because an operator vouches that nothing there uses it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ForceDetach {
    pub volume: VolumeKey,
    pub node_id: NodeId,
    /// Seed for the IDs of new evaluations.
    pub seed: u64,
}

impl ForceDetach {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(attachment) = tx.state.attachment(&self.volume, self.node_id).cloned() else { return Reply::Done };
        let is_stuck = attachment.state == AttachmentState::Detaching && !attachment.failure.is_empty();
        if is_stuck && tx.rules >= RULES_WITH_CSI_OWNERS {
            // A controller that has forgotten the node or the volume refuses for ever.
            tx.remove_attachment(&attachment);
            return Reply::Done;
        }
        let users: Vec<_> = tx.state.users_of_attachment(&attachment).cloned().collect();
        if let Some(user) = users.first().filter(|_| attachment.away_since.is_none()) {
            let id = &self.volume.id;
            let alloc = user.id;
            return Reply::conflict(format!(
                "volume in use: {id}, by allocation {alloc} on a node that responds: stop it first"
            ));
        }
        for user in &users {
            tx.put_alloc_and_notify(Allocation { client_status: ClientStatus::Lost, ..(**user).clone() });
        }
        tx.add_evals(users.iter().map(|user| (user.job_key(), Trigger::NodeUpdate)), Some(self.node_id), self.seed);
        tx.detach(&attachment);
        Reply::Done
    }
}

/// Record that a node has only mounts that the state knows, after the restore of a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ConfirmMounts {
    pub node_id: NodeId,
    /// ID of the restore after which the node was asked.
    pub restore: Uuid,
}

impl ConfirmMounts {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let restored = Arc::make_mut(&mut tx.state.meta).restored.as_mut();
        if restored.is_some_and(|restored| restored.id == self.restore && restored.unconfirmed.remove(&self.node_id)) {
            tx.touch(Table::CsiPlugins, None);
        }
        Reply::Done
    }
}
