//! Errors of the client.

use http::{HeaderMap, StatusCode};
use orch_model::error_code::ErrorCode;

use super::tls::HttpsFailure;
use super::{Address, ErrorMessage};

/// The class of an [`Error`], which decides what a program can do about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No connection could be made. Nothing was sent.
    Unreachable,
    /// A check of TLS failed, such as the verification of a certificate.
    Tls,
    /// The connection broke or timed out. A write may have been applied.
    Interrupted,
    /// The token is missing, unknown or lacks a capability, or a quota forbids the write.
    PermissionDenied,
    /// The object or the endpoint does not exist.
    NotFound,
    /// The object is not in the state that the request expects.
    Conflict,
    /// The request is wrong, and fails again if it is repeated.
    Invalid,
    /// The agent has too many requests or connections. Nothing was changed.
    RateLimited,
    /// The cluster has no leader. Nothing was changed.
    NoLeader,
    /// The leader was lost before it could respond. A write may have been applied.
    OutcomeUnknown,
    /// Any other failure that the agent reports.
    Server,
    /// The response does not match the endpoint's type.
    Decode,
}

impl ErrorKind {
    /// Whether the same request may succeed later.
    pub const fn is_temporary(self) -> bool {
        match self {
            Self::Unreachable
            | Self::Interrupted
            | Self::RateLimited
            | Self::NoLeader
            | Self::OutcomeUnknown
            | Self::Server => true,
            Self::Tls | Self::PermissionDenied | Self::NotFound | Self::Conflict | Self::Invalid | Self::Decode => {
                false
            }
        }
    }
}

/// A failed request. [`Self::kind`] classifies it.
// Released programs match on all variants, so new cases go into `ErrorKind`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No connection could be made, or a check of TLS failed: see [`Self::is_tls`].
    #[error("{}", unreachable(address, source))]
    Unreachable {
        address: Address,
        /// Part of the message, because it decides on the remedy.
        source: std::io::Error,
    },
    #[error("the connection to {} broke before the answer was complete", address.without_scheme())]
    Broken {
        address: Address,
        #[source]
        source: hyper::Error,
    },
    #[error("the agent at {} did not answer within {seconds} s", address.without_scheme())]
    Timeout { address: Address, seconds: u64 },
    /// The agent responded with an error; `message` is its body.
    #[error("{message} (HTTP {})", status.as_u16())]
    Status { status: StatusCode, message: ErrorMessage },
    /// The agent ended a command in a task, or refused to run it.
    #[error("{message}")]
    Ended { message: String },
    #[error("the connection to the agent broke before the command had ended")]
    Lost {
        #[source]
        source: Box<tokio_tungstenite::tungstenite::Error>,
    },
    /// The response does not match the endpoint's type.
    #[error("cannot understand the answer to {path}")]
    Decode {
        path: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("cannot encode the request")]
    Encode(#[source] serde_json::Error),
    /// The path or token contains characters that HTTP does not allow.
    #[error("cannot make a request of {uri:?}{}", bad_token(source))]
    Request {
        uri: String,
        #[source]
        source: http::Error,
    },
}

impl Error {
    /// The error for a response whose status is no success.
    pub fn status(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        Self::Status { status, message: ErrorMessage::of_response(status, headers, body) }
    }

    /// The code of the agent's response; [`ErrorCode::Unknown`] if there was none. It is finer than [`Self::kind`].
    pub const fn code(&self) -> ErrorCode {
        if let Self::Status { message, .. } = self { message.code } else { ErrorCode::Unknown }
    }

