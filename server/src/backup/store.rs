//! The interface to the place where scheduled backups are kept.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;

use super::bucket::Bucket;
use super::directory::Directory;
use crate::config::BackupDestination;

/// A flat set of files, which may include those of others. Errors are sentences without secrets.
#[async_trait]
pub(crate) trait BackupStore: Send + Sync {
    /// Directory for temporary files of the size of a backup.
    fn scratch_dir(&self) -> &Path;

    /// Names of the files that begin with `prefix`.
    async fn list(&self, prefix: &str) -> Result<Vec<String>, String>;

    /// Stores `content` durably, and either completely or not at all.
    async fn put(&self, name: &str, content: File) -> Result<(), String>;

    /// The bytes as they are stored.
    async fn get(&self, name: &str) -> Result<File, String>;

    async fn delete(&self, name: &str) -> Result<(), String>;
}

/// Opens the destination. It sends and writes nothing.
pub(crate) fn open(destination: &BackupDestination, data_dir: &Path) -> Result<Arc<dyn BackupStore>, String> {
    Ok(match destination {
        BackupDestination::Directory(path) => Arc::new(Directory::new(path)),
        BackupDestination::S3(settings) => Arc::new(Bucket::open(settings, data_dir)?),
    })
}
