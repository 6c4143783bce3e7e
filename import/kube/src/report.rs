//! The warnings and refusals of a command.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use orch_documents::tree::Position;
use orch_hcl::{Diagnostic, Severity};
use orch_import::{Message, Place};

use crate::object::{File, Object, Settings};

/// Of each severity.
const MAX_MESSAGES: usize = 100;
/// What a translation may copy and search through. Many workloads may each use many objects, so sizes multiply.
const MAX_WORK_BYTES: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    pub(crate) message: String,
    pub(crate) help: Option<String>,
}

impl Finding {
    pub(crate) fn error(message: String) -> Self {
        Self { severity: Severity::Error, message, help: None }
    }
}

/// The first place of a message, and the number of further ones.
#[derive(Debug)]
struct Entry {
    place: Place,
    message: Message,
    repeats: usize,
}

#[derive(Debug)]
pub(crate) struct Report {
    is_strict: bool,
    /// By their text, because a chart has the same field in each of its workloads.
    warnings: RefCell<BTreeMap<String, Entry>>,
    errors: RefCell<BTreeMap<String, Entry>>,
    work: Cell<usize>,
}

/// `-ignore Ingress` covers `Ingress.annotations`, and `*` covers all.
fn is_ignored(settings: &Settings, key: &str) -> bool {
    let covers = |ignored: &String| {
        key.strip_prefix(ignored.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    settings.ignored.iter().any(|ignored| ignored == "*" || covers(ignored))
}

impl Report {
    pub(crate) fn new(is_strict: bool) -> Self {
        Self { is_strict, warnings: RefCell::default(), errors: RefCell::default(), work: Cell::new(0) }
    }

    pub(crate) fn warning(&self, message: String, settings: &Settings, key: &str) -> Finding {
        let severity = if self.is_strict && !is_ignored(settings, key) { Severity::Error } else { Severity::Warning };
        Finding { severity, message, help: None }
    }

    pub(crate) fn refusal(message: String, settings: &Settings, key: &str) -> Finding {
        if is_ignored(settings, key) {
            return Finding { severity: Severity::Warning, message, help: None };
        }
        Finding { help: Some(format!("to go on without it: -ignore {key}")), ..Finding::error(message) }
    }

    /// An error that has no place.
    pub(crate) fn fail(&self, message: String) {
        let describe = || Message::General(Severity::Error, message.clone());
        self.insert(Severity::Error, message.clone(), Place::default(), describe);
    }

    pub(crate) fn add(&self, file: &File, position: Position, finding: Finding) {
        let Finding { severity, message, help } = finding;
        let line = position.line;
        self.insert(severity, message.clone(), Place { file: file.number, position }, || {
            let is_secret = file.secret_lines.iter().any(|lines| lines.contains(&line));
            Message::Located(Box::new(Diagnostic {
                severity,
                message,
                help,
                file: file.source.name().to_owned(),
                line,
                column: position.column.max(1),
                source_line: if is_secret { String::new() } else { file.source.line(line).to_owned() },
                length: position.length.max(1),
                notes: Vec::new(),
            }))
        });
    }

    /// Of an object that an earlier command has stored, only errors are reported: that command has shown its warnings.
    pub(crate) fn add_for(&self, object: &Object, position: Position, finding: Finding) {
        match &object.file {
            Some(file) => self.add(file, position, finding),
            None if finding.severity == Severity::Warning => {}
            None => {
                let help = finding.help.map(|help| format!("; apply it again {help}")).unwrap_or_default();
                self.fail(format!("{}, as applied earlier: {}{help}", object.id, finding.message));
            }
        }
    }

    fn insert(&self, severity: Severity, text: String, place: Place, describe: impl FnOnce() -> Message) {
        let mut entries =
            if severity == Severity::Error { self.errors.borrow_mut() } else { self.warnings.borrow_mut() };
        if let Some(entry) = entries.get_mut(&text) {
            entry.repeats += usize::from(entry.place != place);
        } else if entries.len() < MAX_MESSAGES {
            entries.insert(text, Entry { place, message: describe(), repeats: 0 });
        }
    }

    /// Accounts for work before it is done. Returns whether it may be done.
    pub(crate) fn spend(&self, bytes: usize) -> bool {
        self.work.set(self.work.get().saturating_add(bytes));
        let is_within = self.work.get() <= MAX_WORK_BYTES;
        if !is_within && self.work.get() - bytes <= MAX_WORK_BYTES {
            let limit = MAX_WORK_BYTES >> 20;
            self.fail(format!("the jobs would have more than {limit} MiB, with all that they copy from other objects"));
        }
        is_within
    }

    pub(crate) fn has_errors(&self) -> bool {
        !self.errors.borrow().is_empty()
    }

    /// The warnings in the order of the files; or, if there is an error, the errors after them.
    pub(crate) fn finish(&self) -> Result<Vec<Message>, Vec<Message>> {
        let has_errors = self.has_errors();
        let mut messages = Vec::new();
        for entries in [&self.warnings, &self.errors] {
            let mut entries: Vec<Entry> = entries.take().into_values().collect();
            entries.sort_by_key(|entry| entry.place);
            messages.extend(entries.into_iter().map(|Entry { mut message, repeats, .. }| {
                if let Message::Located(diagnostic) = &mut message {
                    let places = if repeats == 1 { "place" } else { "places" };
                    diagnostic.notes.extend((repeats > 0).then(|| format!("the same in {repeats} more {places}")));
                }
                message
            }));
        }
        if has_errors { Err(messages) } else { Ok(messages) }
    }
}
