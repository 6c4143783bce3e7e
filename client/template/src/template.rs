//! Description of a task's template.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// A template of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    /// Source of the template text.
    pub source: Source,
    /// Path of the rendered file: relative to the task directory, or absolute, either on the host or as the task sees
    /// it (`/alloc/…`, `/local/…`).
    pub destination: PathBuf,
    /// Left delimiter of actions; empty for `{{`.
    pub left_delim: String,
    /// Right delimiter of actions; empty for `}}`.
    pub right_delim: String,
    /// Mode of the file. Setuid, setgid and sticky bits are ignored.
    pub perms: u32,
    /// Owner of the file; by default the agent's user.
    pub uid: Option<u32>,
    /// Group of the file; by default the agent's group.
    pub gid: Option<u32>,
    /// Whether the file holds environment variables of the task, as `KEY=VALUE` lines.
    pub env: bool,
    /// Makes access to a missing map key an error. By default it renders as `<no value>`.
    pub error_on_missing_key: bool,
    /// Renders the template only once, ignoring later changes.
    pub once: bool,
    /// How long to collect changes before rendering again; by default the setting of the manager.
    pub wait: Option<Wait>,
}

impl Template {
    /// A template with default delimiters, mode 0644 and no options.
    pub fn new(source: Source, destination: impl Into<PathBuf>) -> Self {
        Self {
            source,
            destination: destination.into(),
            left_delim: String::new(),
            right_delim: String::new(),
            perms: 0o644,
            uid: None,
            gid: None,
            env: false,
            error_on_missing_key: false,
            once: false,
            wait: None,
        }
    }

    /// Identifies the template in errors and logs.
    pub(crate) fn name(&self) -> &Path {
        &self.destination
    }
}

/// Source of a template's text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The text itself.
    Inline(String),
    /// A file in the sandbox, read before the first rendering.
    File(PathBuf),
}

/// How long to collect changes before a template is rendered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// Render after this time without further changes.
    pub min: Duration,
    /// Render at the latest this long after the first change. At least `min`.
    pub max: Duration,
}
