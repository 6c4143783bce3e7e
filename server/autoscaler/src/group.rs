//! The status of a controller's group, from the replicated state.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::allocation::{ServiceInstance, ServiceStatus};
use orch_model::deployment::DeploymentStatus;
use orch_model::job::TaskGroup;
use orch_model::progress::Gate;
use orch_model::scaling::ScalingEvent;
use orch_model::{Allocation, JobKey, Nanos, Timestamp};
use orch_state::{JobRow, State};

/// The key in the data of scaling events by which autoscalers name their policy.
pub(crate) const POLICY_ID: &str = "nomad_policy_id";
pub(crate) const WAKE: &str = "wake";

/// How long a start may take in a group without a `healthy_deadline`.
const START_TIME: Nanos = Nanos::from_secs(300);

/// A group of a job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupKey {
    pub job: JobKey,
    pub group: String,
}

#[derive(Debug)]
pub(crate) struct GroupStatus<'s> {
    pub(crate) count: u32,
    /// The highest count that the servers' limit on a job leaves.
    pub(crate) limit: u32,
    /// Allocations that run, or whose node is cut off.
    pub(crate) allocs: Vec<&'s Allocation>,
    pub(crate) ready: u32,
    /// Instances of the count that run and have been ready, but whose checks fail now.
    pub(crate) failing: u32,
    /// Instances of the count that have no node. They have no load either.
    pub(crate) unplaced: u32,
    /// The `ready` instances that run beside the count: canaries, and instances that wait for their replacement in a
    /// drain.
    pub(crate) extra: u32,
    /// Set while an instance makes its first attempt to start: how long that may take.
    pub(crate) start_time: Option<Nanos>,
    pub(crate) rollout: Rollout,
    /// Whether its dependencies are met for the current version, and it has not been scaled since the submission.
    pub(crate) has_passed_gate: bool,
    /// The last change that starts a cooldown, and whether it was an increase.
    pub(crate) last_change: Option<(Timestamp, bool)>,
    /// The last event of a separate autoscaler.
    pub(crate) foreign_event: Option<Timestamp>,
}

/// What the deployment of the job's current version allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rollout {
    Settled,
    /// Only increases.
    Running,
    /// Its canaries have failed. New instances copy an old instance, so the last old instance must stay.
    Rejected,
    /// The deployment is paused or has failed, and the scheduler places nothing.
    Halted(DeploymentStatus),
}

pub(crate) fn count_of(group: &TaskGroup) -> u32 {
    u32::try_from(group.count).unwrap_or_default()
}

impl<'s> GroupStatus<'s> {
    /// `job_limit` is the most allocations of a job; 0 for no limit.
    pub(crate) fn of(state: &'s State, row: &JobRow, group: &TaskGroup, job_limit: i64) -> Self {
        let job = &row.job;
        let is_member = |alloc: &&Allocation| {
            let is_live = matches!(alloc.client_status, ClientStatus::Running | ClientStatus::Unknown);
            is_live && !alloc.is_terminal() && alloc.group_name() == group.name
        };
        let allocs: Vec<_> = state.allocs_of_job(&job.key()).map(Arc::as_ref).filter(is_member).collect();
        let events = row.scaling.get(&group.name).map(Vec::as_slice).unwrap_or_default();
        let change = |event: &ScalingEvent| {
            let count = event.count.filter(|count| *count != event.previous_count)?;
            Some(
                (event.meta.get(ScalingEvent::CAUSE).is_none_or(|cause| cause != WAKE))
                    .then_some((event.time, count > event.previous_count)),
            )
        };
        let is_foreign =
            |event: &&ScalingEvent| event.meta.contains_key(POLICY_ID) && !event.meta.contains_key(ScalingEvent::CAUSE);
        let is_extra = |alloc: &Allocation| alloc.canary || alloc.next.is_some() && state.moves_with_overlap(alloc);
        let others: i64 =
            job.task_groups.iter().filter(|other| other.name != group.name).map(|other| other.count).sum();
        let limit = if job_limit > 0 { u32::try_from((job_limit - others).max(0)).ok() } else { None };
        let is_placed =
            |alloc: &&Arc<Allocation>| alloc.group_name() == group.name && !alloc.desired.is_stop() && !is_extra(alloc);
        let placed = u32::try_from(state.allocs_of_job(&job.key()).filter(is_placed).count()).unwrap_or(u32::MAX);
        Self {
            count: count_of(group),
            unplaced: count_of(group).saturating_sub(placed),
            limit: limit.unwrap_or(u32::MAX),
            ready: u32::try_from(allocs.iter().filter(|alloc| alloc.is_ready()).count()).unwrap_or(u32::MAX),
            failing: u32::try_from(allocs.iter().filter(|alloc| !is_extra(alloc) && fails_checks(alloc)).count())
                .unwrap_or(u32::MAX),
            extra: u32::try_from(allocs.iter().filter(|alloc| is_extra(alloc) && alloc.is_ready()).count())
                .unwrap_or(u32::MAX),
            allocs,
            start_time: start_time(state, row, group),
            rollout: Rollout::of(state, row, group),
            has_passed_gate: row.progress.gates.get(&group.name).is_some_and(Gate::is_open)
                && events.first().is_none_or(|event| event.create_index < job.job_modify_index),
            last_change: events.iter().find_map(change).flatten(),
            foreign_event: events.iter().find(is_foreign).map(|event| event.time),
        }
    }
}

fn fails_checks(alloc: &Allocation) -> bool {
    let is_critical =
        |instance: ServiceInstance<'_>| instance.status() == ServiceStatus::Critical && instance.is_proven();
    alloc.is_up() && !alloc.is_ready() && alloc.service_instances().any(is_critical)
}

fn start_time(state: &State, row: &JobRow, group: &TaskGroup) -> Option<Nanos> {
    let is_starting = |alloc: &Arc<Allocation>| {
        let is_member = !alloc.is_terminal() && alloc.group_name() == group.name;
        is_member && !alloc.is_ready() && alloc.tasks.iter().all(|task| task.restarts == 0)
    };
    let deadline = group.update.as_ref().and_then(|update| update.healthy_deadline).filter(|time| *time > Nanos::ZERO);
    state.allocs_of_job(&row.job.key()).any(is_starting).then(|| deadline.unwrap_or(START_TIME))
}

impl Rollout {
    fn of(state: &State, row: &JobRow, group: &TaskGroup) -> Self {
        let job = &row.job;
        let gate = row.progress.gate(&group.name);
        let Some(deployment) =
            state.latest_deployment(&job.key()).filter(|deployment| deployment.job == job.version_key())
        else {
            return Self::Settled;
        };
        let has_canaries = deployment.groups.get(&group.name).is_some_and(|rollout| rollout.needs_promotion());
        let can_return = row.serving.of_group(&group.name).is_some();
        match deployment.status {
            status if row.is_halted_by(deployment, group) => Self::Halted(status),
            DeploymentStatus::Running | DeploymentStatus::Paused => Self::Running,
            DeploymentStatus::Failed if has_canaries && gate.is_open() && !can_return => Self::Rejected,
            DeploymentStatus::Failed | DeploymentStatus::Successful | DeploymentStatus::Cancelled => Self::Settled,
        }
    }
}
