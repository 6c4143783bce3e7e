//! The request for one artifact.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::redact::redacted;

/// An artifact of a task, with all variables interpolated.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Source in go-getter's syntax: `https://…`, `git::…`, `github.com/…` or `s3::…`, with an optional
    /// `//subdirectory`.
    pub source: String,
    /// Options such as `checksum`, `archive` or `ref`. They override those in the query of the source.
    pub options: BTreeMap<String, String>,
    /// Headers of HTTP requests, including those of git.
    pub headers: BTreeMap<String, String>,
    pub mode: Mode,
    /// Skips the verification of TLS certificates and SSH host keys.
    pub insecure: bool,
    /// Absolute path of the directory to write to, or of the file in [`Mode::File`]; see [`destination`].
    pub destination: PathBuf,
    /// Absolute path of the allocation directory. Nothing outside it is written.
    pub root: PathBuf,
    /// UID and GID of the task's user.
    pub owner: Option<(u32, u32)>,
    /// Makes `owner` the owner of the files. Without effect unless the agent runs as root.
    pub chown: bool,
    /// The namespace and job that may use the cached artifact; `None` keeps no copy.
    pub tenant: Option<Tenant>,
    /// Whether the caller can do without the artifact, and so waits neither for retries nor for a silent source.
    pub has_alternative: bool,
}

/// The owner of an artifact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    /// All jobs of a namespace share the copy of an artifact with a checksum.
    pub namespace: String,
    /// The only user of the copy of an artifact without one; `None` keeps no such copy.
    pub job: Option<JobVersion>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobVersion {
    pub id: String,
    /// Tells the job from a purged one with its ID.
    pub create_index: u64,
    pub version: u64,
}

/// Omits options and headers, which hold secrets.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("source", &redacted(&self.source))
            .field("mode", &self.mode)
            .field("destination", &self.destination)
            .finish_non_exhaustive()
    }
}

/// Whether the destination is a directory or a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// A directory. Archives are unpacked into it; a single file keeps its name.
    #[default]
    Any,
    /// The path of a file.
    File,
    /// A directory. The source must be an archive, a repository or a directory.
    Dir,
}

impl Mode {
    /// Parses the `mode` of an `artifact` block; empty means [`Mode::Any`].
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "any" => Some(Self::Any),
            "file" => Some(Self::File),
            "dir" => Some(Self::Dir),
            _ => None,
        }
    }
}

/// Resolves the `destination` of an `artifact` block: below `task_dir`, unless it is an absolute path inside
/// `alloc_dir`.
///
/// # Errors
/// If the path leaves `alloc_dir`. Symbolic links are not resolved here: the fetcher rejects them when it writes.
pub fn destination(task_dir: &Path, alloc_dir: &Path, relative: &str) -> Result<PathBuf, Error> {
    let outside = || Error::Destination { path: relative.into() };
    let (mut path, rest) = match Path::new(relative).strip_prefix(alloc_dir) {
        Ok(rest) => (alloc_dir.to_path_buf(), rest),
        Err(_) => (task_dir.to_path_buf(), Path::new(relative)),
    };
    for component in rest.components() {
        match component {
            Component::Normal(name) => path.push(name),
            Component::ParentDir => drop(path.pop()),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
        // Checked at each step: accepting `../../<id>/web` would reveal the name of the allocation directory.
        if !path.starts_with(alloc_dir) {
            return Err(outside());
        }
    }
    if relative.contains('\0') { Err(outside()) } else { Ok(path) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_outside_the_allocation_are_rejected() {
        let task = Path::new("/data/alloc/1/web");
        let alloc = Path::new("/data/alloc/1");
        let at = |relative: &str| destination(task, alloc, relative).map(|path| path.display().to_string()).ok();
        assert_eq!(at("local/"), Some("/data/alloc/1/web/local".into()));
        assert_eq!(at("/local/x/./y"), Some("/data/alloc/1/web/local/x/y".into()));
        assert_eq!(at("../alloc/data"), Some("/data/alloc/1/alloc/data".into()));
        assert_eq!(at("/data/alloc/1/web/local/x"), Some("/data/alloc/1/web/local/x".into()));
        assert_eq!(at("../../2/web"), None);
        assert_eq!(at("local/../../../../etc"), None);
        assert_eq!(at("../../1/web"), None);
        assert_eq!(at("/data/alloc/1/../2"), None);
        assert_eq!(at("a\0b"), None);
    }
}
