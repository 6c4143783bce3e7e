//! The table of jobs, with their version history and the submitted source texts.

use std::sync::Arc;

use orch_model::job::{JobStatus, JobType, JobVersionTag, Task};
use orch_model::scaling::ScalingEvents;
use orch_model::volume::VolumeClaim;
use orch_model::{Job, JobId, JobKey, JobVersionKey, StateIndex, Timestamp};

use super::progress;
use super::queue::QueuePart;
use crate::RULES_WITH_LASTING_CLAIMS;
use crate::backlog::Sign;
use crate::declared_services::DeclaredServices;
use crate::digest::{Digest, DigestTag};
use crate::route_index::RouteIndex;
use crate::row::{JobRow, Submission};
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tx::Tx;

mod records;

pub(crate) use records::{load, load_run_version, load_submission, load_version, save};

/// Number of newest versions in the history of a job. An older stable version can be kept in addition.
const TRACKED_VERSIONS: usize = 6;

impl State {
    /// A job with its status and counts.
    pub fn job_row(&self, key: &JobKey) -> Option<&Arc<JobRow>> {
        self.jobs.get(key)
    }

    /// The current version of a job as it was written; its present status is in [`State::job_row`].
    pub fn job(&self, key: &JobKey) -> Option<&Arc<Job>> {
        self.jobs.get(key).map(|row| &row.job)
    }

    /// All jobs by namespace and ID.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<JobRow>> {
        self.jobs.values()
    }

    /// The periodic jobs that are neither stopped nor disabled.
    pub fn periodic_jobs(&self) -> impl Iterator<Item = &Arc<JobRow>> {
        self.periodic_jobs.iter().filter_map(|key| self.jobs.get(key))
    }

    /// The jobs with autoscaling or canary analysis that are neither stopped nor templates.
    pub fn metered_jobs(&self) -> impl Iterator<Item = &Arc<JobRow>> {
        self.metered_jobs.iter().filter_map(|key| self.jobs.get(key))
    }

    /// The jobs with a task that has an enabled `scaling` block, except stopped ones and children.
    pub fn sized_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.sized_jobs.iter().filter_map(|key| self.job(key))
    }

    /// Jobs by the routes in their tags.
    pub fn routes(&self) -> &RouteIndex {
        &self.routes
    }

    pub fn declared_services(&self) -> &DeclaredServices {
        &self.declared_services
    }

    /// The jobs that were created from a periodic or parameterized job, in the order of their IDs.
    pub fn children_of(&self, parent: &JobKey) -> impl Iterator<Item = &Arc<JobRow>> {
        let prefix = format!("{}/", parent.job_id);
        let parent_id = parent.job_id.to_string();
        let first = JobKey::new(&parent.namespace, &prefix.as_str().into());
        let parent = parent.clone();
        let is_in_range =
            move |key: &JobKey| key.namespace == parent.namespace && key.job_id.as_str().starts_with(&prefix);
        let rows = self.jobs.range(first..).take_while(move |(key, _)| is_in_range(key)).map(|(_, row)| row);
        // Any user may give a job an ID that looks like a child's ID.
        rows.filter(move |row| row.job.parent_id == parent_id)
    }

    /// The child that was dispatched with an idempotency token.
    pub fn child_with_token(&self, parent: &JobKey, token: &str) -> Option<&Arc<Job>> {
        let first = (parent.clone(), token.to_owned(), JobId::from(""));
        let (of, has, child) = self.dispatch_tokens.range(first..).next()?;
        self.job(&JobKey::new(&parent.namespace, child)).filter(|_| of == parent && has == token)
    }

    /// A version in the history of a job.
    pub fn job_version(&self, key: &JobVersionKey) -> Option<&Arc<Job>> {
        self.versions.get(key)
    }

    /// The version history of a job, oldest first. It begins anew when a purged job is registered again.
    pub fn job_versions(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Job>> {
        let created = self.jobs.get(key).map_or(StateIndex(u64::MAX), |row| row.job.create_index);
        let first = JobVersionKey { job: key.clone(), created, version: 0 };
        let last = JobVersionKey { job: key.clone(), created, version: u64::MAX };
        self.versions.range(first..=last).map(|(_, job)| job)
    }

    /// The source text of a version of a job.
    pub fn submission(&self, key: &JobVersionKey) -> Option<&Arc<Submission>> {
        self.submissions.get(key)
    }

    /// The scaling events of a job by group.
    pub fn scaling_events(&self, key: &JobKey) -> Option<&Arc<ScalingEvents>> {
        self.jobs.get(key).map(|row| &row.scaling)
    }
}

