//! Compares the desired with the actual allocations of a job: a pure function from the job, its allocations, its
//! deployment and the status of their nodes to what should be placed, stopped and updated.
//!
//! Each instance of a group (`web[3]`) is a slot, held by one allocation or vacant. `slots` finds the holders, `group`
//! decides about each of them, `rollout` sets the pace of a new version, `serving` the version of a new allocation, and
//! `reschedule` the delay after a failure.
//! Whether a placement finds room is decided later, in `place`.
//!
//! Job types differ only in their `Strategy`, which says what instances should exist.
//!
//! A new version takes down at most `max_parallel` instances, less those that are down already. A failed allocation of
//! a deployment is replaced after the delay of its policy, so that a crashing version does not restart in a tight loop.
//!
//! An instance of a system job, or of a group with `replace = false`, keeps its node. For such groups, the reconciler
//! and the deployment watcher count only the nodes that they reach.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, RescheduleEvent, StopReason};
use orch_model::deployment::{Deployment, DeploymentStatus, GroupRollout};
use orch_model::evaluation::{DesiredUpdates, Trigger};
use orch_model::node::NodeStatus;
use orch_model::plan::{DeploymentUpdate, Stop};
use orch_model::progress::JobProgress;
use orch_model::serving::ServingVersions;
use orch_model::{AllocId, Allocation, EvalId, Job, NodeId, Timestamp};

mod canaries;
mod group;
mod per_node;
mod replicated;
mod reschedule;
mod rollout;
mod serving;
mod slots;
mod stages;
mod stop_order;
mod strategy;
mod survivor;
mod versions;

#[cfg(test)]
mod tests;

pub use per_node::{Fitness, GroupNodes, NodeTurn};
pub use reschedule::{RESCHEDULE_WINDOW, due as reschedule_due};
pub use serving::{OlderVersion, PlacedVersion};

use group::GroupReconciler;
use rollout::Rollout;
use versions::{GroupAlloc, RequiredUpdate, VersionMap};

/// Input of the reconciler.
pub struct ReconcileInput<'s, 'a> {
    /// The current version of the job; `None` if there is none.
    pub job: Option<&'a Job>,
    /// Which groups wait for their dependencies, and which have completed.
    pub progress: &'s JobProgress,
    pub serving: &'s ServingVersions,
    /// Whether a restore has written the current version, which then needs no canaries.
    pub is_restored: bool,
    /// The groups in which the current version has found no room, so that old instances return in their serving version.
    pub without_room: &'s BTreeSet<String>,
    /// A version in the history of the job, by its number.
    pub earlier_version: &'s dyn Fn(u64) -> Option<&'a Job>,
    /// All allocations of the job's key, those of earlier incarnations included, sorted by id.
    pub allocs: &'a [&'a Arc<Allocation>],
    /// The job's active deployment, else its latest.
    pub deployment: Option<&'a Deployment>,
    /// Fitness of the nodes for each group, for jobs that run on every node; empty for all others.
    pub nodes: &'s [GroupNodes<'s>],
    /// The status of a node; `None` if it does not exist.
    pub node_status: &'s dyn Fn(&NodeId) -> Option<NodeStatus>,
    /// Since when a node is disconnected, and whether it has been given up; `None` if it is connected.
    pub disconnected: &'s dyn Fn(&NodeId) -> Option<(Timestamp, bool)>,
    /// Whether a migrating allocation runs on beside its replacement, until its drain stops it.
    pub moves_with_overlap: &'s dyn Fn(&Allocation) -> bool,
    /// Whether the node of an ended allocation runs an older one in its place.
    pub has_stand_in: &'s dyn Fn(&Allocation) -> bool,
    /// Whether such an older one was drained or stopped, or has lost its node.
    pub has_lost_stand_in: &'s dyn Fn(&Allocation) -> bool,
    /// Whether no other allocation has taken over the instance of this one.
    pub is_latest: &'s dyn Fn(&Allocation) -> bool,
    /// Whether an allocation has done the work of its instance.
    pub has_done_work: &'s dyn Fn(&Allocation) -> bool,
    /// When another pending evaluation with this trigger will run; `None` if it does not wait.
    pub waits_until: &'s dyn Fn(&EvalId, Trigger) -> Option<Timestamp>,
    /// The current evaluation, if failed allocations have waited for it.
    pub reschedule_eval: Option<EvalId>,
    pub now: Timestamp,
}

impl std::fmt::Debug for ReconcileInput<'_, '_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut f = f.debug_struct("ReconcileInput");
        f.field("job", &self.job).field("allocs", &self.allocs).field("deployment", &self.deployment);
        f.field("reschedule_eval", &self.reschedule_eval).finish_non_exhaustive()
    }
}

