//! A directory as the store of backups.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::store::BackupStore;

/// A file is written as `.NAME.partial`, and renamed when it is durable.
const PARTIAL: &str = ".partial";

pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Runs `work` on a thread, because a network file system may block for long.
    async fn run<T: Send + 'static>(
        &self,
        verb: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let path = self.0.clone();
        let result = tokio::task::spawn_blocking(move || work(&path)).await.unwrap_or_else(|error| Err(error.into()));
        result.map_err(|error| format!("cannot {verb} {}: {error}", self.0.display()))
    }
}

#[async_trait]
impl BackupStore for Directory {
    /// Not the data directory, whose disk the Raft log needs.
    fn scratch_dir(&self) -> &Path {
        &self.0
    }

    /// Also creates the directory, and removes the partial files with this prefix that a crash has left.
    async fn list(&self, prefix: &str) -> Result<Vec<String>, String> {
        let prefix = prefix.to_owned();
        self.run("use the directory", move |dir| {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let mut names = Vec::new();
            for entry in fs::read_dir(dir)? {
                let entry = entry?;
                // Links and directories are never ours.
                let (Ok(name), true) = (entry.file_name().into_string(), entry.file_type()?.is_file()) else {
                    continue;
                };
                if name.starts_with(&prefix) {
                    names.push(name);
                } else if name
                    .strip_prefix('.')
                    .is_some_and(|rest| rest.starts_with(&prefix) && rest.ends_with(PARTIAL))
                {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(names)
        })
        .await
    }

    async fn put(&self, name: &str, mut content: File) -> Result<(), String> {
        let name = name.to_owned();
        self.run("write a backup to", move |dir| {
            // It has mode 0600, and is removed on errors.
            let mut partial =
                tempfile::Builder::new().prefix(&format!(".{name}")).suffix(PARTIAL).rand_bytes(0).tempfile_in(dir)?;
            io::copy(&mut content, partial.as_file_mut())?;
            partial.as_file().sync_all()?;
            partial.persist(dir.join(name))?;
            File::open(dir)?.sync_all()
        })
        .await
    }

    async fn get(&self, name: &str) -> Result<File, String> {
        let name = name.to_owned();
        self.run("read a backup in", move |dir| {
            let file = File::open(dir.join(name))?;
            // Otherwise the page cache would be verified, and not the disk. Some file systems take no advice.
            let _advised = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
            Ok(file)
        })
        .await
    }

    async fn delete(&self, name: &str) -> Result<(), String> {
        let name = name.to_owned();
        self.run("delete a backup in", move |dir| fs::remove_file(dir.join(name))).await
    }
}
