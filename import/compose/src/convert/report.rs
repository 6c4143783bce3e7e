//! The warnings and refusals of a translation.

use std::collections::BTreeMap;

use orch_hcl::{Severity, Source};
use orch_import::{Fate, Message, Place, Problem};

use super::ConvertOptions;
use super::fates;
use crate::item::{Item, Value};
use crate::schema::{Shape, Shown, is_extension};

/// Of each severity.
const MAX_MESSAGES: usize = 100;

pub(super) struct Report<'a> {
    options: &'a ConvertOptions,
    /// By place and message, because an anchor that many services use gives its message once.
    findings: BTreeMap<(Place, String), (Severity, Option<String>)>,
}

impl<'a> Report<'a> {
    pub(super) fn new(options: &'a ConvertOptions) -> Self {
        Self { options, findings: BTreeMap::new() }
    }

    /// The program runs as before, although `key` does not do what it does under Compose.
    pub(super) fn warn(&mut self, key: &str, place: Place, reason: impl AsRef<str>) {
        let is_refused = self.options.is_strict && !self.is_ignored(key);
        self.add(if is_refused { Severity::Error } else { Severity::Warning }, key, place, reason.as_ref(), None);
    }

    /// The translation goes on without `key`, which the user can accept with `-ignore`.
    pub(super) fn refuse(&mut self, key: &str, place: Place, reason: impl AsRef<str>) {
        if self.is_ignored(key) {
            return self.add(Severity::Warning, key, place, reason.as_ref(), None);
        }
        self.add(Severity::Error, key, place, reason.as_ref(), Some(format!("to go on without it: -ignore {key}")));
    }

    /// There is no job without `key`.
    pub(super) fn fail(&mut self, key: &str, place: Place, reason: impl AsRef<str>) {
        self.add(Severity::Error, key, place, reason.as_ref(), None);
    }

    fn is_ignored(&self, key: &str) -> bool {
        self.options.ignored.iter().any(|ignored| ignored == key)
    }

    fn add(&mut self, severity: Severity, key: &str, place: Place, reason: &str, help: Option<String>) {
        self.findings.insert((place, format!("`{key}`: {reason}")), (severity, help));
    }

    /// Reports each key that the translation has left in `record`. `parent` is the key of the record, or empty.
    pub(super) fn leftovers(&mut self, parent: &str, record: &Item, shape: Shape) {
        match shape {
            Shape::List(element, _) => record.list().iter().for_each(|item| self.leftovers(parent, item, *element)),
            Shape::Named(entry) => record.entries().for_each(|(_, item)| self.leftovers(parent, item, *entry)),
            Shape::Record(_, keys) => {
                for (name, item) in record.entries().filter(|(name, _)| !is_extension(name)) {
                    let Some(key) = keys.iter().find(|key| key.name == name) else { continue };
                    let is_set = !item.is_zero() || key.shown == Shown::IfSet && item.value != Value::Null;
                    let path = if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") };
                    match fates::of(&path).filter(|_| is_set) {
                        Some((Fate::Warned, reason)) => {
                            self.warn(&path, item.place, format!("it has no effect: {reason}"))
                        }
                        Some((Fate::Refused, reason)) => self.refuse(&path, item.place, reason),
                        Some((Fate::Translated, _)) | None if is_set => self.leftovers(&path, item, key.shape),
                        Some((Fate::NoEffect | Fate::Translated, _)) | None => {}
                    }
                }
            }
            _ => self.refuse(parent, record.place, "it cannot be translated here"),
        }
    }

    /// The messages in the order of the files, and whether one of them is an error.
    pub(super) fn finish(self, sources: &[Source]) -> (Vec<Message>, bool) {
        let mut counts = [0, 0];
        let mut messages = Vec::new();
        for ((place, message), (severity, help)) in self.findings {
            let count = &mut counts[usize::from(severity == Severity::Error)];
            *count += 1;
            if *count <= MAX_MESSAGES {
                messages.push(Problem { place: Some(place), message, help }.describe(severity, sources));
            }
        }
        (messages, counts[1] > 0)
    }
}
