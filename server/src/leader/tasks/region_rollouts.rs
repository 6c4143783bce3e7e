//! Takes this region's steps in rollouts over regions.

use std::time::Duration;

use async_trait::async_trait;
use orch_model::EvalId;
use orch_model::region::RegionPhase;
use orch_state::commands::ChangeRollout;
use orch_state::{Command, Table};
use tracing::info;
use uuid::Uuid;

use super::{IDLE, Task};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

#[derive(Debug, Default)]
pub(super) struct AdvanceRegionRollouts {
    /// Whether this region was deploying at the last run, so that deployments matter.
    is_deploying: bool,
}

#[async_trait]
impl Task for AdvanceRegionRollouts {
    fn name(&self) -> &'static str {
        "advance_region_rollouts"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        IDLE
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        match self.is_deploying {
            true => &[Table::RegionRollouts, Table::Regions, Table::Deployments, Table::Evals, Table::Jobs],
            false => &[Table::RegionRollouts, Table::Regions],
        }
    }

    fn min_pause(&self) -> Duration {
        Duration::from_millis(100)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        self.is_deploying = state.region_rollouts().any(|rollout| *rollout.own_phase() == RegionPhase::Running);
        let due =
            state.region_rollouts().filter_map(|rollout| Some((rollout.order.job.clone(), rollout.next_step(&state)?)));
        let due: Vec<_> = due.collect();
        drop(state);
        for (job, step) in due {
            let change = ChangeRollout::Advance { job: job.clone(), eval_id: EvalId::from_uuid(Uuid::new_v4()) };
            context.consensus.propose(Command::ChangeRollout(change)).await?;
            info!(job_id = %job.job_id, ?step, "multiregion rollout advanced");
        }
        Ok(())
    }
}
