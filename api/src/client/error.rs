//! Errors of the client.

use http::StatusCode;

use super::Address;
use super::tls::HttpsFailure;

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
    Status { status: StatusCode, message: String },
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
    #[error("cannot make a request of {uri:?}")]
    Request {
        uri: String,
        #[source]
        source: http::Error,
    },
}

impl Error {
    pub(super) fn status(status: StatusCode, body: &[u8]) -> Self {
        let message = String::from_utf8_lossy(body).trim().to_owned();
        let message = if message.is_empty() {
            status.canonical_reason().unwrap_or("the agent gave no reason").to_owned()
        } else {
            message
        };
        Self::Status { status, message }
    }

    /// Whether a check of TLS failed, such as that of a certificate. Another attempt would fail as well.
    pub fn is_tls(&self) -> bool {
        matches!(self, Self::Unreachable { source, .. } if HttpsFailure::of(source).is_some_and(HttpsFailure::is_tls))
    }

    /// Whether the request failed because there was no leader. Nothing was changed.
    pub fn is_no_leader(&self) -> bool {
        matches!(self, Self::Status { status, message } if status.is_server_error() && message.starts_with("No cluster leader"))
    }

    /// Whether a write may have been applied: the leader was lost before it could respond.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Status { status, .. } if *status == StatusCode::SERVICE_UNAVAILABLE)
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

fn unreachable(address: &Address, source: &std::io::Error) -> String {
    match HttpsFailure::of(source) {
        Some(failure) => failure.to_string(),
        None => format!("cannot reach an agent at {address}: {source} (is it running? set ORCH_ADDR or -address)"),
    }
}
