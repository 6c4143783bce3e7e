//! Rotated log files: `<task>.<stdout|stderr>.<index>`. The index only grows.
//!
//! Tasks can change their log directory, and the processes that read and write it run as root. So nothing here follows a
//! symbolic link in the place of the directory or of a file, and only regular files are opened.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// One of a task's two output streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// Both streams in the order of their descriptors.
    pub const BOTH: [Self; 2] = [Self::Stdout, Self::Stderr];
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        })
    }
}

/// The name of the file with this index.
pub fn name(task: &str, stream: Stream, index: u64) -> String {
    format!("{task}.{stream}.{index}")
}

/// The log directory of an allocation, open.
#[derive(Debug)]
pub struct LogDir(File);

impl LogDir {
    /// Fails if something else than a directory is at `path`.
    pub fn open(path: &Path) -> io::Result<Self> {
        locate(path, libc::O_DIRECTORY).map(Self)
    }

    fn path(&self, name: &str) -> PathBuf {
        by_descriptor(&self.0).join(name)
    }

    /// The indexes of a stream's files, ascending.
    pub fn indexes(&self, task: &str, stream: Stream) -> io::Result<Vec<u64>> {
        let prefix = format!("{task}.{stream}.");
        let mut found = Vec::new();
        for entry in fs::read_dir(by_descriptor(&self.0))? {
            let entry = entry?;
            let index = entry.file_name().to_str().and_then(|name| name.strip_prefix(&prefix)?.parse::<u64>().ok());
            found.extend(index.filter(|_| entry.file_type().is_ok_and(|kind| kind.is_file())));
        }
        found.sort_unstable();
        Ok(found)
    }

    pub fn size(&self, name: &str) -> io::Result<u64> {
        Ok(fs::symlink_metadata(self.path(name))?.len())
    }

    /// Opens an existing file.
    pub fn file(&self, name: &str, options: &OpenOptions) -> io::Result<File> {
        // Opening a device or a named pipe has effects of its own, so the type is checked first.
        let found = locate(&self.path(name), 0)?;
        if !found.metadata()?.is_file() {
            return Err(io::Error::other(format!("{name} is not a regular file")));
        }
        options.open(by_descriptor(&found))
    }

    /// Opens a file for writing, and creates it with `mode` if it is missing.
    pub fn file_or_new(&self, name: &str, options: &OpenOptions, mode: u32) -> io::Result<File> {
        match options.clone().create_new(true).mode(mode).open(self.path(name)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => self.file(name, options),
            created => created,
        }
    }

    pub fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    /// Removes the oldest files until `keep` remain. Returns the first error after trying all of them.
    pub fn prune(&self, task: &str, stream: Stream, keep: u32) -> io::Result<()> {
        let found = self.indexes(task, stream)?;
        let keep = usize::try_from(keep.max(1)).unwrap_or(usize::MAX);
        let surplus = found.len().saturating_sub(keep);
        let mut result = Ok(());
        for index in found.into_iter().take(surplus) {
            match self.remove(&name(task, stream, index)) {
                Err(error) if error.kind() != ErrorKind::NotFound => result = result.and(Err(error)),
                _ => {}
            }
        }
        result
    }
}

/// A descriptor of what is at `path`, even of a symbolic link, without opening it.
fn locate(path: &Path, flags: libc::c_int) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW | flags).open(path)
}

fn by_descriptor(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_removes_the_oldest_files_of_one_stream() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["web.stdout.8", "web.stdout.9", "web.stdout.10", "web.stderr.0", "web.stdout.x", "web2.stdout.1"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let logs = LogDir::open(directory.path()).unwrap();
        assert_eq!(logs.indexes("web", Stream::Stdout).unwrap(), [8, 9, 10]);
        logs.prune("web", Stream::Stdout, 2).unwrap();
        assert_eq!(logs.indexes("web", Stream::Stdout).unwrap(), [9, 10]);
        assert_eq!(logs.indexes("web", Stream::Stderr).unwrap(), [0]);
        assert!(directory.path().join("web2.stdout.1").exists());
    }

    #[test]
    fn no_link_is_followed_and_no_pipe_is_opened() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        fs::create_dir(at("logs")).unwrap();
        fs::write(at("secret"), "of the host").unwrap();
        for (content, link) in [("logs", "linked"), ("../secret", "logs/t.stdout.0"), ("../new", "logs/t.stdout.1")] {
            std::os::unix::fs::symlink(content, at(link)).unwrap();
        }
        nix::unistd::mkfifo(&at("logs/t.stdout.2"), nix::sys::stat::Mode::S_IRWXU).unwrap();

        assert!(LogDir::open(&at("linked")).is_err());
        let logs = LogDir::open(&at("logs")).unwrap();
        assert_eq!(logs.indexes("t", Stream::Stdout).unwrap(), [0; 0]);
        for name in (0..3).map(|index| name("t", Stream::Stdout, index)) {
            assert!(logs.file(&name, OpenOptions::new().read(true)).is_err(), "{name}");
            assert!(logs.file_or_new(&name, OpenOptions::new().write(true), 0o644).is_err(), "{name}");
        }
        assert!(!at("new").exists());
    }
}
