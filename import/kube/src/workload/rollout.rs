//! How many pods an update or a drain may take away.

use orch_model::Nanos;
use orch_model::job::UpdateStrategy;

use super::Workload;
use crate::field::{Amount, Field, Site, seconds};
use crate::object::Kind;

/// That of Kubernetes, and ours.
const PROGRESS_DEADLINE: Nanos = Nanos::from_secs(600);
/// Our `healthy_deadline`, less a minute to pull the image.
const USUAL_START: Nanos = Nanos::from_secs(240);

pub(crate) struct Rollout<'a> {
    site: Site<'a>,
    unavailable: Amount,
    surge: Amount,
    min_ready: Nanos,
    deadline: Option<Nanos>,
}

impl<'a> Rollout<'a> {
    pub(crate) fn one_at_a_time(site: Site<'a>) -> Self {
        Self { site, unavailable: Amount::Count(1), surge: Amount::Count(0), min_ready: Nanos::ZERO, deadline: None }
    }

    pub(crate) fn read(spec: &Field<'a>, kind: Kind) -> Self {
        let mut rollout = Self::one_at_a_time(spec.site());
        rollout.min_ready = spec.get("minReadySeconds").seconds().unwrap_or_default();
        if kind == Kind::Deployment {
            let strategy = spec.get("strategy");
            let rolling = strategy.get("rollingUpdate");
            let [unavailable, surge] =
                ["maxUnavailable", "maxSurge"].map(|name| rolling.get(name).amount().unwrap_or(Amount::Percent(25)));
            let is_recreated = strategy.get("type").choice(&["RollingUpdate", "Recreate"]) == "Recreate";
            rollout.unavailable = if is_recreated { Amount::Percent(100) } else { unavailable };
            rollout.surge = surge;
            rollout.site = strategy.site();
            rollout.deadline = spec.get("progressDeadlineSeconds").seconds();
        } else if [Kind::StatefulSet, Kind::DaemonSet].contains(&kind) {
            let strategy = spec.get("updateStrategy");
            let written = strategy.get("type");
            if written.choice(&["RollingUpdate", "OnDelete"]) == "OnDelete" {
                written.refuse("each change replaces the pods");
            }
            let rolling = strategy.get("rollingUpdate");
            let partition = rolling.get("partition");
            if partition.count().is_some_and(|first| first > 0) {
                partition.refuse("each change replaces all pods");
            }
            let surge = rolling.get("maxSurge");
            if surge.amount().is_some_and(|surge| surge.rounded_up(1) > 0) {
                surge.warn("the old pod of a node stops before the new one starts");
            }
            rollout.unavailable = rolling.get("maxUnavailable").amount().unwrap_or(rollout.unavailable);
        }
        rollout
    }

    pub(super) fn apply(self, workload: &mut Workload<'_>) {
        let replicas = workload.group().count;
        let mut update = UpdateStrategy { min_healthy_time: Some(self.min_ready), ..UpdateStrategy::default() };
        let unavailable = match self.unavailable {
            Amount::Percent(percent) if workload.kind() == Kind::DaemonSet => {
                update.max_parallel_share = format!("{}%", percent.clamp(1, 100));
                1
            }
            Amount::Percent(100) => workload.max_replicas().max(1),
            amount => amount.rounded_down(replicas),
        };
        update.max_parallel = Some(unavailable).filter(|count| *count > 1);
        let surge = self.surge.rounded_up(replicas.max(1)).min(replicas.max(1));
        if unavailable == 0 && surge > 0 {
            let has_fixed_port = !workload.group().networks[0].reserved_ports.is_empty();
            let is_one_a_node = workload.group().constraints.iter().any(|rule| rule.operand.starts_with("distinct_"));
            if has_fixed_port || is_one_a_node || workload.claims.iter().any(|claim| !claim.is_shared) {
                self.site.warn("an old pod stops before its successor starts, to free its claim, port or node");
            } else {
                update.canary = Some(surge);
                update.auto_promote = Some(true);
            }
        }
        // In Kubernetes, a pod that is late still counts. Here it fails the deployment, so it gets all the time there is.
        let start = Nanos(workload.start_time.0.saturating_add(self.min_ready.0));
        // The old pod may need its whole grace period first.
        let grace =
            workload.group().tasks.iter().map(|task| task.kill_timeout).max().filter(|grace| *grace > seconds(60));
        let start = Nanos(start.0.saturating_add(grace.unwrap_or_default().0));
        if start > USUAL_START || self.deadline.is_some_and(|deadline| deadline != PROGRESS_DEADLINE) {
            let deadline = self.deadline.unwrap_or(PROGRESS_DEADLINE).max(Nanos(start.0.saturating_add(seconds(60).0)));
            update.progress_deadline = Some(deadline);
            update.healthy_deadline = Some(Nanos(deadline.0 - seconds(1).0));
        }
        workload.group_mut().update = Some(update);
    }
}

/// A PodDisruptionBudget.
#[derive(Clone)]
pub(super) struct Budget<'a> {
    site: Site<'a>,
    min_available: Option<Amount>,
    max_unavailable: Option<Amount>,
}

impl<'a> Budget<'a> {
    pub(super) fn read(spec: &Field<'a>) -> Self {
        let [min_available, max_unavailable] = ["minAvailable", "maxUnavailable"].map(|name| spec.get(name).amount());
        Self { site: spec.site(), min_available, max_unavailable }
    }

    /// The instances that may move at once.
    pub(super) fn allowed(&self, replicas: i64) -> i64 {
        let spare = || Some(replicas - self.min_available?.rounded_up(replicas));
        let allowed = self.max_unavailable.map(|amount| amount.rounded_up(replicas)).or_else(spare).unwrap_or(replicas);
        if allowed < 1 && replicas > 0 {
            self.site.warn("it allows no disruption, but a drain still moves one instance at a time");
        }
        allowed.max(1)
    }
}
