//! Allocations: instances of task groups on nodes.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ids::{AllocId, DeploymentId, EvalId, JobKey, JobVersionKey, NodeId, StateIndex};
use crate::job::{Job, TaskGroup, UpdateStrategy};
use crate::node::DeviceModel;
use crate::time::{Nanos, Timestamp};
use crate::units::Usage;
use crate::volume::VolumeAsk;

mod diagnosis;
mod event;
mod expectations;
mod explain;
mod inheritance;
mod reschedule;
mod service;
mod status;
mod succession;
mod task_state;

pub use diagnosis::{Diagnosis, EventCode};
pub use event::{EventKind, TaskEvent, Termination};
pub use expectations::UNCHECKED_WATCH;
pub use explain::{Score, ScoreEntry, Scorer};
pub use inheritance::{DataLocation, Inheritance, InstanceData};
pub use service::{AllocServices, MeshAddress, Readiness, ServiceInstance, ServiceKey, ServiceReport, ServiceStatus};
pub use status::{ClientStatus, DesiredStatus, StopReason};
pub use task_state::{ScheduleOverride, SchedulePause, TaskHold, TaskRunState, TaskState};

/// An instance of a task group that is placed on a node, with its status.
///
/// A cluster has many of them, so an allocation owns no strings or maps: it shares the job version, refers to the group
/// by index, and derives its name from both. `J` is the shared job in memory, and the key of the job version where
/// allocations are encoded (log, snapshots, wire).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Allocation<J = Arc<Job>> {
    pub id: AllocId,
    /// The version of the job that it runs.
    pub job: J,
    /// Index of the group in the job.
    pub group: u16,
    /// Index of the instance: the number in brackets in its name.
    pub index: u32,
    pub node_id: NodeId,
    /// The evaluation that placed it, or last updated it in place.
    pub eval_id: EvalId,
    /// The evaluation that placed it, if another has updated it in place since.
    #[serde(default)]
    pub placed_by: Option<EvalId>,
    /// Resources that it holds on the node.
    pub usage: Usage,
    /// Ports that it holds on the node.
    #[serde(default)]
    pub ports: SmallVec<[AllocPort; 1]>,
    /// Its address in the mesh, with the length of the range's prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh_ip: Option<ipnet::Ipv4Net>,
    /// CPU cores that are reserved for it.
    #[serde(default)]
    pub cores: SmallVec<[u16; 4]>,
    /// Devices that it holds on the node.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub devices: Arc<[AllocDevice]>,
    /// Whether its tasks may use memory up to their `memory_max`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub oversubscribed: bool,
    pub desired: DesiredStatus,
    /// The reason, if `desired` is not `Run`.
    #[serde(default)]
    pub stop_reason: Option<StopReason>,
    /// Whether its replacement on the same node has taken over its resources. The replacement starts when it has ended.
    #[serde(default)]
    pub handed_over: bool,
    /// Requests for the next evaluation.
    #[serde(default)]
    pub transition: Transition,
    /// Status as last reported by the client, or assumed by the servers while the node is away.
    pub client_status: ClientStatus,
    /// State of each task, in the order of the group; empty before the first report of the client.
    #[serde(default)]
    pub tasks: Arc<[TaskState]>,
    /// Status and addresses of its services; `None` before the first report of the client, and once it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Arc<AllocServices>>,
    /// Index of the last change that others can see of its services.
    #[serde(default, skip_serializing_if = "StateIndex::is_zero")]
    pub services_index: StateIndex,
    /// The allocation that it replaces.
    #[serde(default)]
    pub previous: Option<AllocId>,
    /// The allocation that replaced it.
    #[serde(default)]
    pub next: Option<AllocId>,
    /// Where its data was when it was placed. `None` if it [leaves none](Self::leaves_data), and under rules 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherits: Option<Arc<Inheritance>>,
    /// The allocations that it preempted, and the one that preempted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preemption: Option<Box<PreemptionLinks>>,
    /// The deployment that it is part of.
    #[serde(default)]
    pub deployment_id: Option<DeploymentId>,
    /// Whether it is a canary whose deployment was not promoted yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub canary: bool,
    /// Health within its deployment; `None` while unknown.
    #[serde(default)]
    pub health: Option<AllocHealth>,
    /// Earlier failures that led to this replacement, oldest first.
    #[serde(default)]
    pub reschedules: Arc<[RescheduleEvent]>,
    /// The delayed evaluation that will replace it, if it failed.
    #[serde(default)]
    pub followup_eval: Option<EvalId>,
    /// Scores of its node at the time of placement.
    #[serde(default)]
    pub scores: Arc<[ScoreEntry]>,
    #[serde(default)]
    pub create_index: StateIndex,
    #[serde(default)]
    pub modify_index: StateIndex,
    /// Index of the last change by the servers. Clients ignore changes with an older index.
    #[serde(default)]
    pub alloc_modify_index: StateIndex,
    #[serde(default)]
    pub create_time: Timestamp,
    #[serde(default)]
    pub modify_time: Timestamp,
}

