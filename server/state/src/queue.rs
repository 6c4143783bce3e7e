//! The index of the queue: the evaluations that wait for their turn, in lines.
//!
//! Derived from evaluations, jobs and allocations; not part of snapshots. The scheduler's queue tries only the first of
//! each line, so its cost depends on the number of lines, not on their lengths.

use std::hash::{DefaultHasher, Hasher as _};
use std::io;

use imbl::{OrdMap, OrdSet};
use orch_model::evaluation::EvalStatus;
use orch_model::queue::Level;
use orch_model::quota::QuotaUsage;
use orch_model::{AllocId, Allocation, EvalId, Evaluation, JobId, JobKey, Namespace, NodeId, StateIndex};

pub use crate::backlog::Backlog;
use crate::backlog::Backlogs;
use crate::row::JobRow;

/// Names a line: waiting jobs of which none fits if the first does not.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LineKey {
    pub namespace: Namespace,
    pub level: Level,
    pub kind: LineKind,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum LineKind {
    /// Batch jobs that have not started, by a hash of all that decides where they fit.
    Shared(u64),
    /// A job whose allocations or volumes have a say, too.
    Own(JobId),
}

/// A place in a line: the index at which the job was submitted, and its evaluation.
pub type Ticket = (StateIndex, EvalId);

/// The evaluations of a line, oldest job first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Line {
    pub tickets: OrdSet<Ticket>,
    /// The tickets of pending evaluations, whose submitters wait to hear whether there is room.
    pub unanswered: OrdSet<Ticket>,
}

/// Resources that the allocations of a namespace hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamespaceLoad {
    pub cpu: u64,
    pub memory: u64,
    pub devices: u64,
    /// The part of its batch work in a quota, and the number of those allocations.
    pub batch_quota: QuotaUsage,
    pub batch_allocs: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    line: LineKey,
    submitted: StateIndex,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct QueueIndex {
    pub(crate) lines: OrdMap<LineKey, Line>,
    entries: OrdMap<EvalId, Entry>,
    pub(crate) backlogs: Backlogs,
    /// The services of which a version has asked for less than the last stable one. They stay until their next version.
    pub(crate) shrunk_jobs: OrdSet<JobKey>,
    /// The evaluations with a reservation.
    pub(crate) holders: OrdSet<EvalId>,
    pub(crate) loads: OrdMap<Namespace, NamespaceLoad>,
    /// The allocations of batch work that hold resources.
    pub(crate) batch_allocs: OrdSet<(NodeId, AllocId)>,
    /// By parent: the number of its children that count against `max_running`.
    pub(crate) running_children: OrdMap<JobKey, u32>,
}

