//! Risks: what a job may do only on request, although earlier releases have admitted it.
//!
//! Admission refuses only the risks that a job adds to the stored one, so a job that runs stays editable. Starts, reverts,
//! replacements and launches use stored versions, which keep their risks. Only a job that has begun to write to their volume
//! in the meantime is new to them. The overview lists the risks of stored jobs.
//!
//! A new kind of risk is a function in a file beside this one, and a line in [`FINDERS`].

mod empty_mounts;
mod permissions;
mod relay_user;
mod second_writer;
mod service_copies;
mod writers;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

use orch_model::admission::{FieldError, FieldPath, Step};
use orch_model::driver::Permission;
use orch_model::job::{JobStatus, Task, TaskGroup};
use orch_model::{Job, StateIndex};
use orch_state::State;

use self::writers::Writers;

/// Each adds the risks of one kind that a valid job has, whether or not it is stopped.
///
/// The overview calls them for every job. So they return at once if a job has nothing of their kind, and take what
/// they need of other jobs from an index in the [`Survey`].
const FINDERS: &[fn(&Survey<'_>, &Job, &mut Vec<Risk>)] =
    &[second_writer::find, empty_mounts::find, relay_user::find, permissions::find, service_copies::find];

/// Something in a job that admission refuses if it is new.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Risk {
    /// The kind in a few words, as the title of a problem.
    pub title: &'static str,
    /// The field, and a message with the line to write.
    pub error: FieldError,
    /// With the title and the field's path, it identifies the risk in other versions of the job.
    subject: String,
    /// How large the risk is, such as a number of writers. A risk that has grown is new.
    extent: i64,
}

impl Risk {
    fn new(title: &'static str, path: FieldPath, subject: String, message: String) -> Self {
        Self { title, error: FieldError { path, message }, subject, extent: 1 }
    }

    fn identity(&self) -> (&'static str, &FieldPath, &str) {
        (self.title, &self.error.path, &self.subject)
    }
}

/// The path of an attribute of a task.
fn path_in_task(group: &TaskGroup, task: &Task, attribute: &'static str) -> FieldPath {
    FieldPath(vec![Step::block("group", &group.name), Step::block("task", &task.name), Step::Attr(attribute)])
}

/// Finds the risks of jobs in one state. Its indexes are built at their first use, and serve all jobs.
pub struct Survey<'s> {
    state: &'s State,
    /// The job of a submission. The indexes need only what concerns it.
    submitted: Option<&'s Job>,
    writers: OnceCell<Writers<'s>>,
    /// While a version that no longer runs is surveyed: when it last did. Only the writers of that time are its rivals.
    as_of: Cell<Option<StateIndex>>,
    /// By the name of a driver.
    denied_everywhere: RefCell<BTreeMap<(String, Permission), bool>>,
}

impl std::fmt::Debug for Survey<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Survey").finish_non_exhaustive()
    }
}

impl<'s> Survey<'s> {
    pub const fn new(state: &'s State) -> Self {
        Self {
            state,
            submitted: None,
            writers: OnceCell::new(),
            as_of: Cell::new(None),
            denied_everywhere: RefCell::new(BTreeMap::new()),
        }
    }

    /// All risks of a job, as if it were submitted for the first time.
    pub fn risks(&self, job: &Job) -> Vec<Risk> {
        let mut risks = Vec::new();
        for find in FINDERS {
            find(self, job, &mut risks);
        }
        risks
    }

    fn writers(&self) -> &Writers<'s> {
        self.writers.get_or_init(|| Writers::of_cluster(self.state, self.submitted))
    }
}

/// The risks of a submitted job.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The job is refused if there are any.
    pub added: Vec<Risk>,
    /// The risks that the job has had before.
    pub kept: Vec<Risk>,
}

impl Verdict {
    /// Whether the judged job writes to a volume without an `access_mode`, and keeps no second writer from earlier times.
    pub(crate) fn is_sole_writer(&self, job: &Job) -> bool {
        let has_unstated = writers::Writer::all_of(job).any(|writer| writer.request.access_mode.is_empty());
        has_unstated && self.kept.iter().all(|risk| risk.title != second_writer::TITLE)
    }
}

/// Compares the risks of a valid job with those of the stored job, and of the version that its source has last written.
pub fn judge(state: &State, job: &Job) -> Verdict {
    judge_beside(state, job, None)
}

/// The risks that a stored version would get by a revert, and has not had while it ran.
pub fn added_by_revert(state: &State, version: &Job) -> Vec<Risk> {
    if version.stop {
        return Vec::new();
    }
    judge_beside(state, version, Some(version)).added
}

/// The risk of a forced launch while another launch of the job runs.
pub fn added_by_forced_launch(state: &State, job: &Job) -> Option<Risk> {
    let is_running = state.children_of(&job.key()).any(|child| child.status != JobStatus::Dead);
    second_writer::of_forced_launch(job).filter(|_| is_running)
}

/// When a stored version has stopped running; `None` if it runs.
fn end_of(state: &State, version: &Job) -> Option<StateIndex> {
    let key = version.key();
    let versions = || state.job_versions(&key);
    // A stop is a version of its own.
    let running = versions().filter(|job| job.version <= version.version && !job.stop).last();
    let Some(running) = running else { return Some(version.job_modify_index) };
    if let Some(next) = versions().find(|job| job.version > running.version) {
        return Some(next.job_modify_index);
    }
    let row = state.job_row(&key)?;
    let last_alloc = || state.allocs_of_job(&key).map(|alloc| alloc.create_index).max();
    writers::has_ended(row).then(|| last_alloc().unwrap_or_default().max(version.job_modify_index))
}

/// `reverted` is a further version whose risks are kept.
fn judge_beside(state: &State, job: &Job, reverted: Option<&Job>) -> Verdict {
    let survey = Survey { submitted: Some(job), ..Survey::new(state) };
    let risks = survey.risks(job);
    if risks.is_empty() {
        return Verdict::default();
    }
    let key = job.key();
    // A source writes its unchanged job again after the job was scaled, edited by hand or collected.
    let of_source = state
        .ownership(&key)
        .filter(|managed| managed.app.kind.is_git())
        .and_then(|managed| managed.applied.as_ref())
        .map(|applied| &applied.job);
    let mut former = Vec::new();
    let versions = state.job(&key).map(AsRef::as_ref).into_iter().chain(reverted);
    let with_ends = versions.map(|version| (version, end_of(state, version)));
    for (stored, end) in with_ends.chain(of_source.map(|job| (job.as_ref(), None))) {
        survey.as_of.set(end);
        // A mode that an early release has filled in is no statement that this submission withdraws.
        let mut stored = Job::clone(stored);
        stored.word_volumes_like(job, |stored, sent| sent.omits_modes_of(stored));
        former.extend(survey.risks(&stored));
    }
    former.sort_by_key(|risk| risk.extent);
    let largest: BTreeMap<_, _> = former.iter().map(|risk| (risk.identity(), risk.extent)).collect();
    let is_kept = |risk: &Risk| largest.get(&risk.identity()).is_some_and(|extent| risk.extent <= *extent);
    let (kept, added) = risks.into_iter().partition(is_kept);
    Verdict { added, kept }
}
