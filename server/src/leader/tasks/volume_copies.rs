//! Has nodes give up the copies that moves of host volumes have left, and finds volumes that a restored backup has misplaced.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::node::NodeStatus;
use orch_model::volume::VolumeState;
use orch_node_api::Kind;
use orch_node_api::calls::NodeTransport;
use orch_node_api::calls::volume::VolumeOnNode;
use orch_state::commands::MoveVolumes;
use orch_state::{Command, Table};
use tracing::{debug, info};

use super::{IDLE, Task};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// Time for a node to answer. It goes on with a longer removal, and is asked again.
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_secs(5);

pub(super) struct TidyVolumeCopies {
    nodes: Arc<dyn NodeTransport>,
    /// Whether the last run has left something for later.
    is_waiting: bool,
}

impl TidyVolumeCopies {
    pub(super) fn new(nodes: Arc<dyn NodeTransport>) -> Self {
        Self { nodes, is_waiting: false }
    }
}

#[async_trait]
impl Task for TidyVolumeCopies {
    fn name(&self) -> &'static str {
        "tidy_volume_copies"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        if self.is_waiting { RETRY } else { IDLE }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::HostVolumes]
    }

    fn min_pause(&self) -> Duration {
        Duration::from_millis(100)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let seen = state.last_index();
        let propose = |change| context.consensus.propose(Command::MoveVolumes(change));
        self.is_waiting = false;
        for volume in state.host_volumes() {
            if let Some((node, _)) = state.stray_copy(volume) {
                info!(volume_id = %volume.id, node_id = %node, "host volume found on another node than the backup says");
                propose(MoveVolumes::Found { volume: volume.id, node }).await?;
            }
            let is_ready = volume.state == VolumeState::Ready;
            self.is_waiting |= !volume.mobility.leftovers.is_empty() || !is_ready && state.meta().restored.is_some();
            // No copy is given up before the node in force lists its own.
            for &node in volume.mobility.leftovers.iter().filter(|_| is_ready) {
                if state.node(&node).is_some_and(|node| node.status != NodeStatus::Ready) {
                    continue;
                }
                let dropped = VolumeOnNode { nodes: &*self.nodes, node, volume: volume.id }.drop_copy(seen);
                match tokio::time::timeout(TIMEOUT, dropped).await {
                    // A node that is gone has none.
                    Ok(Err(error)) if state.node(&node).is_some() && error.kind() != Kind::NotImplemented => {
                        debug!(volume_id = %volume.id, node_id = %node, %error, "cannot remove a copy of a host volume: retrying");
                    }
                    Ok(_) => drop(propose(MoveVolumes::Cleared { volume: volume.id, node, seen }).await?),
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }
}
