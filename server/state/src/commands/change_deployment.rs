//! Pausing, resuming, promoting and ending deployments.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::deployment::{AnalysisProgress, DeploymentReason, DeploymentStatus, GroupRollout, Rollback};
use orch_model::diff::same_spec;
use orch_model::evaluation::Trigger;
use orch_model::{Allocation, Deployment, DeploymentId, EvalId, Job};
use serde::{Deserialize, Serialize};

use super::{Reply, requested_eval, write_version};
use crate::rules::{RULES_WITH_AUTOSCALING, RULES_WITH_FLEETS};
use crate::state::State;
use crate::tables::deployments::restart_deadline;
use crate::tx::Tx;

/// Change the status of a deployment.
///
/// A failing deployment reverts its job to the newest stable version, if one of its groups has `auto_revert` and that
/// version has another specification. Both happen in the same entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeDeployment {
    pub id: DeploymentId,
    pub change: DeploymentChange,
    /// ID of the new evaluation. Pausing does not create one.
    pub eval_id: EvalId,
}

/// A change of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentChange {
    /// Place nothing and suspend the deadlines until it is resumed.
    Pause,
    /// Continue, with new deadlines.
    Resume,
    /// Promote the canaries, all of which must be healthy.
    Promote {
        /// Names of the groups; empty for all.
        groups: Vec<String>,
    },
    Fail(DeploymentFailure),
    /// Complete it. All groups must have their desired number of healthy allocations.
    Succeed,
    /// Begin a step of a group's canary analysis.
    BeginAnalysisStep {
        group: String,
        step: usize,
    },
    /// Fail it, because a group's canaries have not passed their analysis.
    FailAnalysis {
        group: String,
        figures: String,
    },
}

/// The reason for the failure of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentFailure {
    UnhealthyAllocs,
    /// No allocation became healthy in time.
    ProgressDeadline,
    ByUser,
}

impl DeploymentFailure {
    const fn reason(self) -> DeploymentReason {
        match self {
            Self::UnhealthyAllocs => DeploymentReason::UnhealthyAllocs(Rollback::None),
            Self::ProgressDeadline => DeploymentReason::ProgressDeadline(Rollback::None),
            Self::ByUser => DeploymentReason::FailedByUser(Rollback::None),
        }
    }
}

impl DeploymentChange {
    const fn verb(&self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Promote { .. } => "promote",
            Self::Fail(_) | Self::FailAnalysis { .. } => "fail",
            Self::BeginAnalysisStep { .. } => "analyse",
            Self::Succeed => "complete",
        }
    }
}

impl ChangeDeployment {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(deployment) = tx.state.deployment(&self.id).cloned() else {
            return Reply::not_found("deployment not found");
        };
        if tx.eval_of_first_delivery(&self.eval_id).is_some() {
            return reply(&deployment, Some(self.eval_id));
        }
        if !deployment.is_active() {
            return Reply::invalid(format!("can't {} terminal deployment", self.change.verb()));
        }
        let done = match &self.change {
            DeploymentChange::Pause => pause(tx, &deployment),
            DeploymentChange::Resume => resume(tx, &deployment),
            DeploymentChange::Promote { groups } => promote(tx, &deployment, groups),
            DeploymentChange::Fail(failure) => {
                fail(tx, &deployment, failure.reason());
                Ok(())
            }
            DeploymentChange::BeginAnalysisStep { group, step } => begin_step(tx, &deployment, group, *step),
            DeploymentChange::FailAnalysis { group, figures } => fail_analysis(tx, &deployment, group, figures),
            DeploymentChange::Succeed => mark_successful(tx, &deployment),
        };
        if let Err(refusal) = done {
            return refusal;
        }
        let wants_eval = self.change != DeploymentChange::Pause;
        let job = tx.state.job(deployment.job_key()).cloned();
        let eval_id = job.filter(|_| wants_eval).map(|job| {
            let mut eval = requested_eval(self.eval_id, &job, None, Trigger::DeploymentWatcher);
            eval.deployment_id = Some(self.id);
            tx.put_eval(eval);
            self.eval_id
        });
        match tx.state.deployment(&self.id) {
            Some(deployment) => reply(deployment, eval_id),
            None => Reply::not_found("deployment not found"),
        }
    }
}

