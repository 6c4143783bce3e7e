//! Errors of requests to this node. This is the only place that converts them to API errors.

use std::io::{self, ErrorKind};

use orch_failure::ErrorChain;
use orch_model::AllocId;
use orch_model::error_code::ErrorCode;
use orch_node_api::{Error, Kind};
use rustix::io::Errno;
use tokio::task::JoinError;

use crate::alloc::runner::TaskRequestError;
use crate::node::metadata::MetadataError;
use crate::node::volumes::HostVolumeError;
use crate::session::TunnelError;

/// Why this node could not answer a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("Unknown allocation \"{0}\"")]
    UnknownAlloc(AllocId),
    #[error("the allocation has not ended yet")]
    AllocNotEnded,
    #[error(transparent)]
    Task(#[from] TaskRequestError),
    #[error("unknown task name: task {0:?} not found")]
    NoSuchLog(String),
    #[error("task {0:?} not started yet. No logs available")]
    LogNotStarted(String),
    #[error("task {0:?} never started, so it has no logs; see `alloc status` for the reason")]
    LogNeverStarted(String),

    #[error("the path must not contain a zero byte")]
    ZeroInPath,
    #[error("Path escapes the alloc directory: {0}")]
    PathEscapes(String),
    #[error("Reading secret file prohibited: {0}")]
    SecretFile(String),
    #[error("{0}: no such file or directory")]
    NoSuchFile(String),
    #[error("{0}: permission denied for the agent")]
    FileDenied(String),
    #[error("{0} is not a directory")]
    NotADirectory(String),
    #[error("{0} is not a regular file")]
    NotAFile(String),
    #[error("{path}")]
    File {
        path: String,
        #[source]
        source: io::Error,
    },

    #[error("commands inside tasks are disabled on this node (client.disable_remote_exec)")]
    ExecDisabled,
    #[error("the driver {0} cannot run commands inside tasks")]
    ExecUnsupported(&'static str),
    #[error("no command given")]
    NoCommand,
    #[error(transparent)]
    Driver(#[from] orch_driver::Error),
    #[error("invalid signal {0:?}: use a name such as SIGHUP")]
    InvalidSignal(String),
    #[error("the allocation has no port {port:?}; its ports: {known}")]
    UnknownPort { port: String, known: String },
    #[error("port {port:?} of the allocation does not respond: {errors}")]
    PortUnreachable { port: String, errors: String },

    #[error(transparent)]
    HostVolume(#[from] HostVolumeError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),

    #[error("this client has no connection to a server at the moment: try again shortly")]
    NoSession,
    #[error(transparent)]
    Tunnel(#[from] TunnelError),

    #[error("the client is shutting down")]
    ShuttingDown,
    #[error("the client did not respond in time")]
    Timeout,
    #[error("a task of the agent failed")]
    Panic(#[from] JoinError),
}

impl RequestError {
    /// An error of opening or reading the file at `path`.
    pub(super) fn file(path: &str, source: io::Error) -> Self {
        let path = path.to_owned();
        // `openat2` reports paths that leave the directory as EXDEV.
        if source.raw_os_error() == Some(Errno::XDEV.raw_os_error()) {
            return Self::PathEscapes(path);
        }
        match source.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => Self::NoSuchFile(path),
            ErrorKind::PermissionDenied => Self::FileDenied(path),
            _ => Self::File { path, source },
        }
    }

    fn kind(&self) -> Kind {
        match self {
            Self::UnknownAlloc(_)
            | Self::NoSuchLog(_)
            | Self::LogNotStarted(_)
            | Self::LogNeverStarted(_)
            | Self::NoSuchFile(_)
            | Self::UnknownPort { .. }
            | Self::Task(TaskRequestError::UnknownTask(_)) => Kind::NotFound,
            Self::ZeroInPath
            | Self::PathEscapes(_)
            | Self::NotADirectory(_)
            | Self::NotAFile(_)
            | Self::NoCommand
            | Self::InvalidSignal(_)
            | Self::Metadata(_)
            | Self::Task(TaskRequestError::NoSchedule(_))
            | Self::Driver(
                orch_driver::Error::InvalidConfig { .. }
                | orch_driver::Error::StartFailed { .. }
                | orch_driver::Error::PullFailed { .. },
            )
            | Self::HostVolume(
                HostVolumeError::InvalidId(_)
                | HostVolumeError::Files(orch_volumes::Error::Invalid(_) | orch_volumes::Error::Failed(_))
                | HostVolumeError::NotADirectory(_),
            ) => Kind::Invalid,
            Self::SecretFile(_) | Self::FileDenied(_) | Self::ExecDisabled => Kind::Forbidden,
            Self::AllocNotEnded
            | Self::Task(TaskRequestError::NotRunning | TaskRequestError::AllocEnded | TaskRequestError::Stopping)
            | Self::Driver(orch_driver::Error::UnknownTask(_))
            | Self::HostVolume(HostVolumeError::NameTaken(_) | HostVolumeError::Conflict(_)) => Kind::Conflict,
            // Such as a full disk. Servers take status 500 for a broken connection, and would try again.
            Self::HostVolume(
                HostVolumeError::NotRecorded(_) | HostVolumeError::Files(orch_volumes::Error::Io { .. }),
            ) => Kind::Conflict,
            Self::ExecUnsupported(_) | Self::Driver(orch_driver::Error::Unsupported { .. }) => Kind::NotImplemented,
            Self::PortUnreachable { .. }
            | Self::HostVolume(HostVolumeError::Files(orch_volumes::Error::Interrupted(_)))
            | Self::NoSession
            | Self::Tunnel(_)
            | Self::ShuttingDown
            | Self::Timeout
            | Self::Task(TaskRequestError::Timeout) => Kind::Unavailable,
            Self::File { .. }
            | Self::Task(TaskRequestError::Driver(_))
            | Self::Driver(orch_driver::Error::Failed { .. })
            | Self::Panic(_) => Kind::Internal,
        }
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        let message = ErrorChain(&error).to_string();
        match error {
            RequestError::Tunnel(TunnelError::OutcomeUnknown(_)) => Self::outcome_unknown(message),
            RequestError::NoSuchFile(_) => Self::no_such_file(message),
            RequestError::NoSession => Self::new(Kind::Unavailable, message).with_code(ErrorCode::NoServer),
            error => Self::new(error.kind(), message),
        }
    }
}

impl From<TaskRequestError> for Error {
    fn from(error: TaskRequestError) -> Self {
        RequestError::from(error).into()
    }
}

impl From<HostVolumeError> for Error {
    fn from(error: HostVolumeError) -> Self {
        RequestError::from(error).into()
    }
}
