//! Errors of API requests, and their HTTP status codes.

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use orch_model::error_code::{ErrorCode, HEADER};

/// The cause of an error, from which its HTTP status follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The requested object does not exist.
    NotFound,
    /// The request is malformed.
    Invalid,
    /// The caller lacks the permission.
    Forbidden,
    /// The object's current state does not allow the request.
    Conflict,
    /// A limit is reached; the request can be retried later.
    TooMany,
    /// This agent does not support the request.
    NotImplemented,
    /// There is no leader, or it is unreachable.
    NotLeader,
    /// A required server, node or task does not respond.
    Unavailable,
    /// An unexpected failure inside the agent.
    Internal,
}

impl Kind {
    const fn code(self) -> ErrorCode {
        match self {
            Self::NotFound => ErrorCode::NotFound,
            Self::Invalid => ErrorCode::Invalid,
            Self::Forbidden => ErrorCode::Forbidden,
            Self::Conflict => ErrorCode::Conflict,
            Self::TooMany => ErrorCode::RateLimited,
            Self::NotImplemented => ErrorCode::NotImplemented,
            Self::NotLeader => ErrorCode::NoLeader,
            Self::Unavailable => ErrorCode::Unavailable,
            Self::Internal => ErrorCode::Internal,
        }
    }

    const fn status(self) -> StatusCode {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Invalid => StatusCode::BAD_REQUEST,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::Conflict => StatusCode::CONFLICT,
            Self::TooMany => StatusCode::TOO_MANY_REQUESTS,
            Self::NotImplemented => StatusCode::NOT_IMPLEMENTED,
            Self::NotLeader | Self::Unavailable | Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// Cases in which Nomad's API has another status than the error's [`Kind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StatusOverride {
    /// 500 for rejected jobs, including those that miss the enforced index.
    JobRejected,
    /// 405 for an unsupported method of a known path.
    Method,
    /// 415 for a disabled metrics format.
    MetricsFormat,
    /// 404 for a missing file, which [`Error::about_stream`] turns into 400.
    NoSuchFile,
    /// 404 with an empty body for an unknown path.
    UnknownPath,
    /// 500 for another region.
    OtherRegion,
    /// 503 for a write that may have been applied, to distinguish it from a rejected one.
    OutcomeUnknown,
    /// 503 for a restarted server that cannot serve yet, so that a load balancer takes another.
    Behind,
}

impl StatusOverride {
    const fn status(self) -> StatusCode {
        match self {
            Self::JobRejected | Self::OtherRegion => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::MetricsFormat => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::NoSuchFile | Self::UnknownPath => StatusCode::NOT_FOUND,
            Self::OutcomeUnknown | Self::Behind => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// Why a request failed: a kind and a code for programs, and a message for users.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: Kind,
    code: ErrorCode,
    message: String,
    status_override: Option<StatusOverride>,
}

impl Error {
    /// An error of any kind.
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, code: kind.code(), message: message.into(), status_override: None }
    }

    /// Replaces the code of its kind with a finer one.
    #[must_use]
    pub fn with_code(self, code: ErrorCode) -> Self {
        Self { code, ..self }
    }

    /// A node has no session with a server. `detail` may be empty.
    pub fn no_path_to_node(detail: &str) -> Self {
        Self::not_found(format!("No path to node{detail}")).with_code(ErrorCode::NoPathToNode)
    }

    /// An error of [`Kind::NotFound`].
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(Kind::NotFound, message)
    }

    /// An error of [`Kind::Invalid`].
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Kind::Invalid, message)
    }

    /// An error of [`Kind::Internal`].
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Kind::Internal, message)
    }

    /// The cluster has no leader.
    pub fn no_leader() -> Self {
        Self::new(Kind::NotLeader, "No cluster leader")
    }

    /// A restarted server does not know how far its state is current. Clients match on the first words.
    pub fn behind() -> Self {
        let message = "No cluster leader has told this server yet how far its state is current: start the other servers, \
                       or if they are lost for good, list the remaining ones in peers.json";
        Self { status_override: Some(StatusOverride::Behind), ..Self::new(Kind::NotLeader, message) }
    }

    /// A write that may have been applied or not.
    pub fn outcome_unknown(message: impl Into<String>) -> Self {
        Self {
            status_override: Some(StatusOverride::OutcomeUnknown),
            code: ErrorCode::OutcomeUnknown,
            ..Self::new(Kind::Unavailable, message)
        }
    }

    /// A rejected job.
    pub fn job_refused(message: impl Into<String>) -> Self {
        Self { status_override: Some(StatusOverride::JobRejected), ..Self::invalid(message) }
    }

    /// Converts an error of writing a job: conflicts with the stored job have the status of rejected jobs.
    #[must_use]
    pub fn about_job(self) -> Self {
        if self.kind == Kind::Conflict {
            Self { status_override: Some(StatusOverride::JobRejected), ..self }
        } else {
            self
        }
    }

    /// A file of an allocation does not exist.
    pub fn no_such_file(message: impl Into<String>) -> Self {
        Self { status_override: Some(StatusOverride::NoSuchFile), ..Self::not_found(message) }
    }

    /// Converts an error of streaming a file: unlike Nomad's other routes, that one has status 400 for a missing file.
    #[must_use]
    pub fn about_stream(self) -> Self {
        if self.status_override == Some(StatusOverride::NoSuchFile) { Self::invalid(self.message) } else { self }
    }

    /// The path does not support the request's method.
    pub fn method() -> Self {
        Self { status_override: Some(StatusOverride::Method), ..Self::invalid("Invalid method") }
    }

    /// The request's body is missing.
    pub fn empty_body() -> Self {
        Self::invalid("Request body is empty")
    }

    /// The requested format of metrics is disabled.
    pub fn metrics_format() -> Self {
        Self { status_override: Some(StatusOverride::MetricsFormat), ..Self::invalid("Prometheus is not enabled") }
    }

    /// There is no route for the path.
    pub fn unknown_path() -> Self {
        Self {
            status_override: Some(StatusOverride::UnknownPath),
            code: ErrorCode::UnknownRoute,
            ..Self::not_found("")
        }
    }

    /// The request is for the region `wanted`, but this agent belongs to `own`.
    pub fn other_region(wanted: &str, own: &str) -> Self {
        let message =
            format!("No path to region {wanted:?}: this agent is of region {own:?}, to which it is not joined");
        Self {
            status_override: Some(StatusOverride::OtherRegion),
            code: ErrorCode::UnknownRegion,
            ..Self::invalid(message)
        }
    }

    /// The error's cause.
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// The code in the header of the response.
    pub const fn code(&self) -> ErrorCode {
        self.code
    }

    /// The HTTP status of the response.
    pub fn status(&self) -> StatusCode {
        self.status_override.map_or_else(|| self.kind.status(), StatusOverride::status)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = self.status();
        let mut response = (status, self.message).into_response();
        response.headers_mut().insert(HEADER, HeaderValue::from_static(self.code.as_str()));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response
    }
}
