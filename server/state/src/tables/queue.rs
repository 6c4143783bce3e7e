//! The queue: reads of its index, and the writes that keep it up to date.
//!
//! Its records are evaluations and rows of jobs. All of it is fact, which a restore of intent leaves alone.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::job::{JobStatus, JobType, TaskGroup};
use orch_model::queue::{Avoidance, NamespaceQueue, NodeFailures, Reservation};
use orch_model::{AllocId, Allocation, EvalId, Evaluation, Job, JobKey, Namespace, Nanos, NodeId, Timestamp};
use uuid::Uuid;

use crate::backlog::{Backlog, Sign};
use crate::queue::{Line, LineKey, LineKind, NamespaceLoad, QueueIndex};
use crate::row::JobRow;
use crate::rules::RULES_WITH_QUEUE;
use crate::state::State;
use crate::tx::Tx;

/// Why a child may not start, whatever room there is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParentLimit {
    /// A user holds the children of its parent.
    Held,
    /// So many children run as the parent's `max_running` allows.
    MaxRunning(u32),
}

impl fmt::Display for ParentLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held => f.write_str("the queue of its parent is held"),
            Self::MaxRunning(limit) => write!(f, "its parent has max_running = {limit}"),
        }
    }
}

/// What a job's row adds to the counts of the queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct QueuePart {
    awaits_start: bool,
    is_running_child: bool,
}

impl QueuePart {
    pub(super) fn of(row: &JobRow) -> Self {
        Self { awaits_start: row.awaits_start(), is_running_child: row.is_running_child() }
    }
}

/// A job that is first in line, with what it has reserved.
#[derive(Debug, Clone, Copy)]
pub struct Holder<'a> {
    pub job: &'a Job,
    pub reservation: &'a Reservation,
}

impl State {
    /// All lines, by namespace.
    pub fn lines(&self) -> impl Iterator<Item = (&LineKey, &Line)> {
        self.queue.lines.iter()
    }

    pub fn line(&self, key: &LineKey) -> Option<&Line> {
        self.queue.lines.get(key)
    }

    /// The line of an evaluation that [is queued](Evaluation::is_queued).
    pub fn line_of(&self, eval: &EvalId) -> Option<&LineKey> {
        self.queue.line_of(eval)
    }

    /// The batch jobs of each namespace that has some.
    pub fn backlogs(&self) -> impl Iterator<Item = &Backlog> {
        self.queue.backlogs.0.values()
    }

    pub fn backlog_of(&self, namespace: &Namespace) -> Backlog {
        self.queue.backlogs.0.get(namespace).copied().unwrap_or_default()
    }

    /// The services whose instances may be smaller than those of their last stable version, and some that were.
    pub fn shrunk_jobs(&self) -> impl Iterator<Item = &Arc<JobRow>> {
        self.queue.shrunk_jobs.iter().filter_map(|key| self.job_row(key))
    }