impl ReconcileInput<'_, '_> {
    /// Whether an allocation serves on a ready node, is to stay there, and has no part in an unfinished rollout.
    fn is_undisturbed(&self, alloc: &Allocation) -> bool {
        let unfinished = self.deployment.filter(|deployment| deployment.status != DeploymentStatus::Successful);
        alloc.client_status == ClientStatus::Running
            && !alloc.desired.is_stop()
            && !alloc.transition.migrate
            && alloc.is_serving()
            && unfinished.is_none_or(|deployment| alloc.deployment_id != Some(deployment.id))
            && (self.node_status)(&alloc.node_id) == Some(NodeStatus::Ready)
    }

    /// Whether the allocations of a node are lost, because it is down, deleted or given up.
    pub(crate) fn is_node_lost(&self, node: &NodeId) -> bool {
        match (self.node_status)(node) {
            None | Some(NodeStatus::Down) => true,
            Some(NodeStatus::Disconnected) => (self.disconnected)(node).is_some_and(|(_, given_up)| given_up),
            Some(NodeStatus::Initializing | NodeStatus::Ready) => false,
        }
    }
}

/// The decisions about a job.
#[derive(Debug, Default)]
pub struct Reconciled<'a> {
    /// One for each group of the job, in its order; empty if the job is gone or stopped.
    pub groups: Vec<GroupDecisions<'a>>,
    /// Allocations to stop, whether or not placements succeed.
    pub stops: Vec<Stop>,
    /// Groups of the deployment that starts with the first placement or in-place update; empty if none is due. Counts
    /// and times are unset.
    pub rollouts: BTreeMap<String, GroupRollout>,
    /// Status changes of existing deployments.
    pub deployment_updates: Vec<DeploymentUpdate>,
    /// Counts of updates for groups that are not, or no longer, part of the job.
    pub removed: BTreeMap<String, DesiredUpdates>,
}

/// The decisions about one group.
#[derive(Debug, Default)]
pub struct GroupDecisions<'a> {
    /// New allocations: first successors of allocations that were lost, then new instances by number, then replacements
    /// for which the predecessor stops.
    pub placements: Vec<PlacementRequest<'a>>,
    /// Allocations to update in place if their node is still feasible. Those that are not serving come first.
    pub in_place: Vec<&'a Arc<Allocation>>,
    /// How many allocations in `in_place` may be down: those that are not serving, and those replaced because their
    /// node is no longer feasible.
    pub budget: usize,
    /// Allocations that occupy their node until a successful placement stops them, those that stay included.
    pub occupants: Vec<&'a Arc<Allocation>>,
    /// When failed allocations are rescheduled, except those that already have an evaluation for it.
    pub delayed_reschedules: Vec<(Timestamp, AllocId)>,
    /// When disconnected allocations are lost, except those that already have an evaluation for it.
    pub disconnect_timeouts: Vec<(Timestamp, AllocId)>,
    /// Number of allocations per kind of update.
    pub updates: DesiredUpdates,
    /// Number of instances in the rollout if all placements find room. Only for jobs that run on every node, and for
    /// rollouts that end without the instances that are away.
    pub rollout_total: Option<usize>,
    /// Whether the group has no instance because no node is eligible. Only for jobs that run on every node.
    pub has_no_node: bool,
}

/// An allocation to place.
#[derive(Debug, Clone)]
pub struct PlacementRequest<'a> {
    pub index: u32,
    /// The version of the job that it runs.
    pub version: PlacedVersion<'a>,
    /// The required node; `None` leaves the choice to the ranking.
    pub node: Option<NodeId>,
    /// The allocation that it replaces.
    pub previous: Option<&'a Arc<Allocation>>,
    /// Why `previous` stops once the new allocation has a node; `None` leaves it as it is.
    pub stop_previous: Option<StopReason>,
    /// Nodes on which it failed before; they get a lower score.
    pub penalised: Vec<NodeId>,
    /// Reschedule history that the new allocation inherits.
    pub reschedules: Arc<[RescheduleEvent]>,
}

impl<'a> PlacementRequest<'a> {
    pub(crate) fn new(index: u32) -> Self {
        Self {
            index,
            version: PlacedVersion::Current,
            node: None,
            previous: None,
            stop_previous: None,
            penalised: Vec::new(),
            reschedules: Arc::default(),
        }
    }

    /// Whether the placement adds an instance of the current version.
    pub(crate) fn joins_rollout(&self) -> bool {
        self.stop_previous.is_none() && self.version.older().is_none()
    }

