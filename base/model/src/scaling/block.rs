//! Typed access to the blocks of a policy, which jobs store as JSON without a schema.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::time::Nanos;

/// The most unknown keys of one block that get a warning.
const MAX_UNKNOWN_KEYS: usize = 10;

/// Why the built-in autoscaler cannot follow a policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PolicyError {
    pub message: String,
    /// Whether a separate autoscaler with plugins may understand the policy.
    pub is_foreign: bool,
}

/// A block, with the keys that were not read yet.
#[derive(Debug)]
pub(super) struct Block<'v> {
    /// The block as messages name it, such as `check "load": `.
    context: String,
    unread: BTreeMap<&'v str, &'v Value>,
}

/// The bodies in a value: HCL writes a block as a list of objects, and JSON files may have a single object.
fn bodies(value: &Value) -> Option<Vec<&Map<String, Value>>> {
    match value {
        Value::Object(body) => Some(vec![body]),
        Value::Array(items) => items.iter().map(Value::as_object).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

impl<'v> Block<'v> {
    pub(super) fn root(entries: &'v BTreeMap<String, Value>) -> Self {
        Self::new(String::new(), entries.iter())
    }

    fn new(context: String, entries: impl Iterator<Item = (&'v String, &'v Value)>) -> Self {
        let given = entries.filter(|(_, value)| !value.is_null());
        Self { context, unread: given.map(|(key, value)| (key.as_str(), value)).collect() }
    }

    /// An error in the key `key`, or with an empty `key` in the block.
    pub(super) fn error(&self, key: &str, problem: &str) -> PolicyError {
        let subject = if key.is_empty() { String::new() } else { format!("`{key}` ") };
        PolicyError { message: format!("{}{subject}{problem}", self.context), is_foreign: false }
    }

    pub(super) fn foreign(&self, key: &str, problem: &str) -> PolicyError {
        PolicyError { is_foreign: true, ..self.error(key, problem) }
    }

    /// Numbers and bools count as text, as in nomad-autoscaler.
    pub(super) fn text(&mut self, key: &str) -> Result<Option<String>, PolicyError> {
        match self.unread.remove(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(value @ (Value::Number(_) | Value::Bool(_))) => Ok(Some(value.to_string())),
            Some(Value::Null | Value::Array(_) | Value::Object(_)) => Err(self.error(key, "must be a single value")),
        }
    }

    pub(super) fn parsed<T>(
        &mut self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, PolicyError> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| self.error(key, &format!("must be {expected}, not {text:?}")))
    }

    pub(super) fn number(&mut self, key: &str) -> Result<Option<f64>, PolicyError> {
        self.parsed(key, "a number", |text| text.parse().ok().filter(|number: &f64| number.is_finite()))
    }

    pub(super) fn count(&mut self, key: &str) -> Result<Option<u32>, PolicyError> {
        self.parsed(key, "a whole number from 0", |text| text.strip_suffix(".0").unwrap_or(text).parse().ok())
    }

    pub(super) fn duration(&mut self, key: &str) -> Result<Option<Nanos>, PolicyError> {
        self.parsed(key, "a duration such as \"30s\"", duration)
    }

    /// The block without a label that may appear at most once.
    pub(super) fn block(&mut self, kind: &str) -> Result<Option<Self>, PolicyError> {
        match self.unread.remove(kind).map(bodies).as_ref().map(Option::as_deref) {
            None => Ok(None),
            Some(Some([body])) => Ok(Some(self.child(kind, None, body))),
            Some(Some(_) | None) => Err(self.error(kind, "must be one block")),
        }
    }

    /// The blocks with one label each, at most `limit` of them.
    pub(super) fn labelled(&mut self, kind: &str, limit: usize) -> Result<Vec<(String, Self)>, PolicyError> {
        let Some(value) = self.unread.remove(kind) else { return Ok(Vec::new()) };
        let unlabelled = || self.error(kind, &format!("must be a block with a name: {kind} \"name\" {{ … }}"));
        let mut found = Vec::new();
        for (label, inner) in bodies(value).ok_or_else(unlabelled)?.into_iter().flatten() {
            for body in bodies(inner).ok_or_else(unlabelled)? {
                if found.len() == limit {
                    return Err(self.error(kind, &format!("appears more than {limit} time(s)")));
                }
                found.push((label.clone(), self.child(kind, Some(label), body)));
            }
        }
        if found.is_empty() { Err(unlabelled()) } else { Ok(found) }
    }

    fn child(&self, kind: &str, label: Option<&str>, body: &'v Map<String, Value>) -> Self {
        let label = label.map(|label| format!(" {label:?}")).unwrap_or_default();
        Self::new(format!("{}{kind}{label}: ", self.context), body.iter())
    }

    pub(super) fn warning(&self, problem: &str) -> String {
        self.error("", problem).message
    }

    /// Warns of the keys that were not read.
    pub(super) fn finish(self, warnings: &mut Vec<String>) {
        warnings.extend(
            self.unread
                .keys()
                .take(MAX_UNKNOWN_KEYS)
                .map(|key| self.error(key, "is unknown, and has no effect").message),
        );
    }
}

pub(super) fn duration(text: &str) -> Option<Nanos> {
    text.parse().ok().filter(|duration| *duration >= Nanos::ZERO)
}