fn reply(deployment: &Deployment, eval_id: Option<EvalId>) -> Reply {
    Reply::Deployment { eval_id, modify_index: deployment.modify_index, reverted_to: deployment.reason.reverted_to() }
}

fn pause(tx: &mut Tx<'_>, deployment: &Deployment) -> Result<(), Reply> {
    if deployment.status != DeploymentStatus::Paused {
        tx.set_deployment_status(deployment.id, DeploymentStatus::Paused, DeploymentReason::Paused);
    }
    Ok(())
}

fn resume(tx: &mut Tx<'_>, deployment: &Deployment) -> Result<(), Reply> {
    if deployment.status == DeploymentStatus::Paused {
        tx.set_deployment_status(deployment.id, DeploymentStatus::Running, deployment.running_reason());
        let now = tx.now;
        tx.update_deployment(deployment.id, |deployment| {
            let begun = deployment.groups.values_mut().filter(|group| !group.require_progress_by.is_none());
            begun.for_each(|group| restart_deadline(group, now));
            let analyses = deployment.groups.values_mut().filter_map(|group| group.analysis.as_mut());
            analyses.filter(|analysis| !analysis.since.is_none()).for_each(|analysis| analysis.since = now);
        });
    }
    Ok(())
}

/// Promotes the canaries of the named groups, or of all. Does nothing if none of them waits for it.
fn promote(tx: &mut Tx<'_>, deployment: &Deployment, wanted: &[String]) -> Result<(), Reply> {
    if let Some(unknown) = wanted.iter().find(|name| !deployment.groups.contains_key(*name)) {
        return Err(Reply::invalid(format!("the deployment has no group {unknown:?}")));
    }
    let is_meant =
        |name: &String, group: &GroupRollout| (wanted.is_empty() && group.gate.is_open()) || wanted.contains(name);
    let waiting = deployment.groups.iter().filter(|(name, group)| is_meant(name, group) && group.needs_promotion());
    let promoted: BTreeMap<&str, &GroupRollout> = waiting.map(|(name, group)| (name.as_str(), group)).collect();
    if let Some((name, group)) = promoted.iter().find(|(_, group)| group.healthy < group.desired_canaries) {
        return Err(Reply::invalid(format!(
            "Task group {name:?} has {}/{} healthy allocations",
            group.healthy, group.desired_canaries
        )));
    }
    if promoted.is_empty() {
        return Ok(());
    }
    let allocs = tx.state.allocs_of_deployment(&deployment.id);
    let canaries = allocs.filter(|alloc| alloc.canary && promoted.contains_key(alloc.group_name()));
    for canary in canaries.cloned().collect::<Vec<_>>() {
        // Its node registers it in Consul, with other tags from now on.
        tx.put_alloc_and_notify(Allocation { canary: false, ..(*canary).clone() });
    }
    let now = tx.now;
    tx.update_deployment(deployment.id, |deployment| {
        for (_, group) in deployment.groups.iter_mut().filter(|(name, _)| promoted.contains_key(name.as_str())) {
            group.promoted = true;
            restart_deadline(group, now);
        }
        if deployment.status == DeploymentStatus::Running {
            deployment.reason = deployment.running_reason();
        }
    });
    tx.invalidate_plans(deployment.job_key());
    Ok(())
}

fn mark_successful(tx: &mut Tx<'_>, deployment: &Deployment) -> Result<(), Reply> {
    if !deployment.is_complete() {
        return Err(Reply::conflict("the deployment is not complete: not every group is healthy"));
    }
    if !tx.set_deployment_status(deployment.id, DeploymentStatus::Successful, DeploymentReason::Successful) {
        return Err(Reply::conflict("the deployment is paused: resume it first"));
    }
    Ok(())
}

