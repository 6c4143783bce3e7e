//! How far the deployment of a group has come, and what it waits for.

use std::collections::BTreeMap;

use orch_api::why::{Reason, ReasonCode, Remedy};
use orch_model::allocation::ClientStatus;
use orch_model::deployment::{AnalysisProgress, DeploymentStatus, GroupRollout, Rollback};
use orch_model::job::HealthCheck;
use orch_model::serving::InstanceId;
use orch_model::{Allocation, Deployment, Nanos, Timestamp};

use super::group::Group;
use crate::command::{command, short_id};
use crate::reasons::{Reasons, Weight};

/// Instances that one reason names.
const MAX_NAMED: usize = 10;

impl Group<'_> {
    pub(super) fn add_rollout(&self, reasons: &mut Reasons) {
        let Some(deployment) = self.deployment else { return };
        // A deployment that has ended does not hear that a gate has opened.
        let is_open =
            self.state.job_row(&self.job.key()).is_none_or(|row| row.progress.gate(&self.spec.name).is_open());
        let Some(rollout) = deployment.groups.get(&self.spec.name).filter(|_| is_open) else { return };
        let id = deployment.id;
        match deployment.status {
            DeploymentStatus::Paused => reasons.push(Weight::Stuck, pause_reason(deployment)),
            DeploymentStatus::Failed if self.has_recovered => {
                let text = format!("Deployment {id}: {}; its allocations are ready now", deployment.description());
                let command = command("job retry", &self.job.namespace, &[self.job.id.as_str()]);
                reasons.push(
                    Weight::Stuck,
                    Reason {
                        code: ReasonCode::FailedDeployment,
                        text,
                        command,
                        remedy: Some(Remedy::RetryJob),
                        ..Reason::default()
                    },
                );
            }
            DeploymentStatus::Failed => {
                let text = format!("Deployment {id}: {}", deployment.description());
                let command = command("deployment status", &self.job.namespace, &[&short_id(&id)]);
                reasons.push(
                    Weight::Stuck,
                    Reason { code: ReasonCode::FailedDeployment, text, command, ..Reason::default() },
                );
            }
            DeploymentStatus::Running if !rollout.has_enough_healthy() => {
                reasons.add(
                    Weight::Waiting,
                    ReasonCode::Deploying,
                    healthy_so_far(rollout, deployment.job.version),
                    rollout.require_progress_by,
                );
            }
            DeploymentStatus::Running if let Some(analysis) = analysed(rollout) => {
                let step = analysis.step + 1;
                let steps = analysis.shares.len();
                let share = analysis.share();
                let text = format!(
                    "The canaries are judged by their traffic: step {step} of {steps}, with {share}% of the requests"
                );
                let settings = self.spec.canary_analysis();
                let interval = settings.and_then(|settings| settings.interval).unwrap_or_default();
                let needed = settings.and_then(|settings| settings.min_requests).unwrap_or_default();
                let has_deadline = !analysis.since.is_none() && rollout.progress_deadline > Nanos::ZERO;
                let deadline = has_deadline.then(|| analysis.since.plus(rollout.progress_deadline.max(interval)));
                let text = format!("{text}, for {interval} and until they have had {needed} requests");
                reasons.add(Weight::Waiting, ReasonCode::Deploying, text, deadline.unwrap_or_default());
            }
            DeploymentStatus::Running if rollout.needs_promotion() && !rollout.auto_promote => {
                reasons.push(Weight::Stuck, promotion_reason(deployment));
            }
            DeploymentStatus::Running | DeploymentStatus::Successful | DeploymentStatus::Cancelled => {}
        }
    }

    /// The versions that new allocations run after a failed deployment.
    pub(super) fn add_serving_version(&self, reasons: &mut Reasons) {
        if self.deployment.is_none_or(|deployment| deployment.status != DeploymentStatus::Failed) {
            return;
        }
        let Some(row) = self.state.job_row(&self.job.key()) else { return };
        let Some(serving) = row.serving.of_group(&self.spec.name) else { return };
        if serving.version == self.job.version {
            return;
        }
        let text = format!("New allocations run version {}, the last that was deployed successfully", serving.version);
        reasons.add(Weight::Normal, ReasonCode::Outdated, text, Timestamp::NONE);
        let mut by_version: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for (instance, version) in serving.instances_ahead() {
            by_version.entry(version).or_default().push(self.name_of(instance));
        }
        for (version, mut names) in by_version {
            if names.len() > MAX_NAMED {
                let more = names.split_off(MAX_NAMED).len();
                names.push(format!("{more} more"));
            }
            let text = format!(
                "Version {version} may have changed the data of these instances, so they keep it until you revert: {}",
                names.join(", ")
            );
            let target = serving.version.to_string();
            let command = command("job revert", &self.job.namespace, &[self.job.id.as_str(), &target]);
            reasons.push(Weight::Stuck, Reason { code: ReasonCode::Outdated, text, command, ..Reason::default() });
        }
    }

    fn name_of(&self, instance: InstanceId) -> String {
        match instance {
            InstanceId::Index(index) => format!("{}[{index}]", self.spec.name),
            InstanceId::Node(id) => {
                let name = self.state.node(&id).map_or_else(|| short_id(&id), |node| node.described.name.clone());
                format!("{} on {name}", self.spec.name)
            }
        }
    }

    /// How the running deployment ends without progress, if an allocation of the group is unhealthy.
    pub(super) fn failing_deployment(&self) -> Option<Reason> {
        let deployment = self.deployment.filter(|deployment| deployment.status == DeploymentStatus::Running)?;
        let rollout = deployment.groups.get(&self.spec.name).filter(|rollout| !rollout.has_enough_healthy())?;
        let is_manual = self.spec.update.as_ref().is_some_and(|update| update.health() == Some(HealthCheck::Manual));
        if is_manual || rollout.progress_deadline <= Nanos::ZERO || self.unhealthy_in_deployment().is_none() {
            return None;
        }
        let then = match self.state.rollback_of(deployment) {
            Rollback::To(version) => format!("version {version} is restored"),
            Rollback::Proven(version) => format!("version {version} stays on the nodes where it works"),
            Rollback::None | Rollback::SameSpec(_) | Rollback::NoStable => "nothing is reverted".to_owned(),
        };
        Some(Reason {
            code: ReasonCode::FailingDeployment,
            text: format!("Without progress, the deployment fails at its deadline, and {then}"),
            until: rollout.require_progress_by.into(),
            command: command("deployment fail", &self.job.namespace, &[&short_id(&deployment.id)]),
            remedy: None,
        })
    }

    /// An allocation that should run, and that the running deployment has found unhealthy.
    pub(super) fn unhealthy_in_deployment(&self) -> Option<&Allocation> {
        let deployment = self.deployment.filter(|deployment| deployment.status == DeploymentStatus::Running)?;
        let mut current = self.allocs.iter().filter(|alloc| self.state.is_latest(alloc) && !alloc.desired.is_stop());
        let is_unhealthy = |alloc: &Allocation| alloc.is_unhealthy() || alloc.client_status == ClientStatus::Failed;
        current.find(|alloc| alloc.deployment_id == Some(deployment.id) && is_unhealthy(alloc)).map(|alloc| &***alloc)
    }
}

