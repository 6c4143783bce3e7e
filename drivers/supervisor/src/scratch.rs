//! The temporary data directory of a development agent. The agent removes it, or the supervisor if the agent was killed.

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use orch_host::{mounts, tree};

/// A directory that is removed when its agent ends, unless a volume in it has data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScratchDir {
    pub path: PathBuf,
    /// The directory below `path` that has one entry for each volume.
    pub volumes: Option<PathBuf>,
}

/// The result of [`ScratchDir::clean_up`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScratchFate {
    Removed,
    /// It stays whole: a volume is of little use without its name, its jobs and their secrets.
    Kept,
}

impl ScratchDir {
    /// Unmounts everything in the directory, and removes it unless a volume has data. Idempotent.
    pub fn clean_up(&self) -> io::Result<ScratchFate> {
        // Also if it stays: the secrets of tasks are mounted file systems, and no other process will unmount them.
        mounts::unmount_below(&self.path)?;
        if self.volumes.as_deref().is_some_and(may_have_data) {
            return Ok(ScratchFate::Kept);
        }
        match tree::remove(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(ScratchFate::Removed),
        }
    }
}

/// A directory that cannot be read may have data.
fn may_have_data(volumes: &Path) -> bool {
    match fs::read_dir(volumes) {
        Ok(mut entries) => entries.any(|entry| !entry.is_ok_and(|entry| is_dispensable(&entry))),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Whether `entry` is an empty directory, or hidden like the trash. A file is the image of a volume.
fn is_dispensable(entry: &DirEntry) -> bool {
    if entry.file_name().as_encoded_bytes().starts_with(b".") {
        return true;
    }
    fs::read_dir(entry.path()).is_ok_and(|mut files| files.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cleans up a directory with these files, and these directories, which end with a slash.
    fn fate_with(paths: &[&str]) -> ScratchFate {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("scratch");
        for name in paths {
            let (directory, file) = name.rsplit_once('/').unwrap();
            fs::create_dir_all(path.join(directory)).unwrap();
            if !file.is_empty() {
                fs::write(path.join(name), "").unwrap();
            }
        }
        let fate = ScratchDir { path: path.clone(), volumes: Some(path.join("volumes")) }.clean_up().unwrap();
        let is_kept = fate == ScratchFate::Kept;
        assert_eq!(path.exists(), is_kept);
        assert!(paths.iter().all(|name| path.join(name).exists() == is_kept));
        fate
    }

    #[test]
    fn a_volume_with_data_keeps_the_whole_directory() {
        assert_eq!(fate_with(&["server/log", "volumes/empty/", "volumes/db/.hidden"]), ScratchFate::Kept);
        assert_eq!(fate_with(&["volumes/limited/", "volumes/limited.img"]), ScratchFate::Kept);
    }

    #[test]
    fn empty_and_deleted_volumes_keep_nothing() {
        assert_eq!(fate_with(&[]), ScratchFate::Removed);
        assert_eq!(fate_with(&["server/log"]), ScratchFate::Removed);
        assert_eq!(fate_with(&["volumes/empty/", "volumes/.trash/1/data/table"]), ScratchFate::Removed);
    }
}
