//! Keeps the data of allocations whose directories go: for the trash, and on a machine that was found to be a copy of another.

use std::fs::{self, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tracing::warn;

use super::{AllocDir, data_paths, list, remove_dir};
use crate::error::Error;

/// In the directory of allocations: the data that tasks wrote under the former node ID.
const SET_ASIDE_DIR: &str = "former-identity";

/// Keeps the data of all allocations from being removed with the identity: tasks may have written it after the image was
/// made. No task may be running. Blocks.
///
/// # Errors
///
/// If a directory cannot be moved.
pub fn set_data_aside(alloc_dir: &Path) -> Result<(), Error> {
    let kept = alloc_dir.join(SET_ASIDE_DIR);
    for id in list(alloc_dir).map_err(Error::io("list", alloc_dir))? {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&kept).map_err(Error::io("create", &kept))?;
        let from = AllocDir::new(alloc_dir, id);
        let to = AllocDir::new(&kept, id);
        to.take_data(&from, &from.subdirectories()?)?;
        warn!(alloc_id = %id, path = %to.root().display(), "keeping the data of an allocation of the former identity");
    }
    Ok(())
}

impl AllocDir {
    /// Removes all but the data that a successor would take over, so no secrets and no logs. Returns whether there is such
    /// data; if not, nothing is changed. Idempotent. Blocks.
    pub(crate) fn reduce_to_data(&self) -> Result<bool, Error> {
        if !self.root.is_dir() {
            return Ok(false);
        }
        let is_directory = |path: &Path| fs::symlink_metadata(path).is_ok_and(|facts| facts.is_dir());
        let has_files = |path: &PathBuf| {
            path.ancestors().take(2).all(is_directory) && fs::read_dir(path).is_ok_and(|mut all| all.next().is_some())
        };
        let kept: Vec<_> =
            data_paths(&self.subdirectories()?).map(|path| self.root.join(path)).filter(has_files).collect();
        if kept.is_empty() {
            return Ok(false);
        }
        orch_host::mounts::unmount_below(&self.root).map_err(Error::io("unmount everything below", &self.root))?;
        for dir in kept.iter().filter_map(|path| path.parent()).chain([self.root()]) {
            for entry in fs::read_dir(dir).map_err(Error::io("list", dir))?.flatten() {
                if !kept.iter().any(|path| path.starts_with(entry.path())) {
                    remove_dir(&entry.path())?;
                }
            }
            // As a volume, it is for tasks of any user.
            fs::set_permissions(dir, Permissions::from_mode(0o755)).map_err(Error::io("set the mode of", dir))?;
        }
        Ok(true)
    }

    /// The names of the directories in the root. The task directories are among them.
    fn subdirectories(&self) -> Result<Vec<String>, Error> {
        let entries = fs::read_dir(&self.root).map_err(Error::io("list", &self.root))?.flatten();
        let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        Ok(directories.filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }
}

#[cfg(test)]
mod tests {
    use orch_model::AllocId;

    use super::super::SecretsReader;
    use super::*;

    #[test]
    fn only_the_files_that_a_successor_would_take_are_left_for_the_trash() {
        let parent = tempfile::tempdir().unwrap();
        let dir = AllocDir::new(parent.path(), AllocId::default());
        dir.create_shared(false).unwrap();
        dir.create_task("web", &SecretsReader::ImageUser, 1).unwrap();
        assert!(!dir.reduce_to_data().unwrap());
        let files =
            ["alloc/data/rows", "web/local/cache", "web/secrets/token", "web/tmp/draft", "alloc/logs/web.stdout.0"];
        files.iter().for_each(|file| fs::write(dir.root().join(file), "1").unwrap());
        assert!(dir.reduce_to_data().unwrap());
        assert_eq!(files.map(|file| dir.root().join(file).exists()), [true, true, false, false, false]);
    }
}
