//! Failures inside the child process, which it reports to the agent.

use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) kind: FailureKind,
    /// The end of an error message, with the artifact as subject: "it has …".
    pub(crate) reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FailureKind {
    Malformed,
    /// The source is unreachable or overloaded. The child retries at once.
    Transient,
    Fetch,
    Checksum,
    Content,
    TooLarge,
    TooSlow {
        limit: Duration,
    },
    /// The cause is on this node, not at the source.
    Local,
}

impl Failure {
    pub(crate) fn new(kind: FailureKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into() }
    }

    pub(crate) fn content(reason: impl Into<String>) -> Self {
        Self::new(FailureKind::Content, reason)
    }

    pub(crate) fn fetch(reason: impl Into<String>) -> Self {
        Self::new(FailureKind::Fetch, reason)
    }

    /// For `map_err`: an I/O error on this node. `what` says which operation failed.
    pub(crate) fn local(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |error| Self::new(FailureKind::Local, format!("{what}: {error}"))
    }
}
