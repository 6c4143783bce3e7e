//! Adds nodes to pools whose allocations wait for room, and gives up nodes that can be spared.
//!
//! Pools are scaled by reservations, not by load. The controller of a pool asks `orch_scheduler::simulation` how many
//! nodes would help, and which can be spared. It marks its drains in the state, so a new leader finishes them. In such
//! a drain, the scheduler places the replacement of a service's instance beside that instance, and the drain stops the
//! old one when the new one is ready (`State::moves_with_overlap`).

mod controller;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use orch_model::seed::Seed;
use orch_state::Command;
use tracing::{info, warn};

pub use self::controller::{PoolAction, PoolController};
use super::LeaderContext;
use crate::clock::wall_clock;
use crate::config::PoolPolicy;

const TICK: Duration = Duration::from_secs(1);

/// The pause is at least so many times as long as the last step took, which bounds the cost in a large cluster.
const REST_FACTOR: u32 = 50;

/// Scales one pool until it is cancelled.
pub(super) async fn scale(context: LeaderContext, term: u64, pool: String, policy: PoolPolicy) {
    let mut controller = PoolController::new(pool.clone(), policy.limits);
    let mut reported = String::new();
    loop {
        controller.servers = context.consensus.members().into_iter().map(|status| status.member.name).collect();
        let state = context.store.snapshot();
        let began = Instant::now();
        let step = move || (controller.step(&state, wall_clock(), Seed::new(rand::random())), controller);
        let action;
        (action, controller) = tokio::task::spawn_blocking(step).await.unwrap_or_else(|error| {
            warn!(%error, pool, "scaling of a node pool panicked");
            (None, PoolController::new(pool.clone(), policy.limits))
        });
        let pause = TICK.max(began.elapsed() * REST_FACTOR);
        context.autoscaler.report_pool(&pool, controller.status());
        match action {
            Some(PoolAction::Request(request)) => {
                info!(
                    pool,
                    size = request.size,
                    remove = request.remove.len(),
                    reason = request.reason,
                    "scaling node pool"
                );
                let answer = policy.target.send(&request, policy.timeout).await;
                controller.answered(&request, answer, wall_clock());
            }
            Some(action) => propose(&context, term, action.commands(Seed::new(rand::random()))).await,
            None => {}
        }
        let problem = controller.status().problem;
        if problem != reported {
            match problem.as_str() {
                "" => info!(pool, "node pool can be scaled again"),
                problem => warn!(pool, problem, "cannot scale node pool"),
            }
            reported = problem;
        }
        tokio::time::sleep(pause).await;
    }
}

/// A failure is only logged: the next step sees the state as it is, and decides anew.
async fn propose(context: &LeaderContext, term: u64, commands: Vec<Command>) {
    for command in commands {
        if let Err(error) = context.consensus.propose_in_term(term, command).await {
            return warn!(%error, "cannot change a node of a scaled pool");
        }
    }
}
