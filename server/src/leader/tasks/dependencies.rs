//! Opens the gates of groups whose dependencies are met, and records groups that have completed.

use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _};
use orch_model::seed::Seed;
use orch_model::{StateIndex, Timestamp};
use orch_scheduler::dependencies::DependencyStep;
use orch_state::commands::AdvanceJob;
use orch_state::{Command, Table};
use tracing::info;

use super::{IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// The most proposals in flight.
const MAX_IN_FLIGHT: usize = 64;

#[derive(Debug, Default)]
pub(super) struct AdvanceJobs {
    /// The index of the state at the last complete run.
    checked: StateIndex,
    next_timeout: Option<Timestamp>,
    /// Whether a job was waiting at the last run, so that allocations matter.
    is_watching: bool,
}

#[async_trait]
impl Task for AdvanceJobs {
    fn name(&self) -> &'static str {
        "advance_jobs"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        self.next_timeout.map_or(IDLE, |at| at.since(wall_clock()).to_std().min(IDLE))
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        if self.is_watching { &[Table::Jobs, Table::Allocs, Table::Evals, Table::Deployments] } else { &[Table::Jobs] }
    }

    fn min_pause(&self) -> Duration {
        Duration::from_millis(20)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let now = wall_clock().max(state.now());
        let step = DependencyStep::next(&state, now, self.checked, Seed::new(rand::random()));
        (self.next_timeout, self.is_watching) = (step.next_timeout, state.progressing_jobs().next().is_some());
        let index = state.last_index();
        drop(state);
        let proposals = futures::stream::iter(step.commands).map(|command| propose(context, command));
        proposals.buffer_unordered(MAX_IN_FLIGHT).try_collect::<()>().await?;
        self.checked = index;
        Ok(())
    }
}

async fn propose(context: &LeaderContext, command: AdvanceJob) -> Result<(), ConsensusError> {
    for (group, skip) in command.gates.iter().filter_map(|(group, gate)| Some((group, gate.skip()?))) {
        info!(job_id = %command.job.job.job_id, group, reason = skip.reason, "group skipped");
    }
    context.consensus.propose(Command::AdvanceJob(Box::new(command))).await.map(drop)
}
