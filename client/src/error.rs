//! Errors of starting the agent and of its files.

use std::io;
use std::path::PathBuf;

/// An error of starting the agent, or of its files.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The failed operation, as a verb phrase.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The directory of a configured host volume does not exist.
    #[error("host_volume \"{name}\": {} does not exist; create it, or remove the volume from the configuration", path.display())]
    MissingVolume {
        /// Name of the volume.
        name: String,
        /// Its configured path.
        path: PathBuf,
    },
    /// The client's key or certificate cannot be used.
    #[error("the certificate of this client cannot be used")]
    Certificate(#[source] orch_tls::TlsError),
    /// A Vault cluster of the configuration cannot be used.
    #[error("the configuration of Vault \"{name}\" cannot be used")]
    Vault {
        /// Name of the cluster.
        name: String,
        #[source]
        source: orch_vault::InvalidSettings,
    },
    /// The local state cannot be opened.
    #[error("cannot open the client's local state in {}", path.display())]
    State {
        /// The state directory.
        path: PathBuf,
        /// The journal's error.
        #[source]
        source: orch_wal::Error,
    },
    /// The local state was written by a newer version.
    #[error("the client's local state in {} has format {found}, and this version knows up to {known}: use a newer orch", path.display())]
    NewerState {
        /// The state directory.
        path: PathBuf,
        /// Format version of the state.
        found: u32,
        /// Newest supported format version.
        known: u32,
    },
}

impl Error {
    /// For `map_err`: a failure to `action` the file at `path`.
    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }
}
