//! Errors and warnings, each with the path of its field in the job.

use std::cmp::Ordering;
use std::fmt;

use crate::job::MAX_JOB_NAME;

/// The most errors that a report lists, and the most warnings.
const MAX_FINDINGS: usize = 100;
/// The most bytes of a finding. Longer ones quote a value, of which the middle is left out.
const MAX_MESSAGE: usize = 4096;

/// One step on the path from a job to a field, named as in the job specification.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// A block and its label; the label is empty if the block has none.
    Block(&'static str, String),
    /// One of several unlabelled blocks of the same name, with its index from 0.
    Nth(&'static str, usize),
    /// An attribute.
    Attr(&'static str),
    /// A key in a block without a schema, such as `config`. It locates an error, and is not shown: the message names it.
    Key(String),
}

impl Step {
    /// A block with as much of its label as a name may have, because the path of each field in it has a copy.
    pub fn block(name: &'static str, label: &str) -> Self {
        Self::Block(name, label[..label.floor_char_boundary(MAX_JOB_NAME)].to_owned())
    }
}

/// Path from the job to a field, shown as `group "web" > task "app" > resources.cpu`. The empty path is the job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct FieldPath(pub Vec<Step>);

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("job");
        }
        let mut previous_is_plain = false;
        for (i, step) in self.0.iter().enumerate() {
            if i > 0 && !matches!(step, Step::Key(_)) {
                f.write_str(if previous_is_plain { "." } else { " > " })?;
            }
            match step {
                Step::Block(name, label) if label.is_empty() => f.write_str(name)?,
                Step::Block(name, label) => write!(f, "{name} {label:?}")?,
                Step::Nth(name, index) => write!(f, "{name}[{index}]")?,
                Step::Attr(name) => f.write_str(name)?,
                Step::Key(_) => {}
            }
            previous_is_plain = !matches!(step, Step::Block(_, label) if !label.is_empty());
        }
        Ok(())
    }
}

/// An error in one field of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// Path of the field.
    pub path: FieldPath,
    /// What is wrong and what to write instead.
    pub message: String,
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.message)
    }
}

impl std::error::Error for FieldError {}

/// The result of [`validate`](super::validate).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The job is refused if there are any.
    pub errors: Vec<FieldError>,
    /// Features unknown to this build that a newer server may support; always empty without [`servers_decide`].
    ///
    /// [`servers_decide`]: super::AdmissionContext::servers_decide
    pub doubts: Vec<FieldError>,
    /// Advice for the submitter; it does not prevent registration.
    pub warnings: Vec<String>,
}

/// Adds a finding, or at the limit the finding `omitted`, which says once that the list is cut.
fn push_within_limit<T>(findings: &mut Vec<T>, finding: T, omitted: impl FnOnce() -> T) {
    match findings.len().cmp(&MAX_FINDINGS) {
        Ordering::Less => findings.push(finding),
        Ordering::Equal => findings.push(omitted()),
        Ordering::Greater => {}
    }
}

fn shortened(message: String) -> String {
    if message.len() <= MAX_MESSAGE {
        return message;
    }
    let end = MAX_MESSAGE / 2;
    let start = message.len() - MAX_MESSAGE / 2;
    format!("{}…{}", &message[..message.floor_char_boundary(end)], &message[message.ceil_char_boundary(start)..])
}

fn omitted_errors() -> FieldError {
    FieldError { path: FieldPath::default(), message: format!("only the first {MAX_FINDINGS} errors are listed") }
}

impl Report {
    pub(super) fn refuse(&mut self, error: FieldError) {
        push_within_limit(&mut self.errors, FieldError { message: shortened(error.message), ..error }, omitted_errors);
    }

    pub(super) fn doubt(&mut self, error: FieldError) {
        push_within_limit(&mut self.doubts, FieldError { message: shortened(error.message), ..error }, omitted_errors);
    }

    pub(super) fn warn(&mut self, warning: String) {
        push_within_limit(&mut self.warnings, shortened(warning), || {
            format!("only the first {MAX_FINDINGS} warnings are listed")
        });
    }

    /// The report within the limits on the number and the length of findings, after others have added theirs.
    #[must_use]
    pub fn limited(self) -> Self {
        let mut limited = Self { doubts: self.doubts, ..Self::default() };
        self.errors.into_iter().for_each(|error| limited.refuse(error));
        self.warnings.into_iter().for_each(|warning| limited.warn(warning));
        limited
    }

    /// Whether there are no errors, so that the job may be registered.
    pub fn is_accepted(&self) -> bool {
        self.errors.is_empty()
    }

    /// All warnings as one text: `N warning(s):`, then one line each. Empty without warnings.
    pub fn warnings_text(&self) -> String {
        if self.warnings.is_empty() {
            return String::new();
        }
        let lines = self.warnings.iter().map(|warning| format!("* {warning}")).collect::<Vec<_>>();
        format!("{} warning(s):\n\n{}", self.warnings.len(), lines.join("\n"))
    }
}

/// All errors as one text: `N error(s) occurred:`, then one line each.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} error(s) occurred:", self.errors.len())?;
        for error in &self.errors {
            write!(f, "\n\t* {error}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Report {}
