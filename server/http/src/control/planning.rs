//! Running the scheduler without storing its result.

use std::sync::Arc;

use async_trait::async_trait;
use orch_model::evaluation::Unplaced;
use orch_model::{Job, JobKey, NodeId};
use orch_scheduler::SimulatedDrain;
use orch_scheduler::simulation::{Scenario, Simulation};
use orch_state::State;
use orch_state::commands::DrainRequest;

use super::DryRun;
use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait JobPlanning {
    /// Plans the registration of a job that admission has accepted, without storing anything.
    async fn plan_job(&self, job: Arc<Job>) -> Result<DryRun, Error>;

    /// For each of `jobs`, the groups that lack nodes in `state`, and why.
    async fn unplaced(&self, state: Arc<State>, jobs: Vec<JobKey>) -> Result<Vec<Vec<Unplaced>>, Error>;

    /// Plays a scenario on a copy of `state`.
    async fn simulate(&self, state: Arc<State>, scenario: Scenario) -> Result<Simulation, Error>;

    /// Drains a node on a copy of `state`.
    async fn simulate_drain(
        &self,
        state: Arc<State>,
        node: NodeId,
        drain: DrainRequest,
    ) -> Result<SimulatedDrain, Error>;
}
