//! Carries out the steps of attachments. Each is read from the state, so a new leader simply goes on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_failure::Backoff;
use orch_model::csi::calls::{CsiCall, CsiFailure, CsiReply, CsiRequest, VolumeAction};
use orch_model::csi::{Attachment, VolumeKey, VolumeSecrets};
use orch_model::{Nanos, NodeId, StateIndex, Timestamp};
use orch_node_api::calls::{self, NodeTransport};
use orch_state::commands::{AdvanceAttachment, StepOutcome};
use orch_state::csi_duties::Duty;
use orch_state::{Command, Scope, State, Table};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use super::LeaderContext;
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;

const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// Interval at which fences are checked, while an attachment is not at rest.
const FENCE_CHECK: Duration = Duration::from_secs(1);

/// A step with its circumstances. When any of them changes, the step begins anew, without its backoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct AttachmentStep {
    epoch: StateIndex,
    duty: Duty,
    /// The node whose plugin is asked, and the last change of that plugin's health.
    plugin: Option<(NodeId, Timestamp)>,
    is_wanted: bool,
}

impl AttachmentStep {
    fn next(state: &State, attachment: &Attachment, force_after: Nanos) -> Option<Self> {
        let duty = state.duty(attachment, wall_clock().max(state.now()), force_after)?;
        let volume = state.csi_volume(&attachment.volume)?;
        let id = &volume.plugin_id;
        let own = || state.node(&attachment.node_id).and_then(|node| Some((node, node.described.csi_node_plugin(id)?)));
        let plugin = match duty {
            Duty::Attach | Duty::Detach => state.csi_controller_at(id, &volume.topologies),
            Duty::Release => own(),
            Duty::Fence => None,
        };
        Some(Self {
            epoch: attachment.epoch,
            duty,
            plugin: plugin.map(|(node, report)| (node.id, report.update_time)),
            is_wanted: duty == Duty::Attach && state.users_of_attachment(attachment).next().is_some(),
        })
    }
}

/// Runs until it is dropped.
pub(super) async fn run(context: LeaderContext, nodes: Arc<dyn NodeTransport>, term: u64) {
    let driver =
        Arc::new(StepDriver { force_after: context.config.detection.force_detach.into(), context, nodes, term });
    let mut running: BTreeMap<(VolumeKey, NodeId), (AttachmentStep, AbortOnDropHandle<()>)> = BTreeMap::new();
    let store = &driver.context.store;
    let scopes = [Table::CsiVolumes, Table::CsiPlugins].map(Scope::Table);
    loop {
        let state = store.snapshot();
        let mut former = std::mem::take(&mut running);
        for attachment in state.moving_attachments() {
            let Some(step) = AttachmentStep::next(&state, attachment, driver.force_after) else { continue };
            let key = (attachment.volume.clone(), attachment.node_id);
            let begin = || (step, AbortOnDropHandle::new(tokio::spawn(Arc::clone(&driver).repeat(key.clone(), step))));
            let task = former.remove(&key).filter(|(known, _)| *known == step).unwrap_or_else(begin);
            running.insert(key, task);
        }
        let seen = state.highest_scope_index();
        let is_moving = state.moving_attachments().next().is_some();
        drop((former, state));
        tokio::select! {
            () = store.changed(&scopes, seen) => {}
            () = tokio::time::sleep(FENCE_CHECK), if is_moving => {}
        }
    }
}

struct StepDriver {
    context: LeaderContext,
    nodes: Arc<dyn NodeTransport>,
    term: u64,
    force_after: Nanos,
}

impl StepDriver {
    /// Attempts a step again and again. It is dropped once the attachment has moved on.
    async fn repeat(self: Arc<Self>, (volume, node): (VolumeKey, NodeId), step: AttachmentStep) {
        let mut pauses = RETRIES;
        loop {
            if let Err(error) = self.attempt(&volume, node, step).await {
                debug!(%volume, node_id = %node, %error, "cannot record a step of an attachment: retrying");
            }
            tokio::time::sleep(pauses.next_delay()).await;
        }
    }

    async fn attempt(&self, volume: &VolumeKey, node: NodeId, step: AttachmentStep) -> Result<(), ConsensusError> {
        // A deposed leader must not detach what its successor has attached.
        self.context.consensus.read_barrier().await?;
        let state = self.context.store.snapshot();
        let is_due =
            |attachment: &&Arc<Attachment>| AttachmentStep::next(&state, attachment, self.force_after) == Some(step);
        let Some(attachment) = state.attachment(volume, node).filter(is_due).cloned() else { return Ok(()) };
        let request = self.request(&state, &attachment, step);
        drop(state);
        let reply = match request {
            Ok(Some((target, request))) => calls::csi::ask_node(&*self.nodes, target, &request).await.map(Some),
            Ok(None) => Ok(None),
            Err(failure) => Err(failure),
        };
        let outcome = match reply {
            Ok(Some(CsiReply { publish_context, .. })) => {
                info!(%volume, node_id = %node, step = attachment.state.as_str(), "volume step done");
                StepOutcome::Done { publish_context }
            }
            Ok(None) => {
                warn!(%volume, node_id = %node, "fencing a silent node: its volume is released without its answer");
                StepOutcome::Fenced { away_since: attachment.away_since }
            }
            Err(failure) => {
                let ends_step = failure.is_final && step.duty == Duty::Attach && !step.is_wanted;
                if failure.message == attachment.failure && !ends_step {
                    return Ok(());
                }
                warn!(%volume, node_id = %node, step = attachment.state.as_str(), error = %failure, "volume step failed: retrying");
                StepOutcome::Failed(failure)
            }
        };
        let command = Command::AdvanceAttachment(Box::new(AdvanceAttachment::new(&attachment, outcome)));
        self.context.consensus.propose_in_term(self.term, command).await.map(drop)
    }

    /// The call of a step, with the node that gets it; `None` for a fence.
    fn request(
        &self,
        state: &State,
        attachment: &Attachment,
        step: AttachmentStep,
    ) -> Result<Option<(NodeId, CsiRequest)>, CsiFailure> {
        let volume = state.csi_volume(&attachment.volume).ok_or_else(|| CsiFailure::undecided("the volume is gone"))?;
        let record = Box::new(attachment.clone());
        let seen = state.last_index();
        let action = match step.duty {
            Duty::Fence => return Ok(None),
            Duty::Release => {
                let call = CsiCall::Release { volume: volume.key.clone(), epoch: attachment.epoch };
                let request =
                    CsiRequest { plugin_id: volume.plugin_id.clone(), secrets: VolumeSecrets::default(), call };
                return Ok(Some((attachment.node_id, request)));
            }
            Duty::Attach => VolumeAction::Attach { attachment: record, seen },
            Duty::Detach => VolumeAction::Detach { attachment: record, seen },
        };
        let (controller, _) = step.plugin.ok_or_else(|| calls::csi::no_controller(&volume.plugin_id))?;
        let open = |context: &[u8], sealed: &_| {
            self.context.keyring.open_sealed(context, sealed).map_err(|error| error.to_string())
        };
        let secrets = calls::csi::secrets_of(volume, &open).map_err(CsiFailure::undecided)?;
        Ok(Some((controller, calls::csi::about(volume, secrets, action))))
    }
}