impl Tx<'_> {
    /// Writes a new current version of a job.
    pub(crate) fn put_job(&mut self, mut job: Job) {
        let key = job.key();
        self.cancel_deployments(&key, job.stop);
        job.modify_index = self.index;
        let old = self.state.jobs.get(&key).cloned();
        job.status = JobStatus::Pending;
        self.digest.job(DigestTag::Job, &key, &[job.create_index.0, job.version, u64::from(job.stop)]);
        index_by_kind(self.state, &key, &job);
        index_token(self.state, old.as_ref().map(|row| &*row.job), Some(&job));
        // Its children may wait for its `max_running`, or avoid a node on which the former version has failed.
        if job.is_template() {
            self.changes.changed_needs.insert(key.clone());
        }
        self.state.routes.put(&key, &job);
        self.state.hosts.put_job(&key, Some(&job));
        self.state.declared_services.replace(old.as_ref().map(|row| &*row.job), Some(&job));
        self.index_mesh_services(old.as_ref().map(|row| &*row.job), Some(&job));
        let job = Arc::new(job);
        // Before the new version is stored, because its progress follows from the earlier versions.
        let progress = progress::for_version(self.state, &job);
        let is_requeued = !job.stop && old.as_ref().is_some_and(|row| self.is_queued_anew(row));
        let mut row = match old {
            Some(row) => JobRow {
                job: Arc::clone(&job),
                status: job.status,
                modify_index: self.index,
                placed_index: self.index,
                ..(*row).clone()
            },
            None => self.new_row(&key, Arc::clone(&job)),
        };
        row.progress = progress;
        row.is_restored = false;
        row.has_expired = false;
        row.is_requeued |= is_requeued;
        if !job.stop {
            row.node_failures = None;
        }
        Arc::make_mut(&mut row.serving).follow_version(&job);
        let mut summary = (*row.summary).clone();
        for group in &job.task_groups {
            summary.entry(group.name.clone()).or_default();
        }
        if summary != *row.summary || row.summary_index == StateIndex::default() {
            row.summary = Arc::new(summary);
            row.summary_index = self.index;
        }
        self.name_items(&job);
        self.state.queue.backlogs.count_version(&job, Sign::Plus);
        if let Some(replaced) = self.state.versions.insert(job.version_key(), job) {
            self.state.queue.backlogs.count_version(&replaced, Sign::Minus);
            self.release_items(&replaced);
        }
        self.put_row(&key, row);
        self.index_shrunk_job(&key);
        self.remove_old_versions(&key);
        self.settle_progress(&key);
        self.review_recommendations(&key);
    }

    /// Stores the source text of a version that exists.
    pub(crate) fn put_submission(&mut self, version: JobVersionKey, submission: Arc<Submission>) {
        let job = self.state.versions.get(&version).cloned();
        if let Some(job) = &job {
            self.state.queue.backlogs.count_submission(job, &submission, Sign::Plus);
        }
        if let Some((replaced, job)) = self.state.submissions.insert(version, submission).zip(job) {
            self.state.queue.backlogs.count_submission(&job, &replaced, Sign::Minus);
        }
    }

    /// Writes the version that stops `job`.
    pub(crate) fn put_stopped_version(&mut self, job: &Job) -> JobVersionKey {
        let mut stopped = Job { stop: true, stable: false, version: job.version.saturating_add(1), ..job.clone() };
        stopped.job_modify_index = self.index;
        stopped.submit_time = self.now;
        let version = stopped.version_key();
        self.put_job(stopped);
        version
    }

    /// The row of a new job. Allocations and evaluations of a purged job with the same key count towards it.
    fn new_row(&self, key: &JobKey, job: Arc<Job>) -> JobRow {
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        JobRow {
            status: job.status,
            modify_index: self.index,
            job,
            placed_index: self.index,
            last_plan: None,
            live_allocs: count(self.state.allocs_of_job(key).filter(|alloc| !alloc.is_terminal()).count()),
            live_evals: count(self.state.evals_of_job(key).filter(|eval| !eval.status.is_terminal()).count()),
            evaluated: false,
            allocs_index: StateIndex::default(),
            evals_index: StateIndex::default(),
            summary: Arc::default(),
            summary_index: StateIndex::default(),
            active_deployment: None,
            lacks_room: false,
            deployments_index: StateIndex::default(),
            scaling: Arc::default(),
            scaling_index: StateIndex::default(),
            last_launch: Timestamp::NONE,
            progress: Arc::default(),
            serving: Arc::default(),
            is_restored: false,
            is_held: false,
            has_expired: false,
            is_requeued: false,
            node_failures: None,
        }
    }

    /// Writes a job's row, with its status updated.
    fn put_row(&mut self, key: &JobKey, mut row: JobRow) {
        let status = row.derived_status();
        if row.status != status {
            row.status = status;
            row.modify_index = self.index;
        }
        fold_row(&mut self.digest, key, &row);
        let before = self.state.jobs.get(key).map(|old| QueuePart::of(old)).unwrap_or_default();
        self.count_in_queue(&row.job, before, QueuePart::of(&row));
        self.state.jobs.insert(key.clone(), Arc::new(row));
        self.touch(Table::Jobs, Some(&key.namespace));
        self.changes.scopes.insert(Scope::Job(Table::Jobs, key.clone()));
    }

    /// Changes the row of a job, if it exists, and updates its status.
    ///
    /// `change` returns whether clients that wait for the job must see the change.
    pub(crate) fn update_row(&mut self, key: &JobKey, change: impl FnOnce(&mut JobRow, StateIndex) -> bool) {
        let Some(row) = self.state.jobs.get_mut(key) else { return };
        let row = Arc::make_mut(row);
        let before = QueuePart::of(row);
        let is_visible = change(row, self.index);
        let status = row.derived_status();
        let status_changed = row.status != status;
        if status_changed {
            row.status = status;
            row.modify_index = self.index;
        }
        fold_row(&mut self.digest, key, row);
        let after = QueuePart::of(row);
        if before != after {
            let job = Arc::clone(&row.job);
            self.count_in_queue(&job, before, after);
        }
        if is_visible || status_changed {
            self.touch(Table::Jobs, Some(&key.namespace));
            self.changes.scopes.insert(Scope::Job(Table::Jobs, key.clone()));
        }
    }

    /// Records the time of a periodic job's last launch.
    pub(crate) fn set_last_launch(&mut self, key: &JobKey, at: Timestamp) {
        // The leader computes the next launch when the table of jobs changes.
        self.update_row(key, |row, _| std::mem::replace(&mut row.last_launch, at) != at);
    }

    /// Makes all plans stale that were made for the job before this entry.
    pub(crate) fn invalidate_plans(&mut self, key: &JobKey) {
        self.update_row(key, |row, index| {
            row.placed_index = index;
            false
        });
    }

    /// Removes a job with its versions and claims. Its allocations and evaluations stay until they are garbage collected.
    pub(crate) fn remove_job(&mut self, key: &JobKey) {
        self.remove_job_with(key, |claim| claim.job == *key);
    }

    /// Removes a dead job. Its claims stay for its next run, unless it was launched or dispatched and has none.
    pub(crate) fn collect_job(&mut self, key: &JobKey) {
        let may_return = self.state.job(key).is_some_and(|job| job.parent_id.is_empty());
        let keeps_claims = may_return && self.rules >= RULES_WITH_LASTING_CLAIMS;
        self.remove_job_with(key, |claim| !keeps_claims && claim.job == *key);
    }

    fn remove_job_with(&mut self, key: &JobKey, claims: impl Fn(&VolumeClaim) -> bool) {
        self.cancel_deployments(key, true);
        let Some(removed) = self.state.jobs.remove(key) else { return };
        self.index_mesh_services(Some(&removed.job), None);
        index_token(self.state, Some(&removed.job), None);
        self.count_in_queue(&removed.job, QueuePart::of(&removed), QueuePart::default());
        self.index_shrunk_job(key);
        // Its children fall back to the `max_running` with which they were dispatched.
        self.changes.changed_needs.insert(key.clone());
        self.digest.job(DigestTag::Gone, key, &[]);
        self.state.instances.remove_job(key);
        self.state.system_jobs.remove(key);
        self.state.periodic_jobs.remove(key);
        self.state.metered_jobs.remove(key);
        self.state.sized_jobs.remove(key);
        self.review_recommendations(key);
        progress::index(self.state, key);
        self.state.routes.remove(key);
        self.state.hosts.put_job(key, None);
        self.state.declared_services.replace(Some(&removed.job), None);
        self.remove_claims(claims);
        let versions: Vec<_> = self.versions_of(key).collect();
        for version in versions {
            self.remove_version(&version);
        }
        self.touch(Table::Jobs, Some(&key.namespace));
        self.changes.scopes.insert(Scope::Job(Table::Jobs, key.clone()));
    }

    fn remove_version(&mut self, version: &JobVersionKey) {
        let submission = self.state.submissions.remove(version);
        let Some(removed) = self.state.versions.remove(version) else { return };
        self.release_items(&removed);
        self.state.queue.backlogs.count_version(&removed, Sign::Minus);
        if let Some(submission) = submission {
            self.state.queue.backlogs.count_submission(&removed, &submission, Sign::Minus);
        }
    }

    fn versions_of(&self, key: &JobKey) -> impl Iterator<Item = JobVersionKey> {
        let bound = |created, version| JobVersionKey { job: key.clone(), created, version };
        self.state
            .versions
            .range(bound(StateIndex(0), 0)..=bound(StateIndex(u64::MAX), u64::MAX))
            .map(|(version, _)| version.clone())
    }

    /// Names a version of a job, or removes its name. Returns false if the version is not in the history.
    pub(crate) fn set_version_tag(&mut self, version: &JobVersionKey, tag: Option<JobVersionTag>) -> bool {
        let index = self.index.0;
        self.state.versions.contains_key(version) && {
            self.change_version(version, index, |job| job.version_tag = tag);
            true
        }
    }

    /// Changes what the servers note about a version of a job, which must exist. `noted` goes into the digest.
    pub(crate) fn change_version(&mut self, version: &JobVersionKey, noted: u64, change: impl FnOnce(&mut Job)) {
        let Some(job) = self.state.versions.get_mut(version) else { return };
        let changed = Arc::make_mut(job);
        change(changed);
        changed.modify_index = self.index;
        let job = Arc::clone(job);
        self.digest.job(DigestTag::Job, &version.job, &[version.created.0, version.version, noted]);
        self.update_row(&version.job, |row, index| {
            // Wakes clients that wait for the job, because they also see its history.
            row.modify_index = index;
            if row.job.version_key() == *version {
                row.job = job;
            }
            true
        });
        self.remove_old_versions(&version.job);
    }

    /// Removes old versions, except for serving ones, tagged ones, and the newest stable one, to which a failed deployment
    /// may revert.
    pub(crate) fn remove_old_versions(&mut self, key: &JobKey) {
        let versions: Vec<_> = self.versions_of(key).collect();
        if versions.len() <= TRACKED_VERSIONS {
            return;
        }
        let is_stable = |version: &&JobVersionKey| self.state.versions.get(*version).is_some_and(|job| job.stable);
        let stable = versions.iter().rev().find(is_stable).cloned();
        let is_tagged =
            |version: &JobVersionKey| self.state.versions.get(version).is_some_and(|job| job.version_tag.is_some());
        let mut untagged: Vec<_> = versions.into_iter().filter(|version| !is_tagged(version)).collect();
        untagged.truncate(untagged.len().saturating_sub(TRACKED_VERSIONS));
        for version in untagged {
            let is_serving = self.state.job_row(key).is_some_and(|row| row.serving.needs(version.version));
            if !is_serving && Some(&version) != stable.as_ref() {
                self.remove_version(&version);
            }
        }
    }
}