impl<J> Allocation<J> {
    /// Replaces the job, to convert between the forms in memory and on the wire.
    pub fn with_job<K>(self, job: K) -> Allocation<K> {
        let Self {
            id,
            job: _,
            group,
            index,
            node_id,
            eval_id,
            placed_by,
            usage,
            ports,
            mesh_ip,
            cores,
            devices,
            oversubscribed,
            desired,
            stop_reason,
            handed_over,
            transition,
            client_status,
            tasks,
            services,
            services_index,
            previous,
            next,
            inherits,
            preemption,
            deployment_id,
            canary,
            health,
            reschedules,
            followup_eval,
            scores,
            create_index,
            modify_index,
            alloc_modify_index,
            create_time,
            modify_time,
        } = self;
        Allocation {
            id,
            job,
            group,
            index,
            node_id,
            eval_id,
            placed_by,
            usage,
            ports,
            mesh_ip,
            cores,
            devices,
            oversubscribed,
            desired,
            stop_reason,
            handed_over,
            transition,
            client_status,
            tasks,
            services,
            services_index,
            previous,
            next,
            inherits,
            preemption,
            deployment_id,
            canary,
            health,
            reschedules,
            followup_eval,
            scores,
            create_index,
            modify_index,
            alloc_modify_index,
            create_time,
            modify_time,
        }
    }

    /// The evaluation that placed it, whose outcome explains the choice of the node.
    pub fn placing_eval(&self) -> EvalId {
        self.placed_by.unwrap_or(self.eval_id)
    }

    /// Whether it is known to be healthy.
    pub fn is_healthy(&self) -> bool {
        self.health.is_some_and(|health| health.healthy)
    }

    /// Whether it is known to be unhealthy.
    pub fn is_unhealthy(&self) -> bool {
        self.health.is_some_and(|health| !health.healthy)
    }

    /// Whether it has ended or should stop.
    pub fn is_terminal(&self) -> bool {
        self.desired.is_stop() || self.client_status.is_terminal()
    }

    /// Whether it has ended on its node.
    pub fn is_client_terminal(&self) -> bool {
        self.client_status.is_terminal()
    }

    /// Whether it does not run because the schedule of a task, or a user, pauses it.
    pub fn is_paused(&self) -> bool {
        self.client_status == ClientStatus::Pending && self.tasks.iter().any(|task| task.paused.is_paused())
    }

    /// Whether the allocation has not begun, because its node downloads what it needs or its predecessor holds off the
    /// update.
    pub fn is_staging(&self) -> bool {
        !self.is_terminal() && self.tasks.iter().any(|task| task.staging)
    }

    /// Whether an update has stopped it, and it still runs. Its node may keep it in place of its successor.
    pub fn may_stand_in(&self) -> bool {
        self.stop_reason == Some(StopReason::Updated) && !self.is_client_terminal()
    }

    /// Whether one of its tasks holds off restarts and updates.
    pub fn is_held(&self) -> bool {
        !self.is_client_terminal() && self.tasks.iter().any(|task| task.hold.is_some())
    }

    /// Whether its resources count as used on its node.
    ///
    /// True until the client reports that it has ended, even if it should stop, unless a replacement on the same node
    /// has taken them over. So nodes are never overcommitted during a shutdown.
    pub fn holds_resources(&self) -> bool {
        !self.client_status.is_terminal() && !self.handed_over
    }
}

impl<J> Allocation<J> {
    /// The allocations that it preempted.
    pub fn victims(&self) -> &[AllocId] {
        self.preemption.as_ref().map_or(&[], |links| &links.victims)
    }

    /// The allocation that preempted it.
    pub fn preempted_by(&self) -> Option<AllocId> {
        self.preemption.as_ref()?.by
    }

    /// The allocation that it replaces, and the allocations that it preempted. It may have taken over their resources.
    pub fn predecessors(&self) -> impl Iterator<Item = AllocId> + '_ {
        self.previous.into_iter().chain(self.victims().iter().copied())
    }
}

impl Allocation {
    /// Whether it stays `unknown` instead of `lost` when its node has been disconnected for `away`.
    ///
    /// The group's `disconnect` block decides. The caller checks that the allocation [has run](Self::has_run).
    pub fn is_awaited_for(&self, away: Nanos) -> bool {
        !self.desired.is_stop() && away < self.lost_after()
    }

