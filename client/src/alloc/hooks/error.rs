//! Errors of hooks.

use orch_model::allocation::{Diagnosis, EventKind};

use crate::alloc::note::Note;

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
    /// The driver could not download what the task needs, such as its image.
    Driver {
        message: String,
        /// Whether a retry is pointless, because the job is wrong.
        permanent: bool,
        diagnosis: Option<Box<Diagnosis>>,
    },
}

impl PrepareError {
    /// The task event that reports the error, and whether the restart policy applies.
    pub(crate) fn into_event(self) -> (Note, bool) {
        let (kind, is_recoverable) = match self {
            Self::Invalid(error) => (EventKind::FailedValidation(error.into()), false),
            Self::Unplaceable(error) => (EventKind::SetupFailure(error.into()), false),
            Self::Setup(error) => (EventKind::SetupFailure(error.into()), true),
            Self::Artifacts { message, permanent } => (EventKind::FailedArtifactDownload(message.into()), !permanent),
            Self::Template { message, permanent } => (EventKind::Template(message.into()), !permanent),
            Self::Driver { message, permanent, diagnosis } => {
                return (Note { kind: EventKind::DriverFailure(message.into()), diagnosis }, !permanent);
            }
        };
        (kind.into(), is_recoverable)
    }

    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Invalid(message)
            | Self::Unplaceable(message)
            | Self::Setup(message)
            | Self::Artifacts { message, .. }
            | Self::Template { message, .. }
            | Self::Driver { message, .. } => message,
        }
    }
}
