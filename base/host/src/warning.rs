use std::fmt;
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A limit or feature that the host refused, and without which the workload runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    /// The attempted action as a gerund: "setting the memory limit".
    pub action: String,
    /// The file, if there is one.
    pub path: Option<PathBuf>,
    /// The kernel's error.
    pub errno: i32,
}

impl Warning {
    /// The failure of `action` on the file `path`.
    pub fn new(action: impl Into<String>, path: impl Into<PathBuf>, error: &io::Error) -> Self {
        Self { action: action.into(), path: Some(path.into()), errno: error.raw_os_error().unwrap_or(0) }
    }

    /// The failure of an action without a file.
    pub fn without_path(action: impl Into<String>, errno: i32) -> Self {
        Self { action: action.into(), path: None, errno }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed", self.action)?;
        if let Some(path) = &self.path {
            write!(f, " for {}", path.display())?;
        }
        write!(f, ": {}", io::Error::from_raw_os_error(self.errno))
    }
}
