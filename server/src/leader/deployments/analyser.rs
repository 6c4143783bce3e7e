//! Runs the analyses of canaries: passes the traffic of their services to a judge each, and proposes the verdicts.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_model::deployment::DeploymentStatus;
use orch_model::load::{Load, LoadReport, ServiceName, fixed_services};
use orch_model::{DeploymentId, EvalId};
use orch_state::commands::{ChangeDeployment, DeploymentChange};
use orch_state::{Command, Scope, State, Table};
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};
use uuid::Uuid;

use super::analysis::{AnalysedGroup, CanaryJudge, Verdict};
use crate::clock::wall_clock;
use crate::leader::LeaderContext;
use crate::metrics;

/// Time between two looks at the deployments. Reports of traffic are judged when they arrive.
const TICK: Duration = Duration::from_millis(500);

/// By deployment and group.
type Analyses = BTreeMap<(DeploymentId, String), Analysis>;

struct Analysis {
    /// Version of the canaries.
    version: u64,
    services: Vec<ServiceName>,
    judge: CanaryJudge,
}

/// Runs until the future is dropped.
pub(in crate::leader) async fn analyse(context: LeaderContext, term: u64) {
    let (mut load, mut analyses) = (context.load.subscribe(), Analyses::new());
    let (mut next_tick, mut idle_since) = (Instant::now(), None);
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
                analyses = current(&state, analyses);
                (next_tick, idle_since) = (Instant::now() + TICK, analyses.is_empty().then(|| state.highest_scope_index()));
            }
            Ok(reports) = load.recv() => record(&mut analyses, &reports),
        }
        for (id, change) in verdicts(&context.store.snapshot(), &mut analyses) {
            propose(&context, term, id, change).await;
        }
    }
}

/// The groups whose canaries are being analysed. Analyses in `known` keep their counts.
fn current(state: &State, mut known: Analyses) -> Analyses {
    let mut found = Analyses::new();
    for row in state.metered_jobs() {
        let Some(deployment) = row.active_deployment.and_then(|id| state.deployment(&id)) else { continue };
        let analysed = deployment.groups.iter().filter(|(_, it)| it.needs_promotion() && it.analysis.is_some());
        for group in analysed.filter_map(|(name, _)| row.job.group(name)) {
            let new = || {
                let services = fixed_services(&row.job, group);
                let services = services.iter().map(|(name, _)| ServiceName::new(row.job.namespace.as_str(), name));
                Analysis { version: row.job.version, services: services.collect(), judge: CanaryJudge::default() }
            };
            let key = (deployment.id, group.name.clone());
            let analysis = known.remove(&key).unwrap_or_else(new);
            found.insert(key, analysis);
        }
    }
    found
}

fn record(analyses: &mut Analyses, reports: &[LoadReport]) {
    for Analysis { version, services, judge } in analyses.values_mut() {
        for report in reports {
            let Load::Traffic(_, all) = &report.load else { continue };
            all.iter().filter(|traffic| services.contains(&traffic.service)).for_each(|it| judge.record(it, *version));
        }
    }
}

fn verdicts(state: &State, analyses: &mut Analyses) -> Vec<(DeploymentId, DeploymentChange)> {
    let verdict = |((id, group), analysis): (&(DeploymentId, String), &mut Analysis)| {
        let deployment = state.deployment(id).filter(|deployment| deployment.is_active())?;
        let rollout = deployment.groups.get(group).filter(|rollout| rollout.needs_promotion())?;
        let settings = state.job_version(&deployment.job)?.group(group)?.canary_analysis()?;
        let mut old = state.allocs_of_job(deployment.job_key()).filter(|alloc| !alloc.canary && !alloc.is_terminal());
        let analysed = AnalysedGroup {
            settings,
            rollout,
            progress: rollout.analysis.as_ref()?,
            is_paused: deployment.status == DeploymentStatus::Paused,
            has_old_instance: old.any(|alloc| alloc.group_name() == group && alloc.is_ready()),
        };
        let group = group.clone();
        let change = match analysis.judge.judge(wall_clock().max(state.now()), analysed)? {
            Verdict::BeginStep(step) => DeploymentChange::BeginAnalysisStep { group, step },
            Verdict::Promote => DeploymentChange::Promote { groups: vec![group] },
            Verdict::Fail(figures) => DeploymentChange::FailAnalysis { group, figures },
        };
        Some((*id, change))
    };
    analyses.iter_mut().filter_map(verdict).collect()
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
