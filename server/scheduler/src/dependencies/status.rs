//! The progress of the newest version of a group, and whether that meets a dependency.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::allocation::ClientStatus;
use orch_model::deployment::{DeploymentReason, DeploymentStatus};
use orch_model::evaluation::EvalStatus;
use orch_model::job::{Condition, Dependency, TaskGroup};
use orch_model::progress::{Gate, Skip};
use orch_model::{Allocation, Job, JobKey};
use orch_state::{JobRow, State};

use crate::reconcile::reschedule_due;

/// The state of the newest version of a group. The first four are ordered by progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupStatus {
    /// The group waits for its dependencies, or not all instances have started.
    Pending,
    Started,
    Healthy,
    Completed,
    /// The group was only meant for a failure that has not happened.
    NotNeeded,
    /// One of its dependencies has failed or timed out.
    Skipped,
    Failed,
}

impl GroupStatus {
    const fn is_failure(self) -> bool {
        matches!(self, Self::Skipped | Self::Failed)
    }
}

/// Whether a dependency holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fulfilment {
    Met,
    Pending,
    Impossible(Skip),
}

/// The targets of dependencies in one state. The allocations of each job are visited once.
#[derive(Debug)]
pub struct Targets<'s> {
    state: &'s State,
    statuses: BTreeMap<JobKey, BTreeMap<&'s str, GroupStatus>>,
    /// A cache by the address of the dependency. Each group inherits its job's dependencies, and judging one may visit
    /// all groups.
    verdicts: BTreeMap<usize, Fulfilment>,
}

impl<'s> Targets<'s> {
    pub const fn new(state: &'s State) -> Self {
        Self { state, statuses: BTreeMap::new(), verdicts: BTreeMap::new() }
    }

    /// The status of a group; `None` if the job has no such group.
    pub fn status(&mut self, row: &'s JobRow, group: &str) -> Option<GroupStatus> {
        self.statuses_of(row).get(group).copied()
    }

    /// Whether a dependency of `owner` holds. A job that is missing or stopped is waited for.
    pub fn verdict(&mut self, owner: &Job, dependency: &'s Dependency) -> Fulfilment {
        let address = std::ptr::from_ref(dependency).addr();
        if let Some(known) = self.verdicts.get(&address) {
            return known.clone();
        }
        let verdict = self.judge(owner, dependency);
        self.verdicts.insert(address, verdict.clone());
        verdict
    }

    fn judge(&mut self, owner: &Job, dependency: &Dependency) -> Fulfilment {
        let impossible = |what: &str, is_failure| {
            Fulfilment::Impossible(Skip { reason: format!("{} {what}", dependency.target()), is_failure })
        };
        let Some(row) = self.state.job_row(&dependency.job_key(owner)).filter(|row| !row.job.stop) else {
            return Fulfilment::Pending;
        };
        if let Some(obstacle) = Self::obstacle(&row.job, dependency) {
            return impossible(obstacle, true);
        }
        let status =
            if dependency.group.is_empty() { self.job_status(row) } else { self.status(row, &dependency.group) };
        let Some(status) = status else { return Fulfilment::Pending };
        let reaches = |wanted: GroupStatus| if status >= wanted { Fulfilment::Met } else { Fulfilment::Pending };
        match (dependency.condition(), status) {
            (Condition::Finished, _) => reaches(GroupStatus::Completed),
            (Condition::Failed, GroupStatus::Completed) => impossible("has not failed", false),
            (_, GroupStatus::NotNeeded) => impossible("was skipped", false),
            (Condition::Failed, _) => reaches(GroupStatus::Skipped),
            (_, GroupStatus::Skipped) => impossible("was skipped", true),
            (_, GroupStatus::Failed) => impossible("has failed", true),
            (Condition::Started, _) => reaches(GroupStatus::Started),
            (Condition::Healthy, _) => reaches(GroupStatus::Healthy),
            (Condition::Completed, _) => reaches(GroupStatus::Completed),
        }
    }

