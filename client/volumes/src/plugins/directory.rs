//! The plugin `mkdir`, and the owner and mode that built-in plugins give a directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::{Created, VolumeOrder};
use crate::error::{Error, cannot};

const DEFAULT_MODE: u32 = 0o700;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DirPermissions {
    uid: Option<u32>,
    gid: Option<u32>,
    mode: u32,
}

impl DirPermissions {
    pub(super) fn parse(VolumeOrder { plugin, parameters, .. }: &VolumeOrder) -> Result<Self, Error> {
        if let Some(unknown) = parameters.keys().find(|key| !matches!(key.as_str(), "uid" | "gid" | "mode")) {
            return Err(Error::Invalid(format!(
                "the host volume plugin {plugin:?} has no parameter {unknown:?}: it has uid, gid and mode"
            )));
        }
        let number = |parameter: &str, radix: u32, max: u32| {
            let Some(value) = parameters.get(parameter) else { return Ok(None) };
            let invalid =
                || Error::Invalid(format!("invalid {parameter} {value:?} for the host volume plugin {plugin:?}"));
            u32::from_str_radix(value, radix).ok().filter(|number| *number <= max).map(Some).ok_or_else(invalid)
        };
        Ok(Self {
            // The highest ID stands for "unchanged" in chown(2).
            uid: number("uid", 10, u32::MAX - 1)?,
            gid: number("gid", 10, u32::MAX - 1)?,
            mode: number("mode", 8, 0o7777)?.unwrap_or(DEFAULT_MODE),
        })
    }

    /// Gives `path` the values that differ from `before`. Other values may have been changed by hand, and stay.
    pub(super) fn apply_changes(self, before: Self, path: &Path) -> Result<(), Error> {
        let uid = self.uid.filter(|_| self.uid != before.uid);
        let gid = self.gid.filter(|_| self.gid != before.gid);
        if uid.is_some() || gid.is_some() {
            std::os::unix::fs::chown(path, uid, gid).map_err(cannot("change the owner of", path))?;
        }
        if self.mode != before.mode {
            fs::set_permissions(path, Permissions::from_mode(self.mode)).map_err(cannot("set the mode of", path))?;
        }
        Ok(())
    }

    fn apply(self, path: &Path) -> Result<(), Error> {
        std::os::unix::fs::chown(path, self.uid, self.gid).map_err(cannot("change the owner of", path))?;
        fs::set_permissions(path, Permissions::from_mode(self.mode)).map_err(cannot("set the mode of", path))
    }
}

/// A directory that exists keeps its owner and mode.
pub(super) fn create(path: &Path, permissions: DirPermissions) -> Result<Created, Error> {
    if !path.is_dir() {
        fs::create_dir_all(path).map_err(cannot("create", path))?;
        permissions.apply(path).inspect_err(|_| drop(fs::remove_dir(path)))?;
    }
    Ok(Created { path: path.to_owned(), bytes: 0 })
}

pub(super) fn delete(path: &Path) -> Result<(), Error> {
    orch_host::tree::remove(path).map_err(cannot("remove", path))
}