    /// The children of a job that wait for their start, with those of its periodic children.
    pub fn waiting_children<'s>(&'s self, parent: &JobKey) -> Vec<&'s Arc<JobRow>> {
        let mut waiting = Vec::new();
        for child in self.children_of(parent) {
            if child.awaits_start() {
                waiting.push(child);
            } else if child.job.is_template() {
                waiting.extend(self.children_of(&child.job.key()).filter(|launch| launch.awaits_start()));
            }
        }
        waiting
    }

    pub fn namespace_queue(&self, namespace: &Namespace) -> NamespaceQueue {
        self.namespace(namespace).map(|spec| spec.queue).unwrap_or_default()
    }

    /// The namespaces whose allocations hold resources.
    pub fn loads(&self) -> impl Iterator<Item = (&Namespace, &NamespaceLoad)> {
        self.queue.loads.iter()
    }

    pub fn load_of(&self, namespace: &Namespace) -> Option<&NamespaceLoad> {
        self.queue.loads.get(namespace)
    }

    /// The jobs with a reservation.
    pub fn holders(&self) -> impl Iterator<Item = Holder<'_>> {
        self.queue.holders.iter().filter_map(|id| {
            let eval = self.eval(id)?;
            // An older job has returned to the line, because its plan was refused. Only the first of a line gets turns.
            let key = self.line_of(id)?;
            if matches!(key.kind, LineKind::Shared(_)) && self.line(key)?.tickets.get_min()?.1 != *id {
                return None;
            }
            Some(Holder { job: self.job(&eval.job_key())?, reservation: eval.reservation()? })
        })
    }

    /// The allocations of batch work that hold resources on a node.
    pub fn batch_allocs_of_node(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Allocation>> {
        let [first, last] = [Uuid::nil(), Uuid::max()].map(|id| (*node, AllocId::from_uuid(id)));
        self.queue.batch_allocs.range(first..=last).filter_map(|(_, id)| self.alloc(id))
    }

    /// The number of a job's children that have started and not ended.
    pub fn running_children(&self, parent: &JobKey) -> u32 {
        self.queue.running_children.get(parent).copied().unwrap_or(0)
    }

    /// The limit that keeps a child from starting. A child that has started goes on.
    pub fn parent_limit(&self, row: &JobRow) -> Option<ParentLimit> {
        if row.has_started() {
            return None;
        }
        let key = row.job.parent_key()?;
        let parent = self.job_row(&key);
        // Each dispatch of a periodic job is a periodic job of its own.
        let grandparent = parent.and_then(|parent| self.job_row(&parent.job.parent_key()?));
        if parent.into_iter().chain(grandparent).any(|ancestor| ancestor.is_held) {
            return Some(ParentLimit::Held);
        }
        // A new version of the parent changes the limit for children that wait already.
        let limit = parent.map_or(&row.job, |parent| &parent.job).queue.as_ref()?.max_running?;
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        (self.running_children(&key) >= limit).then_some(ParentLimit::MaxRunning(limit))
    }

    /// When a job is given up unless it has started; `None` if it may wait for ever, or waits no longer.
    pub fn wait_deadline(&self, row: &JobRow, now: Timestamp) -> Option<Timestamp> {
        let max_wait = row.job.queue.as_ref()?.max_wait?;
        if row.has_started() || row.job.stop || row.job.is_template() {
            return None;
        }
        // A step of the clock is no time that the job has waited.
        let waited = self.clock_steps().proven(now, max_wait).since(row.job.submit_time);
        Some(now.plus(Nanos(max_wait.0.saturating_sub(waited.0.max(0)))))
    }

    /// The nodes that a batch job avoids, or has avoided, because it or its siblings fail only there.
    pub fn avoidances(&self, job: &Job) -> Vec<Avoidance> {
        let Some(failures) = self.node_failures(job) else { return Vec::new() };
        failures.avoidances(&|node| self.usage().row(node).is_some_and(|row| row.ready))
    }

    /// The nodes on which a batch job or its siblings fail again and again. Other nodes with room are tried first.
    pub fn suspect_nodes(&self, job: &Job) -> Vec<NodeId> {
        self.node_failures(job).map(|failures| failures.suspects().collect()).unwrap_or_default()
    }

    fn node_failures(&self, job: &Job) -> Option<&NodeFailures> {
        self.job_row(&job.parent_key().unwrap_or_else(|| job.key()))?.node_failures.as_deref()
    }

    fn add_to_queue(&mut self, eval: &Evaluation) {
        if eval.is_queued() {
            self.queue.add_eval(eval, self.jobs.get(&eval.job_key()).map(Arc::as_ref));
        }
    }

    /// The version of a job to which a revert of `job` would return.
    pub fn stable_before(&self, job: &Job) -> Option<&Arc<Job>> {
        self.job_versions(&job.key()).filter(|other| other.stable && other.version < job.version).last()
    }

    /// Whether a version of a service since its last stable one lacks a group or an instance of that, or has smaller ones.
    fn has_shrunk(&self, row: &JobRow) -> bool {
        if row.job.is_batch() || row.job.stop {
            return false;
        }
        let Some(stable) = self.stable_before(&row.job) else { return false };
        let usage = |group: &TaskGroup| group.ask().map(|ask| ask.usage).unwrap_or_default();
        let key = row.job.key();
        for newer in self.job_versions(&key).filter(|job| job.version > stable.version) {
            for old in &stable.task_groups {
                if newer.group(&old.name).is_none_or(|new| new.count < old.count || !usage(old).fits_in(usage(new))) {
                    return true;
                }
            }
        }
        false
    }
}

