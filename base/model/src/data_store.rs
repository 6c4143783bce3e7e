//! A place in which data outlasts the allocations that write it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::Namespace;

/// Containers mount these for devices, sockets and the node's own state, mostly without `ro`.
const SYSTEM_PATHS: [&str; 9] =
    ["/dev", "/proc", "/sys", "/run", "/var/run", "/etc/localtime", "/etc/timezone", "/etc/hosts", "/lib/modules"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataStore {
    HostVolume(Namespace, String),
    CsiVolume(Namespace, String),
    /// A file or directory of a node.
    Path(String),
    /// A named volume of Docker or Podman.
    EngineVolume(String),
}

impl DataStore {
    /// Whether a write to one can change the other.
    pub fn overlaps(&self, other: &Self) -> bool {
        if let (Self::Path(own), Self::Path(theirs)) = (self, other) {
            return Path::new(own).starts_with(theirs) || Path::new(theirs).starts_with(own);
        }
        self == other
    }

    /// Whether one of `own` [overlaps](Self::overlaps) one of `theirs`, without trying each pair.
    pub fn any_overlap(own: &BTreeSet<Self>, theirs: &BTreeSet<Self>) -> bool {
        let is_in = |store: &Self, all: &BTreeSet<Self>| {
            let Self::Path(path) = store else { return all.contains(store) };
            Path::new(path).ancestors().any(|parent| all.contains(&Self::Path(parent.display().to_string())))
        };
        own.iter().any(|store| is_in(store, theirs)) || theirs.iter().any(|store| is_in(store, own))
    }

    pub(crate) fn holds_data(&self) -> bool {
        let Self::Path(path) = self else { return true };
        let path = Path::new(path);
        let is_socket = path.extension().is_some_and(|extension| extension == "sock");
        path.parent().is_some() && !is_socket && !SYSTEM_PATHS.iter().any(|system| path.starts_with(system))
    }
}

impl fmt::Display for DataStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HostVolume(_, name) | Self::CsiVolume(_, name) => write!(f, "the volume {name:?}"),
            Self::Path(path) => write!(f, "the path {path:?}"),
            Self::EngineVolume(name) => write!(f, "the engine's volume {name:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_overlaps_those_inside_it() {
        let path = |path: &str| DataStore::Path(path.to_owned());
        assert!(path("/srv").overlaps(&path("/srv/db")) && path("/srv/db").overlaps(&path("/srv")));
        assert!(!path("/srv/db").overlaps(&path("/srv/db-old")));
    }
}
