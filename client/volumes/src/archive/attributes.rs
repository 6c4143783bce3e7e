//! Owner, mode, time and extended attributes of a file.

use std::collections::BTreeMap;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

/// The kernel's limit on a list of names, and on a value.
const MAX_XATTR_BYTES: usize = 64 << 10;

/// Extended attributes that give no privileges.
const PLAIN_XATTRS: [&[u8]; 2] = [b"user.", b"system.posix_acl_"];
/// Privileged extended attributes that are copied too. Labels of security modules belong to the node.
const PRIVILEGED_XATTRS: [&[u8]; 2] = [b"trusted.", b"security.capability"];

const SET_IDS: u32 = 0o6000;

#[derive(Debug, Clone, Default)]
pub(super) struct Attributes {
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Seconds since 1970, and nanoseconds.
    pub(super) mtime: (i64, i64),
    pub(super) xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Attributes {
    /// Without extended attributes.
    pub(super) fn of(facts: &Metadata) -> Self {
        let mode = facts.mode() & 0o7777;
        let mtime = (facts.mtime(), facts.mtime_nsec());
        Self { mode, uid: facts.uid(), gid: facts.gid(), mtime, xattrs: BTreeMap::new() }
    }

    pub(super) fn read_xattrs(&mut self, path: &Path) -> io::Result<()> {
        for name in xattr_names(path)? {
            let mut value = vec![0; MAX_XATTR_BYTES];
            match rustix::fs::getxattr(path, name.as_slice(), value.as_mut_slice()) {
                Ok(length) => value.truncate(length),
                Err(Errno::NODATA) => continue,
                Err(error) => return Err(error.into()),
            }
            self.xattrs.insert(name, value);
        }
        Ok(())
    }

    /// Removes the attributes that would let a file raise its user's privileges. Returns whether there were any.
    pub(super) fn drop_privileges(&mut self, is_dir: bool) -> bool {
        let before = (self.mode, self.xattrs.len());
        self.mode &= if is_dir { !0 } else { !SET_IDS };
        self.xattrs.retain(|name, _| PLAIN_XATTRS.iter().any(|prefix| name.starts_with(prefix)));
        before != (self.mode, self.xattrs.len())
    }

    /// Follows no symbolic link at the end of `path`.
    pub(super) fn apply(&self, path: &Path) -> io::Result<()> {
        if rustix::process::geteuid().is_root() {
            // The owner first, because changing it clears set-ID bits and capabilities.
            std::os::unix::fs::lchown(path, Some(self.uid), Some(self.gid))?;
        }
        if !path.is_symlink() {
            // A new file inherits the default ACL of its directory.
            for stale in xattr_names(path)?.iter().filter(|name| !self.xattrs.contains_key(*name)) {
                rustix::fs::lremovexattr(path, stale.as_slice())?;
            }
            for (name, value) in &self.xattrs {
                rustix::fs::lsetxattr(path, name.as_slice(), value, XattrFlags::empty())?;
            }
            fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        let time = Timespec { tv_sec: self.mtime.0, tv_nsec: self.mtime.1 };
        let times = Timestamps { last_access: time, last_modification: time };
        Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

fn xattr_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    // Most files have no extended attributes, and the kernel allocates as much as the buffer holds.
    match rustix::fs::listxattr(path, [0; 1].as_mut_slice()) {
        Ok(_) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Err(Errno::RANGE) => {}
        Err(error) => return Err(error.into()),
    }
    let mut list = vec![0; MAX_XATTR_BYTES];
    let length = rustix::fs::listxattr(path, list.as_mut_slice())?;
    list.truncate(length);
    let is_copied = |name: &&[u8]| PLAIN_XATTRS.iter().chain(&PRIVILEGED_XATTRS).any(|prefix| name.starts_with(prefix));
    Ok(list.split(|byte| *byte == 0).filter(is_copied).map(<[u8]>::to_vec).collect())
}
