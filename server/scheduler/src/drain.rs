//! Draining nodes: which allocations move next, so that each group keeps as many instances as its `migrate` block promises.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::job::{JobType, MigrateStrategy, TaskGroup};
use orch_model::node::NodeStatus;
use orch_model::volume::VolumeState;
use orch_model::{AllocId, Allocation, HostVolume, JobKey, Nanos, Node, NodeId, Timestamp};
use orch_state::State;

use crate::renaming::group_after;

/// For groups without `migrate.healthy_deadline`.
const HEALTHY_DEADLINE: Nanos = Nanos::from_secs(300);

/// Time after a drain's deadline for which a CSI plugin runs on, so that it can unmount the volumes of stopped tasks.
const PLUGIN_GRACE: Nanos = Nanos::from_secs(60);

/// The next step for all nodes that are being drained.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DrainStep {
    /// Allocations that may stop once their replacement has been placed.
    pub migrate: Vec<AllocId>,
    /// Allocations that must stop now, because a deadline has passed or their replacement has taken over.
    pub stop: Vec<AllocId>,
    /// Nodes that are empty, with the start time of their drain.
    pub complete: Vec<(NodeId, Timestamp)>,
}

impl DrainStep {
    /// The next step for all draining nodes. It is repeated until they are empty.
    ///
    /// Service allocations move first, as many at a time as their group allows. Batch and sysbatch allocations may finish
    /// until the deadline. System allocations stop last, because others may depend on them.
    pub fn next(state: &State, now: Timestamp) -> Self {
        let mut step = Self::with_followers(state, now);
        // The move of its volume stops it.
        step.migrate.retain(|id| state.alloc(id).is_none_or(|alloc| !follows_volume(state, alloc)));
        step
    }

    /// Whether the drain of their node lets the users of moving volumes stop now: batch work has ended, and it is the turn of
    /// one of the services. Waiting for all could take for ever, because a group lets only some leave at a time.
    pub fn releases(state: &State, users: &[Arc<Allocation>], now: Timestamp) -> bool {
        let is_drained = |user: &&Arc<Allocation>| state.node(&user.node_id).is_some_and(|node| node.drain.is_some());
        let running = || users.iter().filter(is_drained).filter(|user| !user.is_terminal());
        let mut services =
            running().filter(|user| !user.job.runs_on_every_node() && !user.transition.migrate).peekable();
        let due = Self::with_followers(state, now).migrate;
        running().all(|user| !user.job.is_batch())
            && (services.peek().is_none() || services.any(|user| due.contains(&user.id)))
    }

    fn with_followers(state: &State, now: Timestamp) -> Self {
        let mut step = Self::default();
        let mut groups: BTreeMap<(JobKey, String), Vec<Arc<Allocation>>> = BTreeMap::new();
        for node in state.nodes().filter(|node| node.drain.is_some()) {
            step.drain(state, node, now, &mut groups);
        }
        for ((key, group), candidates) in groups {
            step.migrate.extend(may_migrate(state, &key, &group, &candidates, now));
        }
        step
    }

    fn drain(
        &mut self,
        state: &State,
        node: &Node,
        now: Timestamp,
        groups: &mut BTreeMap<(JobKey, String), Vec<Arc<Allocation>>>,
    ) {
        let Some(drain) = node.drain else { return };
        let stays = |alloc: &Allocation| drain.ignore_system_jobs && alloc.job.runs_on_every_node();
        let running = state.allocs_of_node(&node.id).filter(|alloc| !alloc.is_client_terminal());
        let left: Vec<_> = running.filter(|alloc| !stays(alloc)).collect();
        let is_due = |volume: &Arc<HostVolume>| leaves_in_drain(volume) && volume.state == VolumeState::Ready;
        let has_time = drain.force_at.is_none_or(|at| now < at);
        let has_data = || state.host_volumes_of_node(&node.id).any(is_due) || has_disks_to_copy(state, &node.id);
        // A move continues past the deadline, and fails if the node is switched off.
        let is_sending = || state.host_volumes_of_node(&node.id).any(|volume| volume.mobility.moving.is_some());
        if left.is_empty() && !(has_time && has_data() || is_sending()) {
            self.complete.push((node.id, drain.started_at));
            return;
        }
        let is_overdue = drain.force_at.is_some_and(|at| at.plus(PLUGIN_GRACE) <= now);
        let left: Vec<_> = left.into_iter().filter(|alloc| is_overdue || !serves_volumes(state, alloc)).collect();
        let only_system = left.iter().all(|alloc| alloc.job.kind() == Some(JobType::System));
        self.stop.extend(left.iter().filter(|alloc| alloc.may_stand_in()).map(|alloc| alloc.id));
        for alloc in left.into_iter().filter(|alloc| !alloc.is_terminal()) {
            if drain.force_at.is_some_and(|at| at <= now) {
                self.stop.push(alloc.id);
                continue;
            }
            match alloc.job.kind() {
                Some(JobType::Service) if is_relieved(state, alloc, drain.started_at, now) => self.stop.push(alloc.id),
                _ if alloc.transition.migrate => {}
                Some(JobType::Service) | None => {
                    groups.entry((alloc.job_key(), alloc.group_name().to_owned())).or_default().push(Arc::clone(alloc));
                }
                Some(JobType::Batch | JobType::Sysbatch) => {}
                Some(JobType::System) => self.migrate.extend(only_system.then_some(alloc.id)),
            }
        }
    }
}

