//! Errors of drivers.

use std::fmt;

use orch_model::allocation::Diagnosis;

use crate::spec::TaskId;

/// An error of a driver.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The task's `config` is invalid for this driver.
    #[error("driver configuration: {message}")]
    InvalidConfig {
        /// The keys, and what is wrong with each.
        message: String,
    },
    /// The task could not be started.
    #[error("{message}")]
    StartFailed {
        /// The step that failed, and why.
        message: String,
        /// Whether another attempt may succeed.
        recoverable: bool,
    },
    /// The image could not be downloaded. Another attempt may succeed.
    #[error("{message}")]
    PullFailed {
        message: String,
        /// Whether the registry lacks the image.
        diagnosis: Diagnosis,
    },
    /// The driver has no such task, or no longer.
    #[error("task {0} is not known to the driver")]
    UnknownTask(TaskId),
    /// The driver lacks the feature.
    #[error("driver {driver} does not support {operation}")]
    Unsupported {
        driver: &'static str,
        /// The feature as a noun phrase, for example `signals`.
        operation: &'static str,
    },
    /// An operation of the backend failed.
    #[error("{message}")]
    Failed {
        /// The operation.
        message: String,
        /// The cause, if it is another error.
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
}

impl Error {
    /// An operation of the backend failed; `message` names it.
    pub fn failed(message: impl Into<String>, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Failed { message: message.into(), source: Some(Box::new(source)) }
    }

    /// A start that would fail again without a change to the job or the node.
    pub fn permanent(message: impl fmt::Display) -> Self {
        Self::StartFailed { message: message.to_string(), recoverable: false }
    }

    /// The cause for programs, if the driver knows more than that the start has failed.
    pub fn diagnosis(&self) -> Option<Box<Diagnosis>> {
        let Self::PullFailed { diagnosis, .. } = self else { return None };
        Some(Box::new(diagnosis.clone()))
    }

    /// Whether another attempt to start the task may succeed.
    pub const fn is_recoverable(&self) -> bool {
        match self {
            Self::StartFailed { recoverable, .. } => *recoverable,
            Self::InvalidConfig { .. } | Self::Unsupported { .. } => false,
            Self::PullFailed { .. } | Self::UnknownTask(_) | Self::Failed { .. } => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_failure::ErrorChain;

    use super::*;

    #[test]
    fn a_chain_shows_every_cause_once() {
        let cause = Error::failed("opening the log failed", std::io::Error::from(std::io::ErrorKind::NotFound));
        let error = Error::failed("starting failed", cause);
        let text = ErrorChain(&error).to_string();
        assert_eq!(text, "starting failed: opening the log failed: entity not found");
    }
}