/// Updates the indexes of jobs that run without another request.
fn index_by_kind(state: &mut State, key: &JobKey, job: &Job) {
    for (set, is_member) in [
        (&mut state.system_jobs, is_standing(job)),
        (&mut state.periodic_jobs, is_scheduled(job)),
        (&mut state.metered_jobs, is_metered(job)),
        (&mut state.sized_jobs, is_sized(job)),
    ] {
        if is_member {
            set.insert(key.clone());
        } else {
            set.remove(key);
        }
    }
}

/// Updates the index of idempotency tokens for a job that was added, changed or removed.
fn index_token(state: &mut State, old: Option<&Job>, new: Option<&Job>) {
    let entry_of = |job: &Job| {
        if job.dispatch_idempotency_token.is_empty() {
            return None;
        }
        Some((job.parent_key()?, job.dispatch_idempotency_token.clone(), job.id.clone()))
    };
    if let Some(entry) = old.and_then(entry_of) {
        state.dispatch_tokens.remove(&entry);
    }
    state.dispatch_tokens.extend(new.and_then(entry_of));
}

/// Whether a job is launched by its schedule.
fn is_scheduled(job: &Job) -> bool {
    job.periodic.as_ref().is_some_and(|periodic| periodic.enabled) && !job.is_parameterized() && !job.stop
}