impl QueueIndex {
    pub(crate) fn line_of(&self, eval: &EvalId) -> Option<&LineKey> {
        self.entries.get(eval).map(|entry| &entry.line)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds an evaluation that is not in the index. `row` is `None` if its job was purged.
    pub(crate) fn add_eval(&mut self, eval: &Evaluation, row: Option<&JobRow>) {
        let entry = match row {
            Some(row) => Entry::of_job(row),
            None => Entry::of_purged_job(eval),
        };
        let line = self.lines.entry(entry.line.clone()).or_default();
        line.tickets.insert((entry.submitted, eval.id));
        if eval.status == EvalStatus::Pending {
            line.unanswered.insert((entry.submitted, eval.id));
        }

        if eval.reservation().is_some() {
            self.holders.insert(eval.id);
        }
        self.entries.insert(eval.id, entry);
    }

    pub(crate) fn remove_eval(&mut self, id: &EvalId) {
        let Some(entry) = self.entries.remove(id) else { return };
        self.holders.remove(id);
        if let Some(line) = self.lines.get_mut(&entry.line) {
            line.tickets.remove(&(entry.submitted, *id));
            line.unanswered.remove(&(entry.submitted, *id));
            if line.tickets.is_empty() {
                self.lines.remove(&entry.line);
            }
        }
    }

    /// Follows an allocation that was added, changed or removed.
    pub(crate) fn replace_alloc(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        let holds = |alloc: Option<&Allocation>| alloc.is_some_and(Allocation::holds_resources);
        let is_live = |alloc: Option<&Allocation>| alloc.is_some_and(|alloc| !alloc.is_terminal());
        let has_same_version = old.zip(new).is_some_and(|(old, new)| old.job.version == new.job.version);
        if has_same_version && holds(old) == holds(new) && is_live(old) == is_live(new) {
            return;
        }
        if let Some(old) = old {
            self.subtract_alloc(old);
        }
        if let Some(new) = new {
            self.add_alloc(new);
        }
    }

    fn add_alloc(&mut self, alloc: &Allocation) {
        let load = self.loads.entry(alloc.job.namespace.clone()).or_default();
        if alloc.holds_resources() {
            load.cpu += u64::from(alloc.usage.cpu.0);
            load.memory += alloc.usage.memory.0;
            load.devices += alloc.devices.len() as u64;
            if alloc.job.is_batch() {
                self.batch_allocs.insert((alloc.node_id, alloc.id));
            }
        }
        if let Some(usage) = batch_quota_usage(alloc) {
            load.batch_quota.add(&usage);
            load.batch_allocs += 1;
        }
        if *load == NamespaceLoad::default() {
            self.loads.remove(&alloc.job.namespace);
        }
    }

    fn subtract_alloc(&mut self, alloc: &Allocation) {
        if alloc.job.is_batch() {
            self.batch_allocs.remove(&(alloc.node_id, alloc.id));
        }
        let Some(load) = self.loads.get_mut(&alloc.job.namespace) else { return };
        if alloc.holds_resources() {
            load.cpu = load.cpu.saturating_sub(u64::from(alloc.usage.cpu.0));
            load.memory = load.memory.saturating_sub(alloc.usage.memory.0);
            load.devices = load.devices.saturating_sub(alloc.devices.len() as u64);
        }
        if let Some(usage) = batch_quota_usage(alloc) {
            load.batch_quota.subtract(&usage);
            load.batch_allocs = load.batch_allocs.saturating_sub(1);
        }
        if *load == NamespaceLoad::default() {
            self.loads.remove(&alloc.job.namespace);
        }
    }

    /// Counts a child that has begun or ceased to run.
    pub(crate) fn count_child(&mut self, parent: &JobKey, runs: bool) {
        let count = self.running_children.entry(parent.clone()).or_default();
        *count = if runs { count.saturating_add(1) } else { count.saturating_sub(1) };
        if *count == 0 {
            self.running_children.remove(parent);
        }
    }
}

fn batch_quota_usage(alloc: &Allocation) -> Option<QuotaUsage> {
    if alloc.is_terminal() || !alloc.job.is_batch() {
        return None;
    }
    alloc.task_group().map(QuotaUsage::of)
}

impl Entry {
    fn of_job(row: &JobRow) -> Self {
        let job = &row.job;
        let level = Level::of(job);
        let kind = if shares_line(row) { LineKind::Shared(hash_of_needs(row)) } else { LineKind::Own(job.id.clone()) };
        Self { line: LineKey { namespace: job.namespace.clone(), level, kind }, submitted: job.job_modify_index }
    }

    fn of_purged_job(eval: &Evaluation) -> Self {
        let level = Level { priority: eval.priority.into(), is_service: false };
        let line = LineKey { namespace: eval.namespace.clone(), level, kind: LineKind::Own(eval.job_id.clone()) };
        Self { line, submitted: eval.job_modify_index }
    }
}

fn shares_line(row: &JobRow) -> bool {
    let job = &row.job;
    // Claims on volumes outlast a job, and so may bind a new job of the same name.
    let may_have_claims = job.parent_id.is_empty() && job.task_groups.iter().any(|group| !group.volumes.is_empty());
    job.is_batch() && !job.runs_on_every_node() && !job.stop && !row.has_had_allocs() && !may_have_claims
}

/// A hash of all that decides whether a job without allocations may start, and where it fits.
fn hash_of_needs(row: &JobRow) -> u64 {
    let job = &row.job;
    let mut sink = JsonSink::of(&(&job.parent_id, &job.queue, job.all_at_once, &row.progress.gates));
    sink.add(&(&job.node_pool, &job.datacenters, &job.constraints));
    for group in &job.task_groups {
        sink.add(&(group.count, &group.constraints, &group.networks, &group.volumes));
        sink.add(&(&group.ephemeral_disk, group.max_run_duration));
        for task in &group.tasks {
            sink.add(&(&task.driver, &task.constraints, &task.resources, &task.lifecycle, &task.volume_mounts));
        }
    }
    sink.hasher.finish()
}

/// The hash of values as JSON.
#[derive(Default)]
struct JsonSink {
    hasher: DefaultHasher,
}

impl JsonSink {
    fn of(value: &impl serde::Serialize) -> Self {
        let mut sink = Self::default();
        sink.add(value);
        sink
    }

    fn add(&mut self, value: &impl serde::Serialize) {
        serde_json::to_writer(self, value).expect("jobs are stored as JSON, and writing to the sink cannot fail");
    }
}

impl io::Write for JsonSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.hasher.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