    /// The class of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Unreachable { .. } if self.is_tls() => ErrorKind::Tls,
            Self::Unreachable { .. } => ErrorKind::Unreachable,
            Self::Broken { .. } | Self::Timeout { .. } | Self::Lost { .. } => ErrorKind::Interrupted,
            // As in Nomad, these may have status 500.
            Self::Status { .. } if self.is_no_leader() => ErrorKind::NoLeader,
            Self::Status { message, .. } if message.code == ErrorCode::Conflict => ErrorKind::Conflict,
            Self::Status { message, .. } if matches!(message.code, ErrorCode::Invalid | ErrorCode::UnknownRegion) => {
                ErrorKind::Invalid
            }
            Self::Status { status, .. } => match *status {
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ErrorKind::PermissionDenied,
                StatusCode::NOT_FOUND => ErrorKind::NotFound,
                StatusCode::CONFLICT => ErrorKind::Conflict,
                StatusCode::TOO_MANY_REQUESTS => ErrorKind::RateLimited,
                StatusCode::SERVICE_UNAVAILABLE => ErrorKind::OutcomeUnknown,
                StatusCode::NOT_IMPLEMENTED => ErrorKind::Invalid,
                status if status.is_server_error() => ErrorKind::Server,
                _ => ErrorKind::Invalid,
            },
            Self::Ended { .. } => ErrorKind::Server,
            Self::Decode { .. } => ErrorKind::Decode,
            Self::Encode(_) | Self::Request { .. } => ErrorKind::Invalid,
        }
    }

    /// Whether a check of TLS failed, such as the verification of a certificate. Another attempt would fail as well.
    pub fn is_tls(&self) -> bool {
        matches!(self, Self::Unreachable { source, .. } if HttpsFailure::of(source).is_some_and(HttpsFailure::is_tls))
    }

    /// Whether the request failed because there was no leader. Nothing was changed.
    pub fn is_no_leader(&self) -> bool {
        self.code() == ErrorCode::NoLeader
    }

    /// Whether the agent refuses plain HTTP from this machine.
    pub(super) fn asks_for_https(&self) -> bool {
        self.code() == ErrorCode::NeedsHttps
    }

    /// Whether a write may have been applied: the leader was lost before it could respond.
    pub fn is_outcome_unknown(&self) -> bool {
        self.kind() == ErrorKind::OutcomeUnknown
    }

    /// Whether the agent refused the request, so that it fails again if it is repeated.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Status { status, .. }
            if status.is_client_error() && *status != StatusCode::TOO_MANY_REQUESTS)
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { status, .. } if *status == StatusCode::NOT_FOUND)
    }
}

fn bad_token(source: &http::Error) -> &'static str {
    if source.is::<http::header::InvalidHeaderValue>() {
        ": the token or a secret has a line end or control character"
    } else {
        ""
    }
}

fn unreachable(address: &Address, source: &std::io::Error) -> String {
    match HttpsFailure::of(source) {
        Some(failure) => failure.to_string(),
        None => format!("cannot reach an agent at {address}: {source} (is it running? set ORCH_ADDR or -address)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_decides_whatever_the_text_says() {
        for (code, kind) in [
            ("no_leader", ErrorKind::NoLeader),
            ("conflict", ErrorKind::Conflict),
            ("unknown_region", ErrorKind::Invalid),
            ("internal", ErrorKind::Server),
            ("of_a_newer_agent", ErrorKind::Server),
        ] {
            let headers =
                HeaderMap::from_iter([(orch_model::error_code::HEADER.parse().unwrap(), code.parse().unwrap())]);
            assert_eq!(Error::status(StatusCode::INTERNAL_SERVER_ERROR, &headers, b"No cluster leader").kind(), kind);
        }
    }

    #[test]
    fn responses_without_a_code_are_classified_by_their_remedy() {
        for (status, message, kind, is_temporary) in [
            (400, "Job must be specified", ErrorKind::Invalid, false),
            (500, "No path to region \"x\": connection refused", ErrorKind::Server, true),
            (403, "Permission denied", ErrorKind::PermissionDenied, false),
            (404, "job not found", ErrorKind::NotFound, false),
            (409, "job already exists", ErrorKind::Conflict, false),
            (429, "retry later", ErrorKind::RateLimited, true),
            (500, "No cluster leader", ErrorKind::NoLeader, true),
            (503, "No cluster leader has told this server yet", ErrorKind::NoLeader, true),
            (500, "the disk is full", ErrorKind::Server, true),
            (500, "1 error(s) occurred:\n\n* priority: too high", ErrorKind::Invalid, false),
            (500, "Enforcing job modify index 0: job already exists", ErrorKind::Conflict, false),
            (501, "not supported", ErrorKind::Invalid, false),
            (503, "the outcome is unknown", ErrorKind::OutcomeUnknown, true),
        ] {
            let found =
                Error::status(StatusCode::from_u16(status).unwrap(), &HeaderMap::new(), message.as_bytes()).kind();
            assert_eq!((found, found.is_temporary()), (kind, is_temporary), "{status} {message}");
        }
    }
}
