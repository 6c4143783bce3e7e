//! The table of deployments, and the counts of their placed and healthy allocations.

use std::ops::RangeBounds;
use std::sync::Arc;

use imbl::OrdMap;
use orch_model::allocation::ClientStatus;
use orch_model::deployment::{DeploymentReason, DeploymentStatus, GroupRollout};
use orch_model::job::{JobType, TaskGroup, UpdateStrategy};
use orch_model::{
    AllocId, Allocation, Deployment, DeploymentId, Job, JobKey, JobVersionKey, Nanos, StateIndex, Timestamp,
};

use super::SnapshotLoader;
use crate::digest::{Digest, DigestTag};
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::rules::{RULES_WITH_AUTOSCALING, RULES_WITH_FLEETS};
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tx::{Tx, adjust};

impl State {
    pub fn deployment(&self, id: &DeploymentId) -> Option<&Arc<Deployment>> {
        self.deployments.get(id)
    }

    /// All deployments by ID.
    pub fn deployments(&self) -> impl Iterator<Item = &Arc<Deployment>> {
        self.deployments.values()
    }

    /// Deployments with IDs from `first` to `last`, both included.
    pub fn deployments_between(
        &self,
        first: DeploymentId,
        last: DeploymentId,
    ) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.deployments.range(first..=last).map(|(_, deployment)| deployment)
    }

    /// Deployments ordered by creation index and ID; `range` limits both together.
    pub fn deployments_by_creation(
        &self,
        range: impl RangeBounds<(StateIndex, DeploymentId)>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.deployments_by_creation.range(range).filter_map(|(_, id)| self.deployments.get(id))
    }

    /// Deployments of a job by ID, including those of purged jobs with the same key.
    pub fn deployments_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Deployment>> {
        self.deployments_by_job.get(key).into_iter().flatten().filter_map(|id| self.deployments.get(id))
    }

    /// The deployment of a job that has not ended. It always deploys the current version.
    pub fn active_deployment(&self, key: &JobKey) -> Option<&Arc<Deployment>> {
        self.deployments.get(&self.jobs.get(key)?.active_deployment?)
    }

    /// The newest deployment of a job, or of a purged job with the same key.
    pub fn latest_deployment(&self, key: &JobKey) -> Option<&Arc<Deployment>> {
        self.deployments_of_job(key).max_by_key(|deployment| (deployment.create_index, deployment.id))
    }

    /// Whether a group has an instance of another version than `job`.
    pub(crate) fn has_old_instance(&self, job: &Job, group: &str, rules: u16) -> bool {
        self.allocs_of_job(&job.key()).any(|alloc| {
            // A lost allocation continues if its node returns.
            let may_return = rules >= crate::RULES_WITH_SUCCESSION
                && alloc.stop_reason == Some(orch_model::allocation::StopReason::Lost)
                && alloc.next.is_none();
            alloc.group_name() == group && (!alloc.desired.is_stop() || may_return) && alloc.job.version != job.version
        })
    }

    /// Allocations of a deployment by ID. Scans all allocations of its job.
    pub fn allocs_of_deployment(&self, id: &DeploymentId) -> impl Iterator<Item = &Arc<Allocation>> {
        let id = *id;
        let key = self.deployments.get(&id).map(|deployment| deployment.job_key());
        let allocs = key.and_then(|key| self.allocs_by_job.get(key)).into_iter().flat_map(OrdMap::values);
        allocs.filter(move |alloc| alloc.deployment_id == Some(id))
    }
}

