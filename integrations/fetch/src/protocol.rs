//! Messages between agent and child: a [`FetchSpec`] to the child, a [`FetchReport`] back, each one line of JSON.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::config::{ExtraPath, Limits};
use crate::failure::Failure;
use crate::request::Mode;
use crate::source::Source;

/// Everything the child needs to fetch one artifact.
#[derive(Serialize, Deserialize)]
pub(crate) struct FetchSpec {
    pub(crate) source: Source,
    pub(crate) mode: Mode,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) insecure: bool,
    /// Absolute path of the child's working directory, the only one it can write to.
    pub(crate) scratch: PathBuf,
    pub(crate) limits: Limits,
    pub(crate) confinement: Confinement,
    pub(crate) allow_file: bool,
}

/// Privileges that the child gives up before it fetches.
#[derive(Serialize, Deserialize)]
pub(crate) struct Confinement {
    /// Restrict file access with Landlock.
    pub(crate) isolate: bool,
    /// Paths that stay accessible.
    pub(crate) extra: Vec<ExtraPath>,
    /// UID and GID to switch to.
    pub(crate) user: Option<(u32, u32)>,
}

/// Result of the child.
#[derive(Serialize, Deserialize)]
pub(crate) struct FetchReport {
    pub(crate) notes: Vec<ConfinementGap>,
    pub(crate) result: Result<FetchOutput, Failure>,
}

/// A part of the confinement that the kernel or the agent's user does not permit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ConfinementGap {
    /// Landlock or a resource limit is not available.
    Isolation(String),
    /// The child still runs as the agent's user.
    User(String),
}

/// The fetched files, by their path below [`OUT`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FetchOutput {
    File {
        path: String,
    },
    /// The content of a directory; an empty path means all of [`OUT`].
    Tree {
        path: String,
    },
}

/// Subdirectory of the scratch directory for the child's output.
pub(crate) const OUT: &str = "out";
