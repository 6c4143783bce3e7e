//! Runs the scheduler without storing its result: for `job plan`, to explain unplaced groups, and for previews.

use std::sync::Arc;

use async_trait::async_trait;
use orch_http::control::{DryRun, JobPlanning, rejected};
use orch_model::evaluation::Unplaced;
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, JobKey, NodeId};
use orch_scheduler::simulation::{Scenario, Simulation, simulate};
use orch_scheduler::what_if::{commit, open_gates};
use orch_scheduler::{Memo, Overlay, Request, SimulatedDrain, schedule};
use orch_state::commands::DrainRequest;
use orch_state::{Command, Rejection, Reply, State, commands};

use super::{HttpResult, ServerControlPlane, random_seed, to_http_error};
use crate::consensus::Consensus as _;

#[async_trait]
impl JobPlanning for ServerControlPlane {
    async fn plan_job(&self, job: Arc<Job>) -> HttpResult<DryRun> {
        self.node.read_barrier().await.map_err(to_http_error)?;
        let state = self.node.store().snapshot();
        tokio::task::spawn_blocking(move || run(&state, &job, random_seed()))
            .await
            .map_err(|error| orch_http::Error::internal(error.to_string()))?
            .map_err(|rejection| rejected(&rejection))
    }

    async fn unplaced(&self, state: Arc<State>, jobs: Vec<JobKey>) -> HttpResult<Vec<Vec<Unplaced>>> {
        let cache = Arc::clone(&self.unplaced);
        tokio::task::spawn_blocking(move || cache.get(&state, jobs, Seed::new(random_seed())))
            .await
            .map_err(|error| orch_http::Error::internal(error.to_string()))
    }

    async fn simulate(&self, state: Arc<State>, scenario: Scenario) -> HttpResult<Simulation> {
        // One at a time, also if the caller leaves, so that simulations leave the other cores to the real scheduler.
        let turn = Arc::clone(&self.simulation_turn).lock_owned().await;
        let run = move || {
            let _turn = turn;
            simulate(&state, scenario, Seed::new(random_seed()))
        };
        tokio::task::spawn_blocking(run)
            .await
            .map_err(|error| orch_http::Error::internal(error.to_string()))?
            .map_err(|rejection| rejected(&rejection))
    }

    async fn simulate_drain(&self, state: Arc<State>, node: NodeId, drain: DrainRequest) -> HttpResult<SimulatedDrain> {
        let seed = Seed::new(random_seed());
        tokio::task::spawn_blocking(move || orch_scheduler::simulate_drain(&state, node, drain, seed))
            .await
            .map_err(|error| orch_http::Error::internal(error.to_string()))
    }
}

/// Registers `job` on a copy of the state and runs the scheduler there. Nothing is stored.
fn run(state: &State, job: &Arc<Job>, seed: u64) -> Result<DryRun, Rejection> {
    let stored = state.job(&job.key()).cloned();
    let mut copy = state.clone();
    let mut ids = Seed::new(seed);
    let eval_id = EvalId::from_uuid(ids.uuid());
    let command = commands::RegisterJob::new((**job).clone(), eval_id);
    if let Reply::Rejected(rejection) = commit(&mut copy, Command::RegisterJob(Box::new(command))) {
        return Err(rejection);
    }
    // The plan shows what happens once the dependencies are met.
    let waits_for = open_gates(&mut copy, &job.key(), EvalId::from_uuid(ids.uuid()));
    // Templates of parameterized jobs are not evaluated.
    let Some(eval) = copy.eval(&eval_id).cloned() else {
        return Ok(DryRun { index: state.last_index(), stored, ..DryRun::default() });
    };
    let overlay = Overlay::default();
    let mut memo = Memo::default();
    let now = copy.now();
    let decision = schedule(Request { state: &copy, overlay: &overlay, eval: &eval, now, seed: ids, memo: &mut memo });
    let outcome = decision.eval.outcome.clone().unwrap_or_default();
    let victims = decision.plan.placements.iter().flat_map(|placement| &placement.preempts);
    let preempted = victims.filter_map(|id| state.alloc(id).cloned()).collect();
    Ok(DryRun {
        index: state.last_index(),
        stored,
        updates: outcome.updates.clone(),
        failed: outcome.failed.clone(),
        preempted,
        waits_for,
        created_evals: decision.blocked.into_iter().chain(decision.follow_ups).collect(),
    })
}
