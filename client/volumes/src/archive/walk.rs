//! Visits the files of a volume whose tasks may be running. Tasks can swap any path for a link, so no path is resolved
//! twice.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::{MAX_DEPTH, MAX_PATH_BYTES};
use crate::error::{Error, cannot};

/// A file, directory or link of a volume.
#[derive(Clone, Copy)]
pub(super) struct WalkEntry<'a> {
    pub(super) handle: &'a File,
    pub(super) facts: &'a Metadata,
    /// Its path in the archive, which begins with `.`.
    pub(super) path: &'a Path,
    /// Its path on the node, for messages.
    pub(super) shown: &'a Path,
}

type Visitor<'a> = &'a mut dyn FnMut(WalkEntry<'_>) -> Result<(), Error>;

/// Visits each directory before its entries, and the entries in the order of their names.
pub(super) fn walk(root: &Path, visit: Visitor<'_>) -> Result<(), Error> {
    descend(&File::open(root).map_err(cannot("open", root))?, Path::new("."), root, 0, visit)
}

fn descend(handle: &File, path: &Path, shown: &Path, depth: usize, visit: Visitor<'_>) -> Result<(), Error> {
    if depth > MAX_DEPTH || path.as_os_str().len() > MAX_PATH_BYTES {
        let shown = shown.display();
        return Err(Error::Invalid(format!("{shown:.200} has more than {MAX_DEPTH} levels or {MAX_PATH_BYTES} bytes")));
    }
    let facts = handle.metadata().map_err(cannot("read", shown))?;
    visit(WalkEntry { handle, facts: &facts, path, shown })?;
    if !facts.is_dir() {
        return Ok(());
    }
    let names = fs::read_dir(reopened(handle)).and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect());
    let mut names: Vec<_> = match names {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names.map_err(cannot("list", shown))?,
    };
    names.sort_unstable();
    for name in names {
        match rustix::fs::openat(handle, &name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
            Ok(child) => descend(&child.into(), &path.join(&name), &shown.join(&name), depth + 1, visit)?,
            Err(Errno::NOENT) => {}
            Err(error) => return Err(cannot("open", &shown.join(&name))(error)),
        }
    }
    Ok(())
}

/// A path that leads to the open file, even if the file has been renamed.
pub(super) fn reopened(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}
