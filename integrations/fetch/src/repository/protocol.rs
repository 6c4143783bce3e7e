//! Messages between a server and its children: an [`Order`] to the child, a [`Report`] back, each one line of JSON.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::protocol::{Confinement, ConfinementGap};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Remote {
    /// In a form that `RepositoryUrl` accepts.
    pub url: String,
    pub login: Login,
    pub proxy: Option<Proxy>,
}

/// For repositories behind HTTP and HTTPS.
#[derive(Clone, Serialize, Deserialize)]
pub struct Proxy {
    /// It may have a password.
    pub url: String,
    /// Hosts, domains and networks that are reached without it.
    pub exceptions: Vec<String>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").field("exceptions", &self.exceptions).finish_non_exhaustive()
    }
}

/// Empty texts are not set.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Login {
    pub username: String,
    pub password: String,
    /// In PEM, in place of the system's CAs.
    pub ca_cert: String,
    pub ssh_key: String,
    /// In addition to `/etc/ssh/ssh_known_hosts`.
    pub known_hosts: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Order<T> {
    /// The only one that the child can use: for git its scratch directory, for a reader the files of the commit.
    pub(super) directory: PathBuf,
    pub(super) confinement: Confinement,
    pub(super) request: T,
}

#[derive(Serialize, Deserialize)]
pub(super) struct GitRequest {
    pub(super) remote: Remote,
    pub(super) reference: String,
    pub(super) operation: GitOperation,
}

/// Each gives the ID of a commit. A checkout adds a line with its author, and one with its subject.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum GitOperation {
    LookUp,
    CheckOut,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Report<T> {
    pub(super) gaps: Vec<ConfinementGap>,
    pub(super) result: Result<T, String>,
}
