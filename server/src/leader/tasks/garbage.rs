//! Deletes jobs, allocations, evaluations, deployments and nodes that ended long enough ago.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_state::Command;
use tracing::debug;

use super::Task;
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;
use crate::leader::gc::{self, Collector};
use crate::metrics;

/// Pause between the steps of a pass, so that they do not delay other writes.
const STEP_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct CollectGarbage;

#[async_trait]
impl Task for CollectGarbage {
    fn name(&self) -> &'static str {
        "collect_garbage"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        context.config.gc.interval
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let mut collector = Collector::begin(false);
        let mut result = Ok(());
        while !collector.is_idle() {
            // Proposals fail mostly on an overloaded server, which needs the collection most. So the pass continues.
            result = result.and(step(context, &mut collector).await);
            tokio::time::sleep(STEP_INTERVAL).await;
        }
        result
    }
}

async fn step(context: &LeaderContext, collector: &mut Collector) -> Result<(), ConsensusError> {
    let began = Instant::now();
    let reap = collector.step(&context.store.snapshot(), &context.config.gc, wall_clock());
    metrics::collected(began.elapsed(), gc::count(&reap));
    if gc::is_empty(&reap) {
        return Ok(());
    }
    debug!(
        allocs = reap.allocs.len(),
        evals = reap.evals.len(),
        deployments = reap.deployments.len(),
        jobs = reap.jobs.len(),
        nodes = reap.nodes.len(),
        "collecting garbage"
    );
    context.consensus.propose(Command::Reap(reap)).await.map(drop)
}