/// Changes the analysis of a group whose canaries wait for their promotion.
fn update_analysis(
    tx: &mut Tx<'_>,
    deployment: &Deployment,
    group: &str,
    change: impl FnOnce(&mut AnalysisProgress),
) -> Result<(), Reply> {
    if !deployment.groups.get(group).is_some_and(|rollout| rollout.needs_promotion() && rollout.analysis.is_some()) {
        return Err(Reply::conflict(format!("the canaries of group {group:?} are not being analysed")));
    }
    tx.update_deployment(deployment.id, |deployment| {
        if let Some(analysis) = deployment.groups.get_mut(group).and_then(|rollout| rollout.analysis.as_mut()) {
            change(analysis);
        }
    });
    Ok(())
}

fn begin_step(tx: &mut Tx<'_>, deployment: &Deployment, group: &str, step: usize) -> Result<(), Reply> {
    let now = tx.now;
    update_analysis(tx, deployment, group, |analysis| (analysis.step, analysis.since) = (step, now))
}

fn fail_analysis(tx: &mut Tx<'_>, deployment: &Deployment, group: &str, figures: &str) -> Result<(), Reply> {
    update_analysis(tx, deployment, group, |analysis| figures.clone_into(&mut analysis.failure))?;
    fail(tx, deployment, DeploymentReason::FailedAnalysis(Rollback::None));
    Ok(())
}

pub(super) fn fail(tx: &mut Tx<'_>, deployment: &Deployment, reason: DeploymentReason) {
    let rollback = tx.state.rollback_of(deployment);
    tx.set_deployment_status(deployment.id, DeploymentStatus::Failed, reason.with_rollback(rollback));
    revert(tx, deployment, rollback);
}

/// Writes the stable version before `deployment` as the job's newest, if `rollback` says so.
pub(super) fn revert(tx: &mut Tx<'_>, deployment: &Deployment, rollback: Rollback) {
    if let (Rollback::To(_), Some(stable)) = (rollback, newest_other_stable(tx.state, deployment)) {
        let submission = super::resubmission(tx, &stable, None);
        let reverted = reverted_spec(tx.state, &stable);
        let failed = tx.state.job(deployment.job_key()).map(|job| job.job_modify_index).unwrap_or_default();
        tx.note_revert(deployment.job_key(), failed);
        let written = write_version(tx, reverted, submission);
        if tx.state.job_row(deployment.job_key()).is_some_and(|row| !row.progress.is_empty()) {
            tx.update_progress(deployment.job_key(), |progress| progress.resume(stable.version, written.version));
        }
    }
}

impl State {
    /// What happens to the job if its deployment fails now.
    pub fn rollback_of(&self, deployment: &Deployment) -> Rollback {
        // Nodes that return late get further deployments, which must not take a proven version from all other nodes.
        let is_proven = |job: &Job| job.stable && job.version == deployment.job.version && deployment.is_active();
        match (self.job(deployment.job_key()), newest_other_stable(self, deployment)) {
            _ if !deployment.auto_revert() => Rollback::None,
            (Some(current), _) if self.rules() >= RULES_WITH_FLEETS && is_proven(current) => {
                Rollback::Proven(current.version)
            }
            (_, None) | (None, _) => Rollback::NoStable,
            (Some(current), Some(stable)) if same_spec(current, &reverted_spec(self, &stable)) => {
                Rollback::SameSpec(stable.version)
            }
            (Some(_), Some(stable)) => Rollback::To(stable.version),
        }
    }
}

/// The newest stable version of the job, except for the deployed one.
fn newest_other_stable(state: &State, deployment: &Deployment) -> Option<Arc<Job>> {
    let versions = state.job_versions(deployment.job_key());
    versions.filter(|job| job.stable && job.version != deployment.job.version).last().cloned()
}

/// The specification with which a job reverts to `version`: it runs, even if that version was stopped.
///
/// Autoscaled groups keep their counts, because the load does not revert.
pub(super) fn reverted_spec(state: &State, version: &Job) -> Job {
    let mut job = Job { stop: false, version_tag: None, ..version.clone() };
    if let Some(current) = state.job(&job.key()).filter(|_| state.rules() >= RULES_WITH_AUTOSCALING) {
        job.keep_autoscaled_counts(current, |scaling| scaling.enabled);
    }
    job
}