    /// Whether its client may still run it although its node has been lost for `away`, as long as the group's
    /// `stop_on_client_after` allows.
    pub fn may_run_offline(&self, away: Nanos) -> bool {
        let limit = self.task_group().and_then(TaskGroup::stopped_after_loss);
        !self.is_terminal() && limit.is_some_and(|limit| away < limit)
    }

    /// Whether it has begun and not ended: it runs, waits for downloads or a restart, or ran when its node disconnected.
    pub fn has_run(&self) -> bool {
        match self.client_status {
            ClientStatus::Running | ClientStatus::Unknown => true,
            ClientStatus::Pending => self.tasks.iter().any(|task| task.staging || !task.started_at.is_none()),
            ClientStatus::Complete | ClientStatus::Failed | ClientStatus::Lost => false,
        }
    }

    /// How long it stays `unknown` while its node is disconnected; zero if it is lost at once.
    fn lost_after(&self) -> Nanos {
        let disconnect = self.task_group().and_then(|group| group.disconnect.as_ref());
        disconnect.map(|disconnect| disconnect.lost_after).unwrap_or_default()
    }

    /// When its client ends it, because it has run for the `max_run_duration` of its group; `None` if it has no limit or
    /// has not started.
    pub fn run_deadline(&self) -> Option<Timestamp> {
        let max_run = self.task_group()?.max_run_duration?;
        Some(TaskState::first_start(&*self.tasks)?.plus(max_run))
    }

    /// Whether its client ended it at that time.
    pub fn exceeded_max_run(&self) -> bool {
        let ended_at = self.tasks.iter().map(|task| task.finished_at).max().unwrap_or_default();
        let is_overdue = self.run_deadline().is_some_and(|deadline| deadline <= ended_at);
        is_overdue && self.client_status == ClientStatus::Complete && !self.desired.is_stop()
    }

    /// Whether it has completed by itself: neither the servers, nor a time limit, nor its agent's shutdown ended it.
    pub fn has_succeeded(&self) -> bool {
        let was_killed =
            |state: &TaskState| state.events.iter().any(|event| matches!(event.kind, EventKind::Killed(_)));
        let tasks = self.task_group().into_iter().flat_map(|group| &group.tasks).zip(&*self.tasks);
        let mut deciding = tasks.filter(|(task, _)| task.is_main() || task.leader);
        let has_leader = deciding.clone().any(|(task, _)| task.leader);
        self.client_status == ClientStatus::Complete
            && !self.desired.is_stop()
            && !deciding.any(|(task, state)| (task.leader || !has_leader) && was_killed(state))
    }

    /// Whether it has succeeded in a service or system job, whose `restart.on` allows that.
    pub fn has_finished(&self) -> bool {
        self.client_status == ClientStatus::Complete
            && self.task_group().is_some_and(TaskGroup::ends_on_success)
            && self.has_succeeded()
    }

    /// Whether the servers have stopped it in good health, so that a group without instances can return to its version.
    pub fn has_served(&self) -> bool {
        let is_proven = !self.canary && (self.deployment_id.is_none() || self.is_healthy());
        is_proven && self.desired.is_stop() && self.client_status != ClientStatus::Failed
    }

    /// The text of `ClientDescription` in the API.
    pub fn client_description(&self) -> &'static str {
        if self.exceeded_max_run() {
            "allocation exceeded max_run_duration"
        } else if self.is_paused() {
            "Tasks are paused"
        } else {
            self.client_status.description()
        }
    }

    pub fn job_key(&self) -> JobKey {
        self.job.key()
    }

    /// The group that it runs; `None` only if `group` is not an index of its job.
    pub fn task_group(&self) -> Option<&TaskGroup> {
        self.job.task_groups.get(usize::from(self.group))
    }

    /// See [`Job::keeps_nodes`].
    pub fn keeps_node(&self) -> bool {
        self.task_group().is_some_and(|group| self.job.keeps_nodes(group))
    }

    /// Whether it has failed before it was ever healthy, in a group with `max_failures`. Its version is not tried again
    /// on its node.
    pub fn is_tolerated_failure(&self) -> bool {
        let has_failed = self.is_unhealthy() || self.client_status == ClientStatus::Failed && !self.is_healthy();
        has_failed
            && self.deployment_id.is_some()
            && self.update_strategy().is_some_and(UpdateStrategy::tolerates_failures)
    }

    /// The `update` block of its group.
    pub fn update_strategy(&self) -> Option<&UpdateStrategy> {
        self.task_group()?.update.as_ref()
    }

    pub fn group_name(&self) -> &str {
        self.task_group().map_or("", |group| group.name.as_str())
    }

    /// The host volumes that it requests. `claimed` is never set, because claims are in the state.
    pub fn host_volumes(&self) -> impl Iterator<Item = VolumeAsk> + '_ {
        let group = self.task_group().into_iter();
        group.flat_map(|group| group.host_volumes(&self.job.namespace, self.index))
    }

    /// Whether it writes to the host volume `source` without an `access_mode`.
    pub fn omits_access_mode(&self, source: &str) -> bool {
        let Some(group) = self.task_group() else { return false };
        group.volumes.iter().any(|(label, request)| {
            request.access_mode.is_empty()
                && request.source_for(self.index) == source
                && group.writes_to_host_volume(label)
        })
    }

    /// The CSI volumes that it asks for.
    pub fn csi_volumes(&self) -> impl Iterator<Item = crate::csi::CsiAsk> + '_ {
        self.task_group().into_iter().flat_map(|group| group.csi_volumes(&self.job.namespace, self.index))
    }

    /// `<job>.<group>[<index>]`.
    pub fn name(&self) -> String {
        format!("{}.{}[{}]", self.job.id, self.group_name(), self.index)
    }

    /// The form for encoding, which has the key of the job version instead of the job.
    pub fn to_record(&self) -> Allocation<JobVersionKey> {
        self.clone().with_job(self.job.version_key())
    }
}

