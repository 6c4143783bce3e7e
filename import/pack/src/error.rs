//! Why a pack cannot be loaded or rendered.

use orch_hcl::{Diagnostic, Diagnostics};

/// One or more mistakes, each with its file and line where it has those.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub(crate) String);

impl From<Diagnostics> for Error {
    fn from(diagnostics: Diagnostics) -> Self {
        Self(diagnostics.to_string())
    }
}

impl From<Box<Diagnostic>> for Error {
    fn from(diagnostic: Box<Diagnostic>) -> Self {
        Self(diagnostic.to_string())
    }
}
