//! Moves allocations off draining nodes.

use std::time::Duration;

use async_trait::async_trait;
use orch_scheduler::DrainStep;
use orch_state::commands::{CompleteDrain, MigrateAllocs};
use orch_state::{Command, Table};

use super::{BUSY, IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

#[derive(Default)]
pub(super) struct DrainNodes {
    /// Whether a node was draining at the last run, so that allocations and deadlines matter.
    is_draining: bool,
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
        if self.is_draining { &[Table::Nodes, Table::Allocs] } else { &[Table::Nodes] }
    }

    fn min_pause(&self) -> Duration {
        Duration::from_millis(100)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let DrainStep { migrate, stop, complete } = DrainStep::next(&state, wall_clock().max(state.now()));
        self.is_draining = state.nodes().any(|node| node.drain.is_some());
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