impl Tx<'_> {
    /// Follows an evaluation that was added, changed or removed.
    pub(super) fn index_in_queue(&mut self, old: Option<&Evaluation>, new: Option<&Evaluation>) {
        if let Some(old) = old.filter(|old| old.is_queued()) {
            self.state.queue.remove_eval(&old.id);
            self.release_reservation(old, new.and_then(Evaluation::reservation));
        }
        if let Some(new) = new {
            self.state.add_to_queue(new);
        }
    }

    /// Wakes the jobs that have left room or quota to a reservation that has ended or moved.
    fn release_reservation(&mut self, holder: &Evaluation, now: Option<&Reservation>) {
        let Some(before) = holder.reservation() else { return };
        if now.is_some_and(|now| now.binds_like(before)) {
            return;
        }
        for node in before.instances.iter().filter_map(|instance| self.state.nodes.get(&instance.node)) {
            self.changes.freed.insert(node.id, node.computed_class);
        }
        if let Some(quota) = self.state.quota_of(&holder.namespace).filter(|_| before.holds_quota) {
            self.changes.freed_quotas.insert(quota.name.clone());
        }
    }

    /// Counts a job that has begun or ceased to wait, or to run.
    pub(super) fn count_in_queue(&mut self, job: &Job, before: QueuePart, after: QueuePart) {
        if before.awaits_start != after.awaits_start {
            let sign = if after.awaits_start { Sign::Plus } else { Sign::Minus };
            self.state.queue.backlogs.count_waiting(&job.namespace, sign);
        }
        if before.is_running_child == after.is_running_child {
            return;
        }
        let Some(parent) = job.parent_key() else { return };
        self.state.queue.count_child(&parent, after.is_running_child);
        // The next child may have waited for its end.
        if !after.is_running_child {
            self.changes.freed_parents.insert(parent);
        }
    }

    /// Whether a new version or a retry makes this job wait for its start again.
    pub(crate) fn is_queued_anew(&self, row: &JobRow) -> bool {
        self.rules >= RULES_WITH_QUEUE && row.job.is_batch() && row.status == JobStatus::Dead && row.has_had_allocs()
    }

    /// Follows a job that has a new version, or was removed.
    pub(super) fn index_shrunk_job(&mut self, key: &JobKey) {
        self.release_room_to_return(key);
        if self.state.job_row(key).is_some_and(|row| self.state.has_shrunk(row)) {
            self.state.queue.shrunk_jobs.insert(key.clone());
        } else {
            self.state.queue.shrunk_jobs.remove(key);
        }
    }

    /// Wakes the batch work that has left a service the room to return to its stable version.
    pub(super) fn release_room_to_return(&mut self, key: &JobKey) {
        self.changes.wakes_queue |= self.state.queue.shrunk_jobs.contains(key);
    }

    /// Records on which node batch work has started, succeeded or failed.
    pub(crate) fn note_outcome_on_node(&mut self, old: &Allocation, new: &Allocation) {
        let job = &new.job;
        if self.rules < RULES_WITH_QUEUE || old.client_status == new.client_status || new.desired.is_stop() {
            return;
        }
        // A single instance gives nothing to compare.
        let is_alone = job.parent_id.is_empty() && job.task_groups.iter().all(|group| group.count <= 1);
        if job.kind() != Some(JobType::Batch) || is_alone {
            return;
        }
        let key = job.parent_key().unwrap_or_else(|| job.key());
        let Some(row) = self.state.job_row(&key) else { return };
        let before = row.node_failures.clone().unwrap_or_default();
        let mut after = NodeFailures::clone(&before);
        match new.client_status {
            ClientStatus::Running => after.record_start(new.node_id),
            ClientStatus::Complete if new.has_succeeded() => after.record_success(new.node_id),
            ClientStatus::Failed => after.record_failure(new.node_id, self.now),
            ClientStatus::Pending | ClientStatus::Complete | ClientStatus::Lost | ClientStatus::Unknown => {}
        }
        if after == *before {
            return;
        }
        if before.avoidances(&|_| true).len() > after.avoidances(&|_| true).len() {
            self.changes.changed_needs.insert(key.clone());
        }
        self.update_row(&key, |row, _| {
            row.node_failures = Some(Arc::new(after));
            false
        });
    }
}

/// Computes the index of the queue.
pub(super) fn rebuild(state: &mut State) {
    state.queue = QueueIndex::default();
    let tables = state.clone();
    for eval in tables.live_evals() {
        state.add_to_queue(eval);
    }
    for alloc in tables.allocs() {
        state.queue.replace_alloc(None, Some(alloc));
    }
    for row in tables.jobs() {
        if let Some(parent) = row.job.parent_key().filter(|_| row.is_running_child()) {
            state.queue.count_child(&parent, true);
        }
        if row.awaits_start() {
            state.queue.backlogs.count_waiting(&row.job.namespace, Sign::Plus);
        }
        if tables.has_shrunk(row) {
            state.queue.shrunk_jobs.insert(row.job.key());
        }
    }
    for (version, job) in &tables.versions {
        state.queue.backlogs.count_version(job, Sign::Plus);
        if let Some(submission) = tables.submissions.get(version) {
            state.queue.backlogs.count_submission(job, submission, Sign::Plus);
        }
    }
}

/// The index equals one that is computed from the tables.
///
/// Lines are not compared: an evaluation keeps its line while its job changes, until the next one supersedes it.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let mut rebuilt = state.clone();
    rebuild(&mut rebuilt);
    let tickets = |index: &QueueIndex| -> BTreeSet<EvalId> {
        index.lines.values().flat_map(|line| &line.tickets).map(|(_, id)| *id).collect()
    };
    let (kept, made) = (&state.queue, &rebuilt.queue);
    for (part, is_right) in [
        ("evaluations", tickets(kept) == tickets(made) && kept.len() == made.len()),
        ("reservations", kept.holders == made.holders),
        ("backlogs", kept.backlogs == made.backlogs),
        ("loads", kept.loads == made.loads),
        ("batch allocations", kept.batch_allocs == made.batch_allocs),
        ("running children", kept.running_children == made.running_children),
    ] {
        if !is_right {
            breaches.push(format!("the queue is wrong about its {part}: it is {kept:?}, but should be {made:?}"));
        }
    }
}