/// Whether a migrating allocation that has run on beside its replacement can stop.
fn is_relieved(state: &State, alloc: &Allocation, drain_started: Timestamp, now: Timestamp) -> bool {
    if !alloc.transition.migrate {
        return false;
    }
    let replacements = state.replacements_of(alloc);
    if !state.moves_with_overlap(alloc) {
        // A user has taken the drain over, and an ordinary one waits only for the placement.
        return !replacements.is_empty();
    }
    let migrate = alloc.task_group().and_then(|group| group.migrate.clone()).unwrap_or_default();
    let health = MigrationHealth { migrate: &migrate, drain_started, now };
    // Past `healthy_deadline` an allocation is settled without being ready.
    replacements.iter().any(|new| new.is_ready() && health.is_settled(new))
}

/// Whether a replacement on another node has yet to copy an ephemeral disk from this node.
fn has_disks_to_copy(state: &State, node: &NodeId) -> bool {
    if state.node(node).is_none_or(|node| node.status != NodeStatus::Ready) {
        return false;
    }
    for heir in state.allocs_of_node(node).filter_map(|alloc| state.heir_of_disk(alloc)) {
        // An heir that has ended counts while its replacement waits for an evaluation, for its delay, or for room.
        let is_being_replaced = state.job_row(&heir.job_key()).is_some_and(|row| {
            let is_counted = row.job.group(heir.group_name()).is_some_and(|group| i64::from(heir.index) < group.count);
            is_counted && !row.job.stop && row.live_evals > 0
        });
        if heir.has_migrating_disk() && heir.node_id != *node && (!heir.is_terminal() || is_being_replaced) {
            return true;
        }
    }
    false
}

fn leaves_in_drain(volume: &HostVolume) -> bool {
    volume.mobility.migrate || volume.mobility.moving.is_some()
}

/// Whether an allocation leaves a draining node only together with a host volume.
pub fn follows_volume(state: &State, alloc: &Allocation) -> bool {
    state.volumes_of_alloc(alloc).any(|volume| leaves_in_drain(volume))
}

/// Whether an allocation has the plugin of a volume that is attached to its node.
pub fn serves_volumes(state: &State, alloc: &Allocation) -> bool {
    let plugins = alloc.task_group().into_iter().flat_map(TaskGroup::csi_plugins);
    plugins.filter(|plugin| plugin.role().mounts()).any(|plugin| {
        let mut volumes =
            state.attachments_on(alloc.node_id).filter_map(|attachment| state.csi_volume(&attachment.volume));
        volumes.any(|volume| volume.plugin_id == plugin.id)
    })
}