    /// The predecessor, if it hands its resources over to a placement on `node`.
    pub(crate) fn predecessor_on(&self, node: NodeId) -> Option<&'a Arc<Allocation>> {
        let old = self.previous.filter(|old| old.node_id == node && old.holds_resources())?;
        (self.stop_previous.is_some() || old.desired.is_stop()).then_some(old)
    }

    /// Replaces `previous`, which stops for it. If that failed, its nodes get a lower score.
    pub(crate) fn replacing(previous: &'a Arc<Allocation>, reason: StopReason) -> Self {
        let penalised = reschedule::failed_on(previous);
        Self { previous: Some(previous), stop_previous: Some(reason), penalised, ..Self::new(previous.index) }
    }
}

/// Compares the desired with the actual allocations of a job.
pub fn reconcile<'a>(input: &ReconcileInput<'_, 'a>) -> Reconciled<'a> {
    let mut found = Reconciled::default();
    let job = input.job.filter(|job| !job.is_stopped());
    found.deployment_updates.extend(rollout::superseded(job, input.deployment));
    let groups = job.map_or(0, |job| job.task_groups.len());
    let specs = job.into_iter().flat_map(|job| &job.task_groups).enumerate();
    let strategies: Vec<_> =
        specs.map(|(at, group)| strategy::for_group(group, input.nodes.get(at).copied())).collect();
    let mut members: Vec<Vec<GroupAlloc<'a>>> = Vec::new();
    members.resize_with(groups, Vec::new);
    let mut versions = VersionMap::default();
    let stopping_later = if job.is_none() { stop_order::needed_groups(input) } else { BTreeSet::new() };
    for alloc in input.allocs.iter().copied() {
        found.mark_lost(input, alloc);
        let mapping = job.and_then(|job| versions.group_of(job, alloc));
        let group = mapping.and_then(|(group, update)| {
            let group = usize::from(group);
            Some((members.get_mut(group)?, strategies.get(group)?, update))
        });
        match group {
            Some((members, strategy, update)) => {
                let is_steady = update == RequiredUpdate::Current && input.is_undisturbed(alloc);
                let instance = strategy.instance_of(alloc);
                members.push(GroupAlloc { alloc, instance, update, canary: alloc.canary, is_steady });
            }
            None if stopping_later.contains(alloc.group_name()) && stop_order::is_alive(input, alloc) => {}
            None => found.stop_unneeded(input, alloc),
        }
    }
    let Some(job) = job else { return found };
    let rollout = Rollout::of(job, input.deployment);
    let mut is_settled = true;
    for ((spec, members), strategy) in job.task_groups.iter().zip(members).zip(&strategies) {
        let decided = GroupReconciler::new(input, job, spec, &**strategy, rollout).decide(members, &mut found.stops);
        is_settled &= decided.is_settled;
        found.rollouts.extend(decided.starts.map(|starts| (spec.name.clone(), starts)));
        found.groups.push(decided.decisions);
    }
    if is_settled {
        found.deployment_updates.extend(rollout.success());
    }
    found
}

impl<'a> Reconciled<'a> {
    /// Marks a stopping allocation as lost if its node is gone, because no client will report its end.
    fn mark_lost(&mut self, input: &ReconcileInput<'_, 'a>, alloc: &Allocation) {
        if alloc.desired.is_stop() && !alloc.is_client_terminal() && input.is_node_lost(&alloc.node_id) {
            let reason = alloc.stop_reason.unwrap_or(StopReason::Lost);
            self.stops.push(Stop { alloc_id: alloc.id, reason, client_status: Some(ClientStatus::Lost) });
        }
    }

    /// Stops an allocation that belongs to no group of the job.
    fn stop_unneeded(&mut self, input: &ReconcileInput<'_, 'a>, alloc: &Allocation) {
        let ended = match alloc.client_status {
            ClientStatus::Complete | ClientStatus::Lost => true,
            // The allocation would be replaced if the job were started again. Without a link, its node runs a service
            // again until it is stopped.
            ClientStatus::Failed => input.job.is_none() && alloc.previous.is_none() && alloc.job.is_batch(),
            ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown => false,
        };
        if alloc.desired.is_stop() || ended {
            return;
        }
        self.stops.push(stop(input, alloc, StopReason::NotNeeded));
        self.removed.entry(alloc.group_name().to_owned()).or_default().stop += 1;
    }
}

/// The stop of an allocation; it is lost if its node is gone.
fn stop(input: &ReconcileInput<'_, '_>, alloc: &Allocation, reason: StopReason) -> Stop {
    if !alloc.is_client_terminal() && input.is_node_lost(&alloc.node_id) {
        Stop { alloc_id: alloc.id, reason: StopReason::Lost, client_status: Some(ClientStatus::Lost) }
    } else {
        Stop { alloc_id: alloc.id, reason, client_status: None }
    }
}
