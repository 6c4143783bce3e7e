//! Running the scheduler without storing its result.

use std::sync::Arc;

use async_trait::async_trait;
use orch_model::evaluation::Unplaced;
use orch_model::{Job, JobKey};
use orch_state::State;

use super::DryRun;
use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait JobPlanning {
    /// Plans the registration of a job that admission has accepted, without storing anything.
    async fn plan_job(&self, job: Arc<Job>) -> Result<DryRun, Error>;

    /// For each of `jobs`, the groups that lack nodes in `state`, and why.
    async fn unplaced(&self, state: Arc<State>, jobs: Vec<JobKey>) -> Result<Vec<Vec<Unplaced>>, Error>;
}