impl Tx<'_> {
    /// Creates a deployment of a job's current version. Does nothing if the job has an active one, or the ID exists.
    ///
    /// Groups without rolling updates are dropped, and the desired totals limited to the counts of the job's groups.
    pub(crate) fn create_deployment(&mut self, mut deployment: Deployment) {
        let key = deployment.job_key().clone();
        let Some(row) = self.state.jobs.get(&key) else { return };
        let is_current = row.job.version_key() == deployment.job && !row.job.stop;
        if !is_current || row.active_deployment.is_some() || self.state.deployments.contains_key(&deployment.id) {
            return;
        }
        let job = &row.job;
        deployment.groups.retain(|name, group| {
            let spec = job.group(name).filter(|spec| is_rolled_out(job, spec));
            // A deployment that wants more allocations than its group would never complete.
            let count = match job.kind() {
                // One on each node: the scheduler knows how many that are.
                Some(JobType::System | JobType::Sysbatch) => u32::MAX,
                Some(JobType::Service | JobType::Batch) | None => {
                    spec.map_or(0, |spec| u32::try_from(spec.count).unwrap_or(0))
                }
            };
            group.desired_total = group.desired_total.min(count);
            group.desired_canaries = group.desired_canaries.min(count);
            group.gate = row.progress.gate(name).clone();
            group.auto_revert &= !row.is_restored;
            group.from_zero = self.rules >= RULES_WITH_AUTOSCALING
                && spec.is_some_and(TaskGroup::may_sleep)
                && group.gate.is_open()
                && !self.state.has_old_instance(job, name, self.rules);
            spec.is_some()
        });
        if deployment.groups.is_empty() {
            return;
        }
        for group in deployment.groups.values_mut() {
            let GroupRollout { promoted, require_progress_by, placed, healthy, unhealthy, placed_canaries, .. } = group;
            *promoted = false;
            *require_progress_by = Timestamp::NONE;
            (*placed, *healthy, *unhealthy) = (0, 0, 0);
            placed_canaries.clear();
        }
        deployment.job_spec_index = row.job.job_modify_index;
        deployment.status = DeploymentStatus::Running;
        deployment.reason = deployment.running_reason();
        deployment.create_index = self.index;
        deployment.create_time = self.now;
        deployment.modify_index = self.index;
        deployment.modify_time = self.now;
        let id = deployment.id;
        let lacks_room = deployment.lacks_room;
        self.state.deployments.insert(id, Arc::new(deployment));
        self.state.deployments_by_job.entry(key.clone()).or_default().insert(id);
        self.state.deployments_by_creation.insert((self.index, id));
        self.update_row(&key, |row, _| {
            (row.active_deployment, row.lacks_room) = (Some(id), lacks_room);
            false
        });
        self.touch_deployment(id, &key);
    }

    /// Changes a deployment. Returns false if it has ended or does not exist.
    pub(crate) fn update_deployment(&mut self, id: DeploymentId, change: impl FnOnce(&mut Deployment)) -> bool {
        let Some(deployment) = self.state.deployments.get_mut(&id).filter(|deployment| deployment.is_active()) else {
            return false;
        };
        let deployment = Arc::make_mut(deployment);
        change(deployment);
        deployment.modify_index = self.index;
        deployment.modify_time = self.now;
        let key = deployment.job_key().clone();
        self.touch_deployment(id, &key);
        true
    }

    /// Sets the status of a deployment. Returns false if that is not a valid transition.
    ///
    /// Earlier plans for the job become stale. Success marks the deployed version as stable.
    pub(crate) fn set_deployment_status(
        &mut self,
        id: DeploymentId,
        status: DeploymentStatus,
        reason: DeploymentReason,
    ) -> bool {
        let Some(old) = self.state.deployments.get(&id).filter(|old| old.is_active()).cloned() else { return false };
        if !old.status.can_become(status) {
            return false;
        }
        self.update_deployment(id, |deployment| {
            deployment.status = status;
            deployment.reason = reason;
        });
        // The status decides which version an instance without room asks for.
        self.changes.changed_needs.insert(old.job_key().clone());
        self.update_row(old.job_key(), |row, index| {
            row.placed_index = index;
            if status.is_terminal() && row.active_deployment == Some(id) {
                (row.active_deployment, row.lacks_room) = (None, false);
            }
            false
        });
        if status.is_terminal() {
            self.serve_deployed_version(&id);
            self.release_room_to_return(old.job_key());
        }
        if status == DeploymentStatus::Successful
            && !self.state.job_version(&old.job).is_some_and(|job| has_only_migrated(&old, job))
        {
            self.set_stable(&old.job, true);
        }
        true
    }

    /// Cancels the active deployment of a job that is stopped or gets a newer version.
    pub(crate) fn cancel_deployments(&mut self, key: &JobKey, is_stopped: bool) {
        let active = self.state.jobs.get(key).and_then(|row| row.active_deployment);
        if let Some(id) = active {
            let reason = if is_stopped { DeploymentReason::StoppedJob } else { DeploymentReason::NewerJob };
            self.set_deployment_status(id, DeploymentStatus::Cancelled, reason);
        }
    }

    /// Marks a version of a job as stable or not. Returns false if it is not in the history.
    pub(crate) fn set_stable(&mut self, version: &JobVersionKey, stable: bool) -> bool {
        let Some(job) = self.state.versions.get(version) else { return false };
        if job.stable != stable {
            self.change_version(version, u64::from(stable), |job| job.stable = stable);
        }
        true
    }

    /// Removes a deployment that has just been created, because none of its allocations found room.
    pub(crate) fn discard_deployment(&mut self, id: &DeploymentId) {
        let Some(deployment) = self.state.deployments.get(id).filter(|new| new.create_index == self.index) else {
            return;
        };
        let key = deployment.job_key().clone();
        self.update_row(&key, |row, _| {
            row.active_deployment = row.active_deployment.filter(|active| active != id);
            false
        });
        self.remove_deployment(id);
    }

    /// The job's deployment, if it only waits for room. A new count cancels it: a lower one may fit.
    pub(crate) fn waiting_deployment(&self, key: &JobKey) -> Option<DeploymentId> {
        let deployment = self.state.active_deployment(key)?;
        (deployment.lacks_room && deployment.status == DeploymentStatus::Running).then_some(deployment.id)
    }

    pub(crate) fn cancel_waiting_deployment(&mut self, key: &JobKey) {
        if let Some(id) = self.waiting_deployment(key) {
            self.set_deployment_status(id, DeploymentStatus::Cancelled, DeploymentReason::NewerJob);
        }
    }

    /// Stops the progress deadline of an evicted allocation's group until its replacement has a node.
    pub(crate) fn await_placement(&mut self, evicted: &Allocation) {
        let Some(id) = evicted.deployment_id else { return };
        self.update_deployment(id, |deployment| {
            if let Some(group) = deployment.groups.get_mut(evicted.group_name()) {
                group.require_progress_by = Timestamp::NONE;
            }
        });
    }

    pub(crate) fn remove_deployment(&mut self, id: &DeploymentId) {
        let Some(deployment) = self.state.deployments.remove(id) else { return };
        let key = deployment.job_key();
        if let Some(ids) = self.state.deployments_by_job.get_mut(key) {
            ids.remove(id);
            if ids.is_empty() {
                self.state.deployments_by_job.remove(key);
            }
        }
        self.state.deployments_by_creation.remove(&(deployment.create_index, *id));
        self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
        self.touch_deployment(*id, key);
    }

    fn touch_deployment(&mut self, id: DeploymentId, key: &JobKey) {
        self.update_row(key, |row, index| {
            row.deployments_index = index;
            false
        });
        self.deployments_written.insert(id);
        self.touch(Table::Deployments, Some(&key.namespace));
        self.changes.scopes.insert(Scope::Deployment(id));
        self.changes.scopes.insert(Scope::Job(Table::Deployments, key.clone()));
    }

    /// Updates the counts of deployments for an allocation that was added, changed or removed.
    pub(crate) fn count_in_deployments(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        let before = RolloutMember::of(old, self.rules);
        let after = RolloutMember::of(new, self.rules);
        let ended = old.is_some_and(Allocation::is_terminal) != new.is_some_and(Allocation::is_terminal);
        if before == after && !ended {
            return;
        }
        self.changes.deployment_allocs.extend(before.iter().chain(&after).map(|member| member.deployment));
        let now = self.now;
        match (before, after) {
            (before, after) if before == after => {}
            (Some(before), Some(after)) if before.is_same_group(&after) => {
                self.update_group(&after, |group| update_member(group, &before, &after, now));
            }
            (before, after) => {
                if let Some(before) = before {
                    self.update_group(&before, |group| remove_member(group, &before));
                }
                if let Some(after) = after {
                    self.update_group(&after, |group| add_member(group, &after, now));
                }
            }
        }
    }

    fn update_group(&mut self, member: &RolloutMember<'_>, change: impl FnOnce(&mut GroupRollout)) {
        let mut has_found_room = None;
        self.update_deployment(member.deployment, |deployment| {
            if let Some(group) = deployment.groups.get_mut(member.group) {
                change(group);
                has_found_room = std::mem::take(&mut deployment.lacks_room).then(|| deployment.job_key().clone());
            }
        });
        if let Some(key) = has_found_room {
            self.update_row(&key, |row, _| {
                row.lacks_room = false;
                false
            });
        }
    }
}

