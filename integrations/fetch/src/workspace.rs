//! The scratch directory of a download. While the download is incomplete, it survives even a reboot.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tracing::warn;

use crate::resume::{CHECKPOINT, Checkpoint, DOWNLOAD};

/// Begins the names of directories that are named after their source, so that a later attempt finds them.
const RESUMABLE: &str = "resume-";
/// How long an incomplete download is kept without progress.
const KEPT_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

/// The resumable directories that downloads of this process use now.
static IN_USE: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// The scratch directory and the process group of one child. Dropping it kills the group, and removes the directory
/// unless it has a checkpoint.
#[derive(Debug)]
pub(crate) struct Workspace {
    pub(crate) path: PathBuf,
    pub(crate) group: Option<Pid>,
    is_resumable: bool,
}

impl Workspace {
    /// The directory of the source with this `key`, or a new directory if another download is using it.
    pub(crate) fn new(scratch: &Path, key: &str) -> io::Result<Self> {
        let path = scratch.join(format!("{RESUMABLE}{key}"));
        let is_free = IN_USE.lock().insert(path.clone());
        if is_free {
            Self::create(scratch, Self { path, group: None, is_resumable: true })
        } else {
            Self::fresh(scratch)
        }
    }

    /// A new directory, from which no later download resumes.
    pub(crate) fn fresh(scratch: &Path) -> io::Result<Self> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let path = scratch.join(format!("fetch-{}-{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed)));
        Self::create(scratch, Self { path, group: None, is_resumable: false })
    }

    fn create(scratch: &Path, work: Self) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o711).create(scratch)?;
        fs::set_permissions(scratch, Permissions::from_mode(0o711))?;
        remove_stale(scratch);
        DirBuilder::new().recursive(true).mode(0o700).create(&work.path)?;
        Ok(work)
    }

    /// Removes all that an earlier child has left, except an incomplete download.
    pub(crate) fn clear(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if !kind.is_file() || ![DOWNLOAD, CHECKPOINT].iter().any(|kept| entry.file_name() == *kept) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// The bytes that a further attempt would not download again.
    pub(crate) fn progress(&self) -> u64 {
        Checkpoint::read(&self.path).map_or(0, |checkpoint| checkpoint.length)
    }

    /// Kills the child, if it still runs, and all processes that it started.
    pub(crate) fn kill_group(&mut self) {
        if let Some(group) = self.group.take() {
            match killpg(group, Signal::SIGKILL) {
                // Usually the group has already exited.
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => warn!(%error, "cannot kill artifact download"),
            }
        }
    }

    /// Makes the drop remove the directory even if it has a checkpoint.
    pub(crate) fn abandon(&self) {
        // If the file is not there, the directory goes anyway.
        drop(fs::remove_file(self.path.join(CHECKPOINT)));
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        self.kill_group();
        if !self.is_resumable || self.progress() == 0 {
            // A process that was just killed may still finish a write. `remove_stale` removes the rest later.
            let removed = (0..3).any(|_| fs::remove_dir_all(&self.path).is_ok());
            if !removed && self.path.exists() {
                warn!(path = %self.path.display(), "cannot remove scratch directory of artifact download");
            }
        }
        IN_USE.lock().remove(&self.path);
    }
}

/// Removes the scratch directories of agents that no longer run, unless they are worth resuming.
fn remove_stale(scratch: &Path) {
    let Ok(entries) = fs::read_dir(scratch) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        // Held while a directory is removed, so that no download begins in it.
        let in_use = IN_USE.lock();
        let is_stale = if name.starts_with(RESUMABLE) {
            let age = entry
                .metadata()
                .and_then(|metadata| metadata.modified())
                .ok()
                .and_then(|changed| changed.elapsed().ok());
            !in_use.contains(&path) && (Checkpoint::read(&path).is_none() || age.is_some_and(|age| age > KEPT_FOR))
        } else {
            let pid = name.strip_prefix("fetch-").and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
            pid.is_some_and(|pid| pid != std::process::id() && !Path::new(&format!("/proc/{pid}")).exists())
        };
        if is_stale && let Err(error) = fs::remove_dir_all(&path) {
            warn!(%error, path = %path.display(), "cannot remove scratch directory of an earlier artifact download");
        }
    }
}
