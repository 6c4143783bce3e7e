//! Asks nodes what they have mounted, after the restore of a backup that cannot know it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use orch_model::NodeId;
use orch_model::csi::VolumeSecrets;
use orch_model::csi::calls::{CsiCall, CsiRequest};
use orch_model::node::NodeStatus;
use orch_node_api::calls::{self, NodeTransport};
use orch_state::commands::ConfirmMounts;
use orch_state::{Command, State};

use super::{BUSY, IDLE, Task};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// Nodes that are asked at a time.
const PARALLEL: usize = 32;

pub(super) struct ConfirmRestoredMounts(pub(super) Arc<dyn NodeTransport>);

#[async_trait]
impl Task for ConfirmRestoredMounts {
    fn name(&self) -> &'static str {
        "confirm_restored_mounts"
    }

    // A restore starts all tasks anew.
    fn interval(&self, context: &LeaderContext) -> Duration {
        if context.store.snapshot().unconfirmed_nodes().next().is_some() { BUSY } else { IDLE }
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let Some(restore) = state.meta().restored.as_ref().map(|restored| restored.id) else { return Ok(()) };
        let ready: Vec<_> =
            state.unconfirmed_nodes().filter(|node| node.status == NodeStatus::Ready).map(|node| node.id).collect();
        let mut answers = stream::iter(ready).map(|node| self.if_clean(&state, node)).buffer_unordered(PARALLEL);
        while let Some(answer) = answers.next().await {
            let Some(node_id) = answer else { continue };
            context.consensus.propose(Command::ConfirmMounts(ConfirmMounts { node_id, restore })).await?;
        }
        Ok(())
    }
}

impl ConfirmRestoredMounts {
    /// The node, once it has only mounts that the state knows. It ends the others by itself, with their allocations.
    async fn if_clean(&self, state: &State, node: NodeId) -> Option<NodeId> {
        let request =
            CsiRequest { plugin_id: String::new(), secrets: VolumeSecrets::default(), call: CsiCall::ListMounts };
        let mounts = calls::csi::ask_node(&*self.0, node, &request).await.ok()?.mounts;
        let is_known = |(volume, epoch): &(_, _)| {
            state.attachment(volume, node).is_some_and(|attachment| attachment.epoch == *epoch)
        };
        mounts.iter().all(is_known).then_some(node)
    }
}
