//! Errors of task hooks.

/// Why a task could not be prepared. The variant decides the task's event, and whether the restart policy applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PrepareError {
    /// The job asks for something that this node can never provide.
    Invalid(String),
    /// This node cannot run the allocation now, but another one may.
    Unplaceable(String),
    /// An operation on this machine failed. A retry may succeed.
    Setup(String),
    /// Artifacts could not be downloaded.
    Artifacts {
        message: String,
        /// Whether a retry is pointless, because the job is wrong.
        permanent: bool,
    },
    /// A template could not be rendered.
    Template {
        message: String,
        /// Whether a retry is pointless, because the template is wrong.
        permanent: bool,
    },
}

impl PrepareError {
    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Invalid(message)
            | Self::Unplaceable(message)
            | Self::Setup(message)
            | Self::Artifacts { message, .. }
            | Self::Template { message, .. } => message,
        }
    }
}
