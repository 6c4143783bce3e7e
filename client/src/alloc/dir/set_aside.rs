//! The data of allocations on a machine that was found to be a copy of another.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use tracing::warn;

use super::{AllocDir, list};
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
        let (from, to) = (AllocDir::new(alloc_dir, id), AllocDir::new(&kept, id));
        let entries = fs::read_dir(from.root()).map_err(Error::io("list", from.root()))?.flatten();
        let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let tasks: Vec<_> = directories.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        to.take_data(&from, &tasks)?;
        warn!(alloc_id = %id, path = %to.root().display(), "keeping the data of an allocation of the former identity");
    }
    Ok(())
}