/// Selects the candidates that may leave their draining nodes now.
///
/// The group keeps `count - max_parallel` instances that are healthy, or that the drain has given up waiting for.
/// Allocations that are not running move at once, and unhealthy ones before the others.
fn may_migrate(
    state: &State,
    key: &JobKey,
    group: &str,
    candidates: &[Arc<Allocation>],
    now: Timestamp,
) -> Vec<AllocId> {
    let job = state.job(key).filter(|job| !job.is_stopped());
    let Some((_, spec)) = job.zip(candidates.first()).and_then(|(job, alloc)| group_after(job, &alloc.job, group))
    else {
        // The scheduler stops them anyway.
        return Vec::new();
    };
    let migrate = spec.migrate.clone().unwrap_or_default();
    let drains = candidates.iter().filter_map(|alloc| state.node(&alloc.node_id)?.drain);
    let started = drains.map(|drain| drain.started_at).min().unwrap_or(now);
    let health = MigrationHealth { migrate: &migrate, drain_started: started, now };
    let (running, idle): (Vec<_>, Vec<_>) =
        candidates.iter().partition(|alloc| alloc.client_status == ClientStatus::Running);
    let (mut healthy, mut unhealthy): (Vec<_>, Vec<_>) =
        running.into_iter().partition(|alloc| health.is_healthy(alloc));
    // With `task_states`, an allocation whose checks fail is healthy.
    healthy.sort_by_key(|alloc| alloc.readiness());
    unhealthy.sort_by_key(|alloc| alloc.readiness());
    // An unhealthy candidate will not recover by waiting. It counts as kept, so that no more than `max_parallel` move
    // when all fail their checks: they may still get requests.
    let leaving: BTreeSet<AllocId> = unhealthy.iter().map(|alloc| alloc.id).collect();
    // While a group is being renamed, it has instances under both names.
    let is_member = |alloc: &Allocation| alloc.group_name() == group || alloc.group_name() == spec.name;
    let others = state.allocs_of_job(key).filter(|alloc| is_member(alloc) && !leaving.contains(&alloc.id));
    let settled = others.filter(|alloc| health.is_settled(alloc)).count() + unhealthy.len();
    let spare = settled.saturating_sub(kept(spec, migrate.max_parallel.unwrap_or(1)));
    let movable = unhealthy.into_iter().chain(healthy.into_iter().filter(|alloc| health.is_settled(alloc)));
    idle.into_iter().chain(movable.take(spare)).map(|alloc| alloc.id).collect()
}

/// An allocation that a drain waits for before it moves more of its group.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedAlloc<'a> {
    pub alloc: &'a Allocation,
    /// Whether it is healthy, though not for long enough.
    pub is_healthy: bool,
    /// When the drain stops waiting for it, unless its health changes.
    pub until: Timestamp,
}

/// The allocation that a drain waits for among `allocs`, which belong to `group`. Unhealthy allocations come before
/// healthy ones, and then the allocation whose wait ends first.
pub fn awaited_by_drain<'a>(
    state: &State,
    group: &TaskGroup,
    allocs: &[&'a Arc<Allocation>],
    now: Timestamp,
) -> Option<AwaitedAlloc<'a>> {
    let drain_of = |alloc: &Allocation| state.node(&alloc.node_id)?.drain;
    let staying = || allocs.iter().map(|&alloc| &**alloc).filter(|alloc| is_staying(alloc));
    let drain_started = staying().filter_map(drain_of).map(|drain| drain.started_at).min()?;
    let migrate = group.migrate.clone().unwrap_or_default();
    let health = MigrationHealth { migrate: &migrate, drain_started, now };
    let all = staying().map(|alloc| AwaitedAlloc {
        alloc,
        is_healthy: health.is_healthy(alloc),
        until: health.settles_at(alloc),
    });
    let awaited =
        all.filter(|candidate| candidate.until > now && (candidate.is_healthy || drain_of(candidate.alloc).is_none()));
    awaited.min_by_key(|candidate| (candidate.is_healthy, candidate.until))
}

/// Whether an allocation counts as an instance of its group: it has not ended, is not about to move, and is in reach.
fn is_staying(alloc: &Allocation) -> bool {
    !alloc.is_terminal() && !alloc.transition.migrate && alloc.client_status != ClientStatus::Unknown
}

/// The health of a group's allocations, as its `migrate` block defines it.
struct MigrationHealth<'a> {
    migrate: &'a MigrateStrategy,
    drain_started: Timestamp,
    now: Timestamp,
}

impl MigrationHealth<'_> {
    fn is_healthy(&self, alloc: &Allocation) -> bool {
        let passes = if self.migrate.health_check == "task_states" { alloc.is_up() } else { alloc.is_ready() };
        passes && !alloc.is_unhealthy()
    }

    /// Whether the drain need not wait for an allocation: it has been healthy for long enough, or has missed its deadline.
    fn is_settled(&self, alloc: &Allocation) -> bool {
        is_staying(alloc) && self.settles_at(alloc) <= self.now
    }

    fn settles_at(&self, alloc: &Allocation) -> Timestamp {
        let deadline = self.migrate.healthy_deadline.unwrap_or(HEALTHY_DEADLINE);
        if !self.is_healthy(alloc) {
            return alloc.create_time.max(self.drain_started).plus(deadline);
        }
        // Each change of health modifies the allocation, but so does each event of a task. Its age covers an allocation
        // with many events.
        alloc.modify_time.plus(self.migrate.min_healthy_time.unwrap_or_default()).min(alloc.create_time.plus(deadline))
    }
}

/// Number of instances of a group that must keep running while others move.
fn kept(group: &TaskGroup, max_parallel: i64) -> usize {
    usize::try_from(group.count.saturating_sub(max_parallel)).unwrap_or(0)
}