/// How an allocation took part in preemptions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PreemptionLinks {
    /// Allocations on its node that were evicted for it. It starts when they have ended.
    pub victims: Vec<AllocId>,
    /// The allocation that it was evicted for.
    pub by: Option<AllocId>,
}

/// A port that an allocation holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocPort {
    /// Index of the port in the group's `ask().ports`.
    pub ask: u16,
    /// Port on the host.
    pub value: u16,
    /// Address of the host that the port is bound to.
    pub address: IpAddr,
    /// Whether other allocations may use the same port.
    #[serde(default)]
    pub ignore_collision: bool,
}

/// A device that an allocation holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocDevice {
    /// Name of the task that gets it.
    pub task: String,
    pub model: DeviceModel,
    /// Id of the device among the devices of its model on the node.
    pub id: String,
}

impl AllocDevice {
    /// Whether both are the same device of a node.
    pub fn is_same_device(&self, other: &Self) -> bool {
        self.id == other.id && self.model == other.model
    }
}

/// Health of an allocation within its deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocHealth {
    pub healthy: bool,
    /// Time of the log entry that set it.
    pub at: Timestamp,
    /// Index of the log entry that set it.
    pub index: StateIndex,
}

/// The replacement of a failed allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescheduleEvent {
    /// Time of the replacement.
    pub at: Timestamp,
    /// The failed allocation.
    pub alloc: AllocId,
    /// Its node.
    pub node: NodeId,
    /// Delay before the replacement.
    pub delay: Nanos,
}

/// Requests for the next evaluation of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Transition {
    /// Stop it and run a replacement elsewhere.
    pub migrate: bool,
    /// Replace it if it failed. With a user's stop: replace it only as its `reschedule` block allows.
    pub reschedule: bool,
    /// Skip its shutdown delay when it stops.
    pub no_shutdown_delay: bool,
    /// The autoscaler has stopped it, and its tasks keep running until their open requests have ended. Since rules 10.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub finishes_requests: bool,
}

/// A client's report about one of its allocations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AllocUpdate {
    /// The allocation.
    pub id: AllocId,
    pub client_status: ClientStatus,
    /// State of each task, in the order of the group.
    pub tasks: Arc<[TaskState]>,
    /// Health within its deployment; `None` while unknown.
    #[serde(default)]
    pub health: Option<bool>,
    /// Its services; `None` if it has none, and from clients that predate the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Arc<AllocServices>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn an_allocation_that_was_ended_at_its_max_run_duration_says_so() {
        let mut job = testing::job("web", 1);
        job.task_groups[0].max_run_duration = Some(Nanos(100));
        let task = |first, last, finished| TaskState {
            first_started_at: Timestamp(first),
            started_at: Timestamp(last),
            finished_at: Timestamp(finished),
            ..TaskState::default()
        };
        let mut alloc = testing::alloc(1, &Arc::new(job));
        assert_eq!(alloc.run_deadline(), None, "it has not started");
        alloc.client_status = ClientStatus::Complete;
        for (finished, description) in
            [(109, "All tasks have completed"), (110, "allocation exceeded max_run_duration")]
        {
            alloc.tasks = Arc::from([task(0, 50, 60), task(10, 50, finished)]);
            assert_eq!(alloc.run_deadline(), Some(Timestamp(110)));
            assert_eq!(alloc.client_description(), description);
        }
        alloc.desired = DesiredStatus::Stop;
        assert_eq!(alloc.client_description(), "All tasks have completed", "the servers stopped it");
    }
}
