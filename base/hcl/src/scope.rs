//! The environment of an evaluation: names with their values, file access, and a budget of work.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::Span;
use crate::confinement::Confinement;
use crate::value::Value;

/// Budget shared by all evaluations in a scope and those derived from it, in evaluation steps and bytes of values.
const BUDGET: u64 = 64 << 20;

/// Error message when the budget is exhausted.
pub(crate) const OVER_BUDGET: &str =
    "evaluating this document takes too much work or memory: the limit is 64 MiB of values";

/// Treatment of undefined root names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownRoots {
    /// `attr.kernel.name` evaluates to the string `${attr.kernel.name}`, to be interpolated later.
    KeepLiteral,
    /// `"${name}"` stays as it is, but `name` without quotes fails.
    KeepInQuotes,
    /// The evaluation fails.
    Error,
}

/// Access of functions such as `file` to the file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileAccess {
    /// Calls of these functions fail.
    Disabled,
    /// All files; relative paths are resolved against this directory.
    Base(PathBuf),
    /// Only some files.
    Confined(Confinement),
}

/// The names visible to an expression. Cheap to clone and to extend.
///
/// Derived scopes share the settings and the evaluation budget.
#[derive(Debug, Clone)]
pub struct Scope {
    unknown: UnknownRoots,
    files: Arc<FileAccess>,
    budget: Arc<AtomicU64>,
    /// A warning about the expression that is being evaluated.
    warning: Arc<Mutex<Option<(Span, String)>>>,
    innermost: Option<Arc<Binding>>,
}

#[derive(Debug)]
struct Binding {
    name: String,
    value: Value,
    outer: Option<Arc<Binding>>,
}

impl Scope {
    /// Creates a scope without names.
    pub fn new(unknown: UnknownRoots, files: FileAccess) -> Self {
        Self {
            unknown,
            files: Arc::new(files),
            budget: Arc::new(AtomicU64::new(BUDGET)),
            warning: Arc::default(),
            innermost: None,
        }
    }

    /// Derives a scope without names, in which an undefined name is an error.
    #[must_use]
    pub fn without_names(&self) -> Self {
        Self { unknown: UnknownRoots::Error, innermost: None, ..self.clone() }
    }

    /// Derives a scope with one more name, which shadows an existing one.
    #[must_use]
    pub fn with(&self, name: impl Into<String>, value: Value) -> Self {
        let binding = Binding { name: name.into(), value, outer: self.innermost.clone() };
        Self { innermost: Some(Arc::new(binding)), ..self.clone() }
    }

    /// The value of a root name.
    pub fn get(&self, name: &str) -> Option<&Value> {
        let mut binding = self.innermost.as_deref();
        while let Some(current) = binding {
            if current.name == name {
                return Some(&current.value);
            }
            binding = current.outer.as_deref();
        }
        None
    }

    /// All names, innermost first.
    pub(crate) fn names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        let mut binding = self.innermost.as_deref();
        while let Some(current) = binding {
            names.push(current.name.as_str());
            binding = current.outer.as_deref();
        }
        names
    }

    pub(crate) fn unknown_roots(&self) -> UnknownRoots {
        self.unknown
    }

    pub(crate) fn files(&self) -> &FileAccess {
        &self.files
    }

    pub(crate) fn warn(&self, span: Span, message: String) {
        *self.warning.lock() = Some((span, message));
    }

    /// The result of an evaluation in this scope, with its last warning.
    pub(crate) fn with_warning<T>(&self, evaluate: impl FnOnce() -> T) -> (T, Option<(Span, String)>) {
        *self.warning.lock() = None;
        (evaluate(), self.warning.lock().take())
    }

    /// The part of the budget that is used. It includes the size of all values that were created.
    pub fn spent(&self) -> usize {
        usize::try_from(BUDGET - self.budget.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
    }

    /// Deducts `cost` from the budget; false if it is exhausted.
    ///
    /// Nothing is left after a refusal, because finding the cost was work too, and `try` would repeat it.
    pub(crate) fn charge(&self, cost: usize) -> bool {
        let cost = u64::try_from(cost).unwrap_or(u64::MAX);
        let deduct = |left: u64| Some(left.saturating_sub(cost));
        self.budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, deduct).is_ok_and(|left| left >= cost)
    }
}
