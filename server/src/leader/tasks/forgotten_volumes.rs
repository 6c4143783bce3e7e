//! Settles the host volumes that a node offers and the state lacks: they are listed again, unless they were deleted.
//!
//! That is possible because a node keeps the definition of each of its volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::node::NodeStatus;
use orch_model::{HostVolume, HostVolumeId, NodeId};
use orch_node_api::calls::NodeTransport;
use orch_node_api::calls::volume::VolumeOnNode;
use orch_state::commands::MoveVolumes;
use orch_state::{Command, Table};
use tracing::{debug, info, warn};

use super::{IDLE, Task};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// Time for a node to answer. It goes on with a longer deletion, and is asked again.
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_secs(10);

pub(super) struct AdoptForgottenVolumes {
    nodes: Arc<dyn NodeTransport>,
    /// The volumes that the last run has found.
    unsettled: BTreeSet<HostVolumeId>,
    /// The volumes whose obstacle was logged.
    logged: BTreeSet<HostVolumeId>,
}

impl AdoptForgottenVolumes {
    pub(super) fn new(nodes: Arc<dyn NodeTransport>) -> Self {
        Self { nodes, unsettled: BTreeSet::new(), logged: BTreeSet::new() }
    }

    /// The volume as the node that got it last reports it. Two nodes offer one volume at the end of a move.
    async fn newest(&self, volume: HostVolumeId, holders: &[NodeId]) -> Option<HostVolume> {
        let mut reports = Vec::new();
        for &node in holders {
            let report = VolumeOnNode { nodes: &*self.nodes, node, volume }.report();
            // A node that has just deleted the volume lists it for a moment longer, but does not report it.
            let report = tokio::time::timeout(TIMEOUT, report).await.ok()?;
            reports
                .push(report.inspect_err(|error| debug!(volume_id = %volume, %error, "no report of a volume")).ok()?);
        }
        reports.into_iter().max_by_key(|(_, move_id)| *move_id).map(|(volume, _)| volume)
    }
}

#[async_trait]
impl Task for AdoptForgottenVolumes {
    fn name(&self) -> &'static str {
        "adopt_forgotten_volumes"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        if self.unsettled.is_empty() { IDLE } else { RETRY }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Nodes, Table::HostVolumes, Table::Namespaces]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let mut forgotten: BTreeMap<HostVolumeId, Vec<NodeId>> = BTreeMap::new();
        let mut deleted = Vec::new();
        for node in state.nodes().filter(|node| node.status == NodeStatus::Ready) {
            for volume in node.described.dynamic_volumes().filter(|id| state.host_volume(id).is_none()) {
                if state.is_volume_abandoned(&volume) {
                    deleted.push((volume, node.id));
                } else {
                    forgotten.entry(volume).or_default().push(node.id);
                }
            }
        }
        drop(state);
        self.unsettled = forgotten.keys().copied().chain(deleted.iter().map(|(volume, _)| *volume)).collect();
        self.logged = &self.logged & &self.unsettled;
        for (volume, node) in deleted {
            let deletion = VolumeOnNode { nodes: &*self.nodes, node, volume }.delete();
            if let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, deletion).await
                && self.logged.insert(volume)
            {
                warn!(volume_id = %volume, node_id = %node, %error, "cannot delete a host volume on its node: retrying");
            }
        }
        for (id, holders) in forgotten {
            let Some(volume) = self.newest(id, &holders).await else { continue };
            let node = volume.node_id;
            let obstacle = context.store.snapshot().adoption_obstacle(&volume);
            if let Some(reason) = obstacle {
                if self.logged.insert(id) {
                    warn!(volume_id = %id, node_id = %node, reason, "cannot list a host volume that its node reports");
                }
                continue;
            }
            info!(volume_id = %id, volume = volume.name, node_id = %node, "listing a host volume that its node reports");
            context.consensus.propose(Command::MoveVolumes(MoveVolumes::Adopt { volume: volume.into() })).await?;
        }
        Ok(())
    }
}