/// Whether a deployment has run nothing but migrations, while the service slept. The next wake has to prove the version.
fn has_only_migrated(deployment: &Deployment, job: &Job) -> bool {
    deployment.groups.keys().all(|name| job.group(name).is_some_and(TaskGroup::ends_on_success))
        && job.task_groups.iter().any(|group| group.may_sleep() && group.count == 0 && is_rolled_out(job, group))
}

/// Whether a group is updated by deployments.
pub(crate) fn is_rolled_out(job: &Job, group: &TaskGroup) -> bool {
    let has_deployments = match job.kind() {
        Some(JobType::Service | JobType::System) => true,
        Some(JobType::Batch | JobType::Sysbatch) | None => false,
    };
    has_deployments && group.update.as_ref().is_some_and(UpdateStrategy::is_rolling)
}

/// An allocation as its deployment counts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RolloutMember<'a> {
    alloc: AllocId,
    deployment: DeploymentId,
    group: &'a str,
    canary: bool,
    healthy: bool,
    unhealthy: bool,
    /// Whether its group's deadline counts from its last change: see [`DeadlinePause`].
    pause: Option<DeadlinePause>,
}

/// Why the time that an allocation takes says nothing about the new version. Each change restarts the progress deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeadlinePause {
    /// The allocation has just been placed on a node that keeps its instances, which may have returned only now.
    Placed,
    /// Its node is away.
    Away,
    /// Its node downloads what it needs, or its predecessor holds off the update.
    Staging,
    /// The allocation has failed, and `max_failures` may tolerate that.
    Tolerated,
}