fn is_metered(job: &Job) -> bool {
    let mut groups = job.task_groups.iter();
    !job.stop && !job.is_template() && groups.any(|group| group.is_autoscaled() || group.canary_analysis().is_some())
}

fn is_sized(job: &Job) -> bool {
    !job.stop && job.parent_id.is_empty() && job.task_groups.iter().flat_map(|group| &group.tasks).any(Task::is_sized)
}

/// Whether a job is to run on every node.
fn is_standing(job: &Job) -> bool {
    matches!(job.kind(), Some(JobType::System | JobType::Sysbatch)) && !job.stop && !job.is_template()
}

fn fold_row(digest: &mut Digest, key: &JobKey, row: &JobRow) {
    let deployment = row.active_deployment.map_or(0, |id| id.as_uuid().as_u64_pair().1);
    let fields = [
        row.job.version,
        row.status as u64,
        u64::from(row.job.stable),
        row.placed_index.0,
        u64::from(row.live_allocs),
        u64::from(row.live_evals),
        deployment,
    ];
    digest.job(DigestTag::Row, key, &fields);
}

/// The counts and the status of each job match its allocations and evaluations.
pub(crate) fn check_rows(state: &State, breaches: &mut Vec<String>) {
    for row in state.jobs() {
        let key = row.job.key();
        let allocs = state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal()).count();
        let evals = state.evals_of_job(&key).filter(|eval| !eval.status.is_terminal()).count();
        if allocs != row.live_allocs as usize || evals != row.live_evals as usize {
            breaches.push(format!(
                "job {key} has counted {} allocations and {} evaluations, but has {allocs} and {evals}",
                row.live_allocs, row.live_evals
            ));
        }
        for (kind, index, is_member) in [
            ("periodic", &state.periodic_jobs, is_scheduled(&row.job)),
            ("metered", &state.metered_jobs, is_metered(&row.job)),
            ("sized", &state.sized_jobs, is_sized(&row.job)),
            ("system", &state.system_jobs, is_standing(&row.job)),
        ] {
            if is_member != index.contains(&key) {
                breaches.push(format!("the index of {kind} jobs is wrong about job {key}"));
            }
        }
        progress::check(state, row, breaches);
        if row.status != row.derived_status() {
            breaches.push(format!("the status of job {key} is {}, but should be {}", row.status, row.derived_status()));
        }
    }
}

/// The index of routes equals one that is computed from the jobs.
pub(crate) fn check_routes(state: &State, breaches: &mut Vec<String>) {
    let mut rebuilt = RouteIndex::default();
    state.jobs.iter().for_each(|(key, row)| rebuilt.put(key, &row.job));
    if rebuilt != state.routes {
        breaches.push(format!("the index of routes is {:?}, but should be {rebuilt:?}", state.routes));
    }
}

/// The index of declared services equals one that is computed from the jobs.
pub(crate) fn check_declared_services(state: &State, breaches: &mut Vec<String>) {
    let mut rebuilt = DeclaredServices::default();
    state.jobs().for_each(|row| rebuilt.replace(None, Some(&row.job)));
    state.standalone_services().for_each(|service| rebuilt.add_standalone(&service.key()));
    if rebuilt != state.declared_services {
        breaches.push(format!("the declared services are {:?}, but should be {rebuilt:?}", state.declared_services));
    }
}
