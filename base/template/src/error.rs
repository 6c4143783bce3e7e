//! Errors of rendering.

use std::path::{Path, PathBuf};

/// Why a template could not be rendered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("template {}{}: {cause}", .template.display(), line_text(*.line))]
pub struct Error {
    /// Name of the template: for a template of a task, its destination.
    pub template: PathBuf,
    /// Line in the template, or in the environment file rendered from it, from 1.
    pub line: Option<usize>,
    /// The reason, without a full stop.
    pub cause: String,
    /// Whether retrying is useless because the template itself is invalid.
    pub permanent: bool,
}

fn line_text(line: Option<usize>) -> String {
    line.map(|line| format!(" line {line}")).unwrap_or_default()
}

/// An error in a line of a template, before the name of the template is added.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LineError {
    pub line: Option<usize>,
    pub cause: String,
}

impl LineError {
    pub fn at(line: usize, cause: impl Into<String>) -> Self {
        Self { line: Some(line), cause: cause.into() }
    }

    pub fn without_line(cause: impl Into<String>) -> Self {
        Self { line: None, cause: cause.into() }
    }

    pub fn in_template(self, template: &Path) -> Error {
        Error { template: template.to_owned(), line: self.line, cause: self.cause, permanent: false }
    }
}
