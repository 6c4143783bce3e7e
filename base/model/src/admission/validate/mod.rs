//! Checks a job against every rule of the job specification and collects all errors.

mod container;
mod dependencies;
mod group;
mod host_volume;
mod job;
mod mesh;
mod multiregion;
mod network;
mod placement;
mod policies;
mod resources;
mod scaling;
mod service;
mod task;
mod task_files;
mod text;
mod volume;
mod wasm;

pub use host_volume::validate_host_volume;
pub use job::check_change;

use super::{AdmissionContext, FieldError, FieldPath, Report, Step, gates};
use crate::job::{Job, JobType};

/// Maximum number of states of all regular expressions of a job.
const MAX_PATTERN_SIZE: usize = 1_000_000;

/// Checks a canonical job; `existing` is the stored job that it would replace.
///
/// Errors are collected, including those for features that are not implemented yet.
pub fn validate(job: &Job, existing: Option<&Job>, ctx: &AdmissionContext<'_>) -> Report {
    let mut report = rules(job, existing, ctx);
    gates::check(job, ctx, &mut report);
    report
}

/// Checks the rules of the job specification, without [`gates`].
pub(super) fn rules(job: &Job, existing: Option<&Job>, ctx: &AdmissionContext<'_>) -> Report {
    let mut checks =
        Checks { job, kind: job.kind(), ctx, path: Vec::new(), pattern_size: 0, report: Report::default() };
    job::check(&mut checks, existing);
    dependencies::check(&mut checks);
    checks.report
}

/// A walk over a job: the path of the current block and the findings so far.
struct Checks<'a> {
    job: &'a Job,
    kind: Option<JobType>,
    ctx: &'a AdmissionContext<'a>,
    path: Vec<Step>,
    /// The states of all regular expressions so far.
    pattern_size: usize,
    report: Report,
}

impl Checks<'_> {
    /// Runs `inside` for a block; `label` is empty if it has none.
    fn block(&mut self, name: &'static str, label: &str, inside: impl FnOnce(&mut Self)) {
        self.within(Step::block(name, label), inside);
    }

    /// Runs `inside` for each of several unlabelled blocks of the same name.
    fn each<T>(&mut self, name: &'static str, blocks: &[T], mut inside: impl FnMut(&mut Self, &T)) {
        for (i, block) in blocks.iter().enumerate() {
            let step = if blocks.len() == 1 { Step::Block(name, String::new()) } else { Step::Nth(name, i) };
            self.within(step, |checks| inside(checks, block));
        }
    }

    fn within(&mut self, step: Step, inside: impl FnOnce(&mut Self)) {
        self.path.push(step);
        inside(self);
        self.path.pop();
    }

    /// Reports an error in the current block.
    fn refuse_block(&mut self, message: impl Into<String>) {
        let path = FieldPath(self.path.clone());
        self.report.refuse(FieldError { path, message: message.into() });
    }

    /// Reports an error in an attribute of the current block.
    fn refuse(&mut self, attribute: &'static str, message: impl Into<String>) {
        self.report.refuse(self.about(attribute, message));
    }

    /// Reports a value unknown to this build: only a doubt if a server, which may be newer, checks the job again.
    fn refuse_unknown(&mut self, attribute: &'static str, message: impl Into<String>) {
        self.report_unknown(self.about(attribute, message));
    }

    /// As [`Self::refuse_unknown`], for a key in the block `block`.
    fn refuse_unknown_key(&mut self, block: &'static str, key: &str, message: String) {
        let mut error = self.about(block, message);
        error.path.0.push(Step::Key(key.to_owned()));
        self.report_unknown(error);
    }

    fn report_unknown(&mut self, error: FieldError) {
        if self.ctx.servers_decide { self.report.doubt(error) } else { self.report.refuse(error) }
    }

    fn about(&self, attribute: &'static str, message: impl Into<String>) -> FieldError {
        let mut path = self.path.clone();
        path.push(Step::Attr(attribute));
        FieldError { path: FieldPath(path), message: message.into() }
    }

    fn refuse_if(&mut self, wrong: bool, attribute: &'static str, message: &str) {
        if wrong {
            self.refuse(attribute, message);
        }
    }

    fn warn(&mut self, message: &str) {
        let path = FieldPath(self.path.clone());
        self.report.warn(format!("{path}: {message}"));
    }

    /// Warns of an attribute of the current block.
    fn warn_of(&mut self, attribute: &'static str, message: &str) {
        self.within(Step::Attr(attribute), |checks| checks.warn(message));
    }

    /// Whether further regular expressions may be parsed. If not, the job is refused already.
    const fn takes_patterns(&self) -> bool {
        self.pattern_size <= MAX_PATTERN_SIZE
    }

    /// Counts the states of regular expressions against the job's limit.
    fn count_patterns(&mut self, attribute: &'static str, size: usize) {
        self.pattern_size += size;
        if !self.takes_patterns() {
            self.refuse(
                attribute,
                format!("all patterns of the job together have more than {MAX_PATTERN_SIZE} states"),
            );
        }
    }

    /// Refuses a text of more than `limit` bytes.
    fn length(&mut self, attribute: &'static str, text: &str, limit: usize) {
        if text.len() > limit {
            self.refuse(attribute, format!("has {} bytes; the limit is {limit}", text.len()));
        }
    }

    /// Refuses a value that is not in `choices`.
    fn choice(&mut self, attribute: &'static str, value: &str, choices: &[&str]) {
        if !choices.contains(&value) {
            let shown: Vec<_> = choices.iter().filter(|choice| !choice.is_empty()).copied().collect();
            self.refuse(attribute, format!("{value:?} is not one of {}", shown.join(", ")));
        }
    }

    /// Refuses duplicate names, each once.
    fn unique<'n>(&mut self, what: &str, names: impl IntoIterator<Item = &'n str>) {
        let mut seen = std::collections::BTreeSet::new();
        let mut reported = std::collections::BTreeSet::new();
        for name in names {
            if !seen.insert(name) && reported.insert(name) {
                self.refuse_block(format!("{what} {name:?} appears more than once"));
            }
        }
    }
}