impl DeadlinePause {
    fn of(alloc: &Allocation) -> Option<Self> {
        // Replacements of a version that fails would extend the deadline for ever.
        if alloc.is_healthy() || !alloc.reschedules.is_empty() {
            None
        } else if alloc.is_unhealthy() {
            alloc.update_strategy().is_some_and(UpdateStrategy::tolerates_failures).then_some(Self::Tolerated)
        } else if matches!(alloc.client_status, ClientStatus::Unknown | ClientStatus::Lost) {
            alloc.keeps_node().then_some(Self::Away)
        } else if alloc.is_staging() {
            Some(Self::Staging)
        } else {
            (alloc.tasks.is_empty() && alloc.keeps_node()).then_some(Self::Placed)
        }
    }
}

impl<'a> RolloutMember<'a> {
    fn of(alloc: Option<&'a Allocation>, rules: u16) -> Option<Self> {
        let alloc = alloc?;
        Some(Self {
            alloc: alloc.id,
            deployment: alloc.deployment_id?,
            group: alloc.group_name(),
            canary: alloc.canary,
            healthy: counts_as_healthy(alloc),
            unhealthy: alloc.is_unhealthy(),
            pause: DeadlinePause::of(alloc).filter(|_| rules >= RULES_WITH_FLEETS),
        })
    }

    fn is_same_group(&self, other: &Self) -> bool {
        self.deployment == other.deployment && self.group == other.group
    }
}

/// Whether an allocation counts as healthy in its deployment: it must also be wanted, and alive or finished.
///
/// Unhealthy allocations, in contrast, count even after they have ended.
pub(crate) fn counts_as_healthy(alloc: &Allocation) -> bool {
    alloc.is_healthy() && (!alloc.is_terminal() || alloc.has_finished())
}

