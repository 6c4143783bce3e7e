//! Runs the analyses of canaries: passes time and traffic to them, and proposes their decisions.
//!
//! [`groups`] follows all groups under analysis, and [`judge`] decides about one of them.

mod groups;
mod judge;

use std::time::Duration;

use orch_model::{DeploymentId, EvalId};
use orch_state::commands::{ChangeDeployment, DeploymentChange};
use orch_state::{Command, Scope, Table};
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};
use uuid::Uuid;

pub use self::groups::CanaryAnalyses;
use crate::clock::wall_clock;
use crate::leader::LeaderContext;
use crate::metrics;

/// Time between two looks at the deployments. Reports of traffic are judged when they arrive.
const TICK: Duration = Duration::from_millis(500);

/// Runs until the future is dropped.
pub(in crate::leader) async fn analyse(context: LeaderContext, term: u64) {
    let mut load = context.load.subscribe();
    let mut analyses = CanaryAnalyses::default();
    let mut next_tick = Instant::now();
    let mut idle_since = None;
    loop {
        let tick = async {
            sleep_until(next_tick).await;
            if let Some(seen) = idle_since {
                context.store.changed(&[Scope::Table(Table::Deployments)], seen).await;
            }
        };
        tokio::select! {
            () = tick => {
                let state = context.store.snapshot();
                analyses.sync(&state);
                (next_tick, idle_since) = (Instant::now() + TICK, analyses.is_empty().then(|| state.highest_scope_index()));
            }
            Ok(reports) = load.recv() => analyses.record(&reports),
        }
        for (id, change) in analyses.verdicts(&context.store.snapshot(), wall_clock()) {
            propose(&context, term, id, change).await;
        }
    }
}

async fn propose(context: &LeaderContext, term: u64, id: DeploymentId, change: DeploymentChange) {
    let command = ChangeDeployment { id, change: change.clone(), eval_id: EvalId::from_uuid(Uuid::new_v4()) };
    match (context.consensus.propose_in_term(term, Command::ChangeDeployment(command)).await, change) {
        (Err(error), _) => warn!(deployment_id = %id, %error, "cannot store the result of a canary analysis: retrying"),
        (Ok(_), DeploymentChange::FailAnalysis { group, figures }) => {
            info!(deployment_id = %id, group, figures, "deployment failed its canary analysis");
            metrics::deployment_failed();
        }
        (Ok(_), DeploymentChange::Promote { .. }) => info!(deployment_id = %id, "canaries promoted"),
        (Ok(_), _) => {}
    }
}
