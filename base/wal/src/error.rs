//! Errors of this crate.

use std::io;
use std::path::PathBuf;

use orch_failure::ErrorChain;

/// An error of a log, journal or slot file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a file or directory failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation, as a verb: "open", "sync".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// A file is damaged in a way that no crash can cause.
    #[error(
        "{} is damaged at byte {offset}: {detail}; a crash cannot cause this, so nothing was changed",
        path.display()
    )]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Offset of the damage, in bytes.
        offset: u64,
        /// Description of the damage.
        detail: String,
    },
    /// A file of an existing log is missing.
    #[error("{} is missing although the log beside it is not new; nothing was changed", path.display())]
    Missing {
        /// The missing file.
        path: PathBuf,
    },
    /// A newer version of the program wrote the file.
    #[error(
        "{} was written by a newer version (format {found}, this version reads up to {supported}): \
         start that version again",
        path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Format version of the file.
        found: u8,
        /// Newest format version that this version reads.
        supported: u8,
    },
    /// Another process uses the directory.
    #[error("{} is in use by another process: stop it, or choose another directory", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The index of an appended record does not follow the last one.
    #[error("record {found} does not continue the log: the next index is {expected}")]
    NotConsecutive {
        /// Index of the next record.
        expected: u64,
        /// Index that was given.
        found: u64,
    },
    /// A record, key or value is too large.
    #[error("{what} of {bytes} bytes is too large: the limit is {limit}")]
    TooLarge {
        /// The kind of data: "a record", "a value".
        what: &'static str,
        /// Size in bytes.
        bytes: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
    /// An earlier write or sync failed, so the log refuses all operations.
    #[error("storage failed: {message}")]
    Failed {
        /// Kind of the first error.
        kind: io::ErrorKind,
        /// The first error with its causes.
        message: String,
    },
    /// The log was closed.
    #[error("the log is closed")]
    Closed,
}

impl Error {
    /// Converts the error to an `io::Error` whose message includes all causes.
    pub fn to_io(&self) -> io::Error {
        io::Error::new(self.kind(), ErrorChain(self).to_string())
    }

    pub(crate) fn kind(&self) -> io::ErrorKind {
        match self {
            Error::Io { source, .. } => source.kind(),
            Error::Damaged { .. } | Error::Newer { .. } => io::ErrorKind::InvalidData,
            Error::Missing { .. } => io::ErrorKind::NotFound,
            Error::InUse { .. } => io::ErrorKind::ResourceBusy,
            Error::NotConsecutive { .. } | Error::TooLarge { .. } => io::ErrorKind::InvalidInput,
            Error::Failed { kind, .. } => *kind,
            Error::Closed => io::ErrorKind::BrokenPipe,
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        error.to_io()
    }
}