fn add_member(group: &mut GroupRollout, member: &RolloutMember<'_>, now: Timestamp) {
    if group.require_progress_by.is_none() || member.pause.is_some() {
        restart_deadline(group, now);
    }
    if member.canary {
        group.placed_canaries.push(member.alloc);
    }
    group.placed = group.placed.saturating_add(1);
    group.unhealthy = group.unhealthy.saturating_add(u32::from(member.unhealthy));
    if member.healthy {
        group.healthy = group.healthy.saturating_add(1);
        restart_deadline(group, now);
    }
}

fn remove_member(group: &mut GroupRollout, member: &RolloutMember<'_>) {
    group.placed = group.placed.saturating_sub(1);
    group.healthy = group.healthy.saturating_sub(u32::from(member.healthy));
    group.unhealthy = group.unhealthy.saturating_sub(u32::from(member.unhealthy));
    group.placed_canaries.retain(|canary| *canary != member.alloc);
}

fn update_member(group: &mut GroupRollout, before: &RolloutMember<'_>, after: &RolloutMember<'_>, now: Timestamp) {
    group.healthy = adjust(group.healthy, before.healthy, after.healthy);
    group.unhealthy = adjust(group.unhealthy, before.unhealthy, after.unhealthy);
    // A node that comes and goes with a version that never gets healthy fails by its `healthy_deadline`.
    if after.healthy && !before.healthy || after.pause != before.pause && !(after.unhealthy && after.pause.is_none()) {
        restart_deadline(group, now);
    }
}

/// Restarts the progress deadline of a group, if it has one.
pub(crate) fn restart_deadline(group: &mut GroupRollout, now: Timestamp) {
    if group.progress_deadline > Nanos::ZERO {
        group.require_progress_by = now.plus(group.progress_deadline);
    }
}

pub(crate) fn fold_deployment(digest: &mut Digest, deployment: &Deployment) {
    digest.id(DigestTag::Deployment, deployment.id.as_uuid(), &[deployment.status as u64, deployment.modify_index.0]);
    for group in deployment.groups.values() {
        let counts = [group.placed, group.healthy, group.unhealthy, u32::from(group.promoted)].map(u64::from);
        digest.number(DigestTag::Deployment, &counts);
        digest.number(DigestTag::Deployment, &[group.require_progress_by.0.cast_unsigned()]);
    }
}

/// A job has at most one active deployment, which deploys the current version and has correct counts.
pub(crate) fn check_deployments(state: &State, breaches: &mut Vec<String>) {
    for deployment in state.deployments().filter(|deployment| deployment.is_active()) {
        let id = deployment.id;
        let key = deployment.job_key();
        let row = state.job_row(key);
        if row.and_then(|row| row.active_deployment) != Some(id) {
            breaches.push(format!("deployment {id} of job {key} is active, but not in the row of the job"));
        }
        if row.is_none_or(|row| row.job.version_key() != deployment.job || row.job.stop) {
            breaches.push(format!("deployment {id} is active, but job {key} has another version or is stopped"));
        }
        for (name, group) in &deployment.groups {
            let allocs = || state.allocs_of_deployment(&id).filter(|alloc| alloc.group_name() == name);
            let found = (
                allocs().count(),
                allocs().filter(|alloc| counts_as_healthy(alloc)).count(),
                allocs().filter(|alloc| alloc.is_unhealthy()).count(),
            );
            let counted = (group.placed as usize, group.healthy as usize, group.unhealthy as usize);
            if found != counted {
                breaches.push(format!(
                    "group {name} of deployment {id} has counted {counted:?} placed, healthy and unhealthy allocations, but has {found:?}"
                ));
            }
        }
    }
    for row in state.jobs() {
        let active = row.active_deployment.map(|id| state.deployment(&id).is_some_and(|found| found.is_active()));
        if active == Some(false) {
            breaches.push(format!("the active deployment of job {} has ended or is missing", row.job.key()));
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.deployments().try_for_each(|deployment| writer.put(RecordTag::Deployment, &**deployment))
}

pub(crate) fn load(loader: &mut SnapshotLoader, deployment: Deployment) {
    let key = deployment.job_key().clone();
    loader.state.deployments_by_job.entry(key).or_default().insert(deployment.id);
    loader.state.deployments_by_creation.insert((deployment.create_index, deployment.id));
    loader.state.deployments.insert(deployment.id, Arc::new(deployment));
}