    /// Why the job `target` can never meet a dependency on it, as the end of a sentence.
    pub fn obstacle(target: &Job, dependency: &Dependency) -> Option<&'static str> {
        let is_named = |group: &&TaskGroup| dependency.group.is_empty() || group.name == dependency.group;
        let mut named = target.task_groups.iter().filter(is_named);
        if target.is_template() {
            Some("is periodic or parameterized, and never runs itself")
        } else if dependency.condition().needs_end() && !named.all(|group| target.may_complete(group)) {
            Some("never completes")
        } else {
            None
        }
    }

    /// Whether the deployment of the job's current version has failed.
    pub(super) fn has_failed_deployment(&self, row: &JobRow) -> bool {
        let latest = self.state.latest_deployment(&row.job.key());
        latest.is_some_and(|deployment| {
            deployment.status == DeploymentStatus::Failed && deployment.job == row.job.version_key()
        })
    }

    /// Whether that deployment has failed for lack of progress.
    pub(super) fn has_missed_deadline(&self, row: &JobRow) -> bool {
        let latest = self.state.latest_deployment(&row.job.key());
        self.has_failed_deployment(row)
            && latest.is_some_and(|deployment| matches!(deployment.reason, DeploymentReason::ProgressDeadline(_)))
    }

    /// The status of the group with the least progress. A batch job has failed only once all its groups have ended.
    fn job_status(&mut self, row: &'s JobRow) -> Option<GroupStatus> {
        let statuses = self.statuses_of(row);
        let least = statuses.values().copied().min()?.min(GroupStatus::Completed);
        Some(match statuses.values().any(|status| status.is_failure()) {
            true if least == GroupStatus::Completed || !row.job.is_batch() => GroupStatus::Failed,
            true => GroupStatus::Pending,
            false => least,
        })
    }

    fn statuses_of(&mut self, row: &'s JobRow) -> &BTreeMap<&'s str, GroupStatus> {
        let key = row.job.key();
        if !self.statuses.contains_key(&key) {
            let statuses = self.survey(row);
            self.statuses.insert(key.clone(), statuses);
        }
        self.statuses.entry(key).or_default()
    }

    fn survey(&self, row: &'s JobRow) -> BTreeMap<&'s str, GroupStatus> {
        let job = &*row.job;
        let key = row.job.key();
        let groups = job.task_groups.iter().map(|group| (group.name.as_str(), (group, Instances::default())));
        let mut groups: BTreeMap<_, _> = groups.collect();
        let is_wanted = |alloc: &Allocation| {
            alloc.job.create_index == job.create_index && !alloc.desired.is_stop() && self.state.is_latest(alloc)
        };
        for alloc in self.state.allocs_of_job(&key).filter(|alloc| is_wanted(alloc)) {
            if let Some((group, instances)) = groups.get_mut(alloc.group_name()) {
                instances.add(row, group, alloc);
            }
        }
        // Such a job has no count, so only the scheduler knows whether nodes still lack an instance.
        let is_growing = job.runs_on_every_node()
            && self.state.live_evals_of_job(&key).any(|eval| match eval.status {
                EvalStatus::Pending => eval.wait_until.is_none(),
                EvalStatus::Blocked => job.is_batch(),
                EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled => false,
            });
        let has_failed_deployment = self.has_failed_deployment(row);
        let status = |group: &TaskGroup, instances: &Instances| match row.progress.gate(&group.name) {
            Gate::Waiting => GroupStatus::Pending,
            Gate::Open | Gate::Skipped(_) if row.progress.is_complete(job, &group.name) => GroupStatus::Completed,
            Gate::Skipped(skip) if skip.is_failure => GroupStatus::Skipped,
            Gate::Skipped(_) => GroupStatus::NotNeeded,
            Gate::Open if is_growing => GroupStatus::Pending,
            Gate::Open => instances.status(job, group, has_failed_deployment),
        };
        groups.into_iter().map(|(name, (group, instances))| (name, status(group, &instances))).collect()
    }
}

/// The instances of a group by state. An instance is in all sets up to the furthest state that it has reached.
#[derive(Debug, Default)]
struct Instances {
    /// Includes instances of older versions.
    existing: BTreeSet<InstanceId>,
    started: BTreeSet<InstanceId>,
    healthy: BTreeSet<InstanceId>,
    completed: BTreeSet<InstanceId>,
    /// Failed after their last attempt.
    failed: BTreeSet<InstanceId>,
}

/// The index of an instance, or its node if the job runs on every node.
type InstanceId = u128;

impl Instances {
    fn add(&mut self, row: &JobRow, group: &TaskGroup, alloc: &Allocation) {
        let job = &row.job;
        let id = if job.runs_on_every_node() { alloc.node_id.as_uuid().as_u128() } else { alloc.index.into() };
        let is_current = alloc.job.version == job.version;
        if is_current || !alloc.is_client_terminal() {
            self.existing.insert(id);
        }
        let has_no_attempt = || {
            !alloc.transition.reschedule
                && job.reschedule_policy_of(group).is_none_or(|policy| reschedule_due(policy, alloc).is_none())
        };
        let counts = if job.is_batch() { is_current } else { row.progress.counts_version(group, alloc.job.version) };
        match alloc.client_status {
            ClientStatus::Complete if counts && alloc.has_succeeded() => {
                for set in [&mut self.existing, &mut self.started, &mut self.healthy, &mut self.completed] {
                    set.insert(id);
                }
            }
            // The scheduler does not replace the allocation, although `max_run_duration` has cut it short.
            ClientStatus::Complete if is_current && job.is_batch() => drop(self.failed.insert(id)),
            ClientStatus::Failed if is_current && has_no_attempt() => drop(self.failed.insert(id)),
            ClientStatus::Running if is_current && !alloc.canary && have_main_tasks_started(alloc) => {
                self.started.insert(id);
                if alloc.is_ready() && (alloc.deployment_id.is_none() || alloc.is_healthy()) {
                    self.healthy.insert(id);
                }
            }
            ClientStatus::Pending
            | ClientStatus::Running
            | ClientStatus::Complete
            | ClientStatus::Failed
            | ClientStatus::Lost
            | ClientStatus::Unknown => {}
        }
    }

    fn status(&self, job: &Job, group: &TaskGroup, has_failed_deployment: bool) -> GroupStatus {
        let count = usize::try_from(group.count).unwrap_or_default();
        let desired = if job.runs_on_every_node() { self.existing.len().max(1) } else { count };
        let has_failed = if job.is_batch() {
            // A clean-up must not run beside the remaining instances.
            !self.failed.is_empty() && self.failed.union(&self.completed).count() >= desired
        } else {
            has_failed_deployment || !self.failed.is_empty()
        };
        if self.completed.len() >= desired && job.may_complete(group) {
            GroupStatus::Completed
        } else if self.healthy.len() >= desired {
            GroupStatus::Healthy
        } else if has_failed {
            GroupStatus::Failed
        } else if self.started.len() >= desired {
            GroupStatus::Started
        } else {
            GroupStatus::Pending
        }
    }
}

/// An allocation counts as running as soon as a prestart task does.
fn have_main_tasks_started(alloc: &Allocation) -> bool {
    let mut tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks).zip(&*alloc.tasks);
    tasks.all(|(task, state)| !task.is_main() || !state.started_at.is_none())
}