pub(super) fn late_reason(alloc: &Allocation) -> Reason {
    let id = short_id(&alloc.id);
    Reason {
        code: ReasonCode::Late,
        text: format!(
            "Allocation {id} was not healthy in time, and its deployment cannot succeed until it is replaced"
        ),
        command: command("alloc stop", &alloc.job.namespace, &[&id]),
        remedy: Some(Remedy::StopAllocation),
        ..Reason::default()
    }
}

fn analysed(rollout: &GroupRollout) -> Option<&AnalysisProgress> {
    rollout.analysis.as_ref().filter(|_| rollout.needs_promotion())
}

/// The reason of a deployment whose canaries wait for a user.
pub(crate) fn promotion_reason(deployment: &Deployment) -> Reason {
    Reason {
        code: ReasonCode::AwaitsPromotion,
        text: format!("The canaries are healthy and wait for the promotion of deployment {}", deployment.id),
        command: command("deployment promote", &deployment.job_key().namespace, &[&short_id(&deployment.id)]),
        remedy: Some(Remedy::PromoteDeployment),
        ..Reason::default()
    }
}

pub(crate) fn pause_reason(deployment: &Deployment) -> Reason {
    Reason {
        code: ReasonCode::PausedDeployment,
        text: format!("Deployment {} is paused until it is resumed", deployment.id),
        command: command("deployment resume", &deployment.job_key().namespace, &[&short_id(&deployment.id)]),
        ..Reason::default()
    }
}

/// How many allocations of a running deployment are healthy.
fn healthy_so_far(rollout: &GroupRollout, version: u64) -> String {
    let (wanted, what) = if rollout.needs_promotion() {
        (rollout.desired_canaries, "canaries")
    } else {
        (rollout.desired_total, "allocations")
    };
    format!("{} of {wanted} {what} of version {version} are healthy", rollout.healthy)
}
