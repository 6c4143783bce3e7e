//! All running canary analyses: passes the traffic of their services to a judge each. A state machine without I/O.

use std::collections::BTreeMap;

use orch_model::deployment::DeploymentStatus;
use orch_model::diff::{UpdateKind, update_kind};
use orch_model::load::{Load, LoadReport, ServiceName, fixed_services};
use orch_model::{DeploymentId, JobId, Timestamp};
use orch_state::State;
use orch_state::commands::DeploymentChange;

use super::judge::{AnalysedGroup, AnalysisDecision, CanaryJudge};

/// The analyses of one leader, by deployment and group.
#[derive(Debug, Default)]
pub struct CanaryAnalyses(BTreeMap<(DeploymentId, String), Analysis>);

#[derive(Debug)]
struct Analysis {
    job: JobId,
    /// Version of the canaries.
    version: u64,
    services: Vec<ServiceName>,
    /// See [`AnalysedGroup::is_proven`].
    is_proven: bool,
    judge: CanaryJudge,
}

impl CanaryAnalyses {
    /// Finds the groups whose canaries are being analysed. Known ones keep their counts.
    pub fn sync(&mut self, state: &State) {
        let mut known = std::mem::take(&mut self.0);
        for row in state.metered_jobs() {
            let Some(deployment) = row.active_deployment.and_then(|id| state.deployment(&id)) else { continue };
            let analysed =
                deployment.groups.iter().filter(|(_, group)| group.needs_promotion() && group.analysis.is_some());
            for group in analysed.filter_map(|(name, _)| row.job.group(name)) {
                let new = || {
                    let services = fixed_services(&row.job, group);
                    let services = services.iter().map(|(name, _)| ServiceName::new(row.job.namespace.as_str(), name));
                    let key = row.job.key();
                    let mut stable = state.job_versions(&key).filter(|version| version.stable);
                    Analysis {
                        is_proven: stable.any(|stable_job| {
                            update_kind(stable_job, &row.job, &group.name) != UpdateKind::Destructive
                        }),
                        job: row.job.id.clone(),
                        version: row.job.version,
                        services: services.collect(),
                        judge: CanaryJudge::default(),
                    }
                };
                let key = (deployment.id, group.name.clone());
                let analysis = known.remove(&key).unwrap_or_else(new);
                self.0.insert(key, analysis);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn record(&mut self, reports: &[LoadReport]) {
        for ((_, group), Analysis { job, version, services, judge, .. }) in &mut self.0 {
            for report in reports {
                let Load::Traffic(_, all) = &report.load else { continue };
                all.iter()
                    .filter(|traffic| services.contains(&traffic.service) && traffic.counts_for(job.as_str(), group))
                    .for_each(|requests| judge.record(requests, *version));
            }
        }
    }

    /// The changes to propose.
    pub fn verdicts(&mut self, state: &State, now: Timestamp) -> Vec<(DeploymentId, DeploymentChange)> {
        let verdict = |((id, group), analysis): (&(DeploymentId, String), &mut Analysis)| {
            let deployment = state.deployment(id).filter(|deployment| deployment.is_active())?;
            let rollout = deployment.groups.get(group).filter(|rollout| rollout.needs_promotion())?;
            let settings = state.job_version(&deployment.job)?.group(group)?.canary_analysis()?;
            let ready = || {
                let allocs = state.allocs_of_job(deployment.job_key());
                allocs.filter(|alloc| alloc.group_name() == group && !alloc.is_terminal() && alloc.is_ready())
            };
            let analysed = AnalysedGroup {
                settings,
                rollout,
                progress: rollout.analysis.as_ref()?,
                is_paused: deployment.status == DeploymentStatus::Paused,
                has_old_instance: ready().any(|alloc| !alloc.canary),
                ready_canaries: ready().filter(|alloc| alloc.canary && alloc.deployment_id == Some(*id)).count(),
                is_proven: analysis.is_proven,
            };
            let group = group.clone();
            let change = match analysis.judge.judge(now.max(state.now()), analysed)? {
                AnalysisDecision::BeginStep(step) => DeploymentChange::BeginAnalysisStep { group, step },
                AnalysisDecision::Promote => DeploymentChange::Promote { groups: vec![group] },
                AnalysisDecision::Fail(figures) => DeploymentChange::FailAnalysis { group, figures },
            };
            Some((*id, change))
        };
        self.0.iter_mut().filter_map(verdict).collect()
    }
}
