//! Moves allocations and host volumes off draining nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::node::Drain;
use orch_model::seed::Seed;
use orch_model::volume::MoveFailure;
use orch_model::{HostVolumeId, Nanos, Node};
use orch_scheduler::DrainStep;
use orch_scheduler::volume_moves::{drained_volumes, plan_drain};
use orch_state::commands::{CompleteDrain, MigrateAllocs, MoveVolumes};
use orch_state::{Command, Table};

use super::{BUSY, IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

#[derive(Default)]
pub(super) struct DrainNodes {
    /// Whether a node was draining at the last run, so that allocations and deadlines matter.
    is_draining: bool,
    /// When a node was last sought for each volume that has to move.
    sought: BTreeMap<HostVolumeId, Instant>,
}

/// Pause before a node is sought again for a volume, and before a move that has failed is repeated.
const SEARCH_PAUSE: Duration = Duration::from_secs(5);
const FAILURE_PAUSE: Nanos = Nanos::from_secs(30);

impl DrainNodes {
    /// Begins the moves of the volumes that leave with a drain, or records why they cannot.
    async fn move_volumes(&mut self, context: &LeaderContext, node: &Node, drain: Drain) -> Result<(), ConsensusError> {
        self.sought.retain(|_, time| time.elapsed() < SEARCH_PAUSE);
        let sets = drained_volumes(&context.store.snapshot(), node.id);
        for volumes in sets {
            let Some(first) = volumes.first().filter(|first| !self.sought.contains_key(&first.id)) else { continue };
            let failure = first.mobility.failure.clone();
            let is_recent = |failure: &MoveFailure| {
                failure.time > drain.started_at && wall_clock().since(failure.time) < FAILURE_PAUSE
            };
            if failure.as_ref().is_some_and(|failure| failure.target.is_some() && is_recent(failure)) {
                continue;
            }
            self.sought.insert(first.id, Instant::now());
            let state = context.store.snapshot();
            let ids = volumes.iter().map(|volume| volume.id).collect();
            let plan = move || plan_drain(&state, &volumes, Seed::new(rand::random())).map(|planned| planned.target);
            let change = match tokio::task::spawn_blocking(plan).await {
                Ok(Ok(target)) => MoveVolumes::Begin { volumes: ids, target, is_of_drain: true },
                Ok(Err(message)) if failure.is_none_or(|failure| failure.message != message) => {
                    MoveVolumes::Refuse { volumes: ids, message }
                }
                Ok(Err(_)) | Err(_) => continue,
            };
            context.consensus.propose(Command::MoveVolumes(change)).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Task for DrainNodes {
    fn name(&self) -> &'static str {
        "drain_nodes"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        if self.is_draining { BUSY } else { IDLE }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        if self.is_draining { &[Table::Nodes, Table::Allocs, Table::HostVolumes] } else { &[Table::Nodes] }
    }

    fn min_pause(&self) -> Duration {
        Duration::from_millis(100)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let draining: Vec<_> =
            context.store.snapshot().nodes().filter_map(|node| Some((Arc::clone(node), node.drain?))).collect();
        self.is_draining = !draining.is_empty();
        // First, because a drain without time ends in this run.
        for (node, drain) in draining {
            self.move_volumes(context, &node, drain).await?;
        }
        let state = context.store.snapshot();
        let DrainStep { migrate, stop, complete } = DrainStep::next(&state, wall_clock().max(state.now()));
        drop(state);
        if !migrate.is_empty() || !stop.is_empty() {
            let seed = rand::random();
            context.consensus.propose(Command::MigrateAllocs(MigrateAllocs { migrate, stop, seed })).await?;
        }
        for (node_id, started_at) in complete {
            context.consensus.propose(Command::CompleteDrain(CompleteDrain { node_id, started_at })).await?;
        }
        Ok(())
    }
}
