//! Listing and sharing mounts, and unmounting the agent's mounts.

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::tree::FileId;

/// Directory entries that are checked one by one before the list of all mounts is read instead. Reading it takes a
/// microsecond per mount of the machine, and every task has mounts.
const ENTRY_LIMIT: usize = 256;
/// Passes over a directory, because a mount may hide others.
const MAX_PASSES: usize = 16;

/// One line of `/proc/self/mountinfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// The mount point.
    pub target: PathBuf,
    /// The directory of the file system that is mounted there.
    pub root: PathBuf,
    /// `ext4`, `tmpfs`, `cgroup2`, …
    pub filesystem: String,
    /// The device, or an arbitrary name.
    pub source: String,
    /// The options of the file system itself.
    pub super_options: String,
}

/// All mounts of this process's mount namespace, in the order in which they were made.
pub fn list() -> io::Result<Vec<Mount>> {
    Ok(std::fs::read_to_string("/proc/self/mountinfo")?.lines().filter_map(parse).collect())
}

/// Lets mounts below `directory` pass between the host and the containers that bind it. `directory` has no symbolic links.
pub fn share(directory: &Path) -> io::Result<()> {
    use nix::mount::{MsFlags, mount};
    let table = std::fs::read_to_string("/proc/self/mountinfo")?;
    let around = table
        .lines()
        .filter_map(|line| Some((parse(line)?.target, line)))
        .filter(|(target, _)| directory.starts_with(target));
    let Some((target, line)) = around.max_by_key(|(target, _)| target.as_os_str().len()) else { return Ok(()) };
    // Binding it again would double every mount below it.
    if line.split(' ').take_while(|field| *field != "-").any(|field| field.starts_with("shared:")) {
        return Ok(());
    }
    if target != directory {
        mount(Some(directory), directory, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    }
    Ok(mount(None::<&str>, directory, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>)?)
}

/// Unmounts everything at or below a directory of the agent, and then [removes](crate::tree::remove) it.
pub fn remove_tree(directory: &Path) -> io::Result<()> {
    unmount_below(directory)?;
    crate::tree::remove(directory)
}

/// The mount points at or below `directory`.
pub fn below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = directory.canonicalize()?;
    Ok(list()?.into_iter().map(|mount| mount.target).filter(|target| target.starts_with(&directory)).collect())
}

/// Whether `inner` is the directory `outer` or lies in it, also by way of links or bind mounts.
pub fn contains(outer: &Path, inner: &Path) -> bool {
    let (Ok(outer), Ok(inner)) = (outer.canonicalize(), inner.canonicalize()) else { return false };
    let Some(outer_id) = FileId::at(&outer) else { return false };
    if inner.ancestors().any(|dir| FileId::at(dir) == Some(outer_id)) {
        return true;
    }
    // The bind mount of a subdirectory has other ancestors than its source.
    if FileId::at(&inner).is_none_or(|id| id.device != outer_id.device) {
        return false;
    }
    let mounts = list().unwrap_or_default();
    let in_file_system = |path: &Path| {
        let around = mounts.iter().filter(|mount| path.starts_with(&mount.target));
        let mount = around.max_by_key(|mount| mount.target.as_os_str().len())?;
        Some(mount.root.join(path.strip_prefix(&mount.target).ok()?))
    };
    in_file_system(&inner).zip(in_file_system(&outer)).is_some_and(|(inner, outer)| inner.starts_with(outer))
}

/// Unmounts everything at or below `directory`, the deepest first, and returns the number of mounts.
///
/// `directory` must belong to the agent alone. Mounts elsewhere are not touched.
pub fn unmount_below(directory: &Path) -> io::Result<usize> {
    let mut unmounted = 0;
    for _ in 0..MAX_PASSES {
        let mut budget = ENTRY_LIMIT;
        let mut targets = Vec::new();
        let complete = collect(directory, true, &mut budget, &mut targets);
        if !complete {
            targets =
                list()?.into_iter().map(|mount| mount.target).filter(|target| target.starts_with(directory)).collect();
        }
        if targets.is_empty() {
            break;
        }
        for target in targets.iter().rev() {
            unmounted += unmount_at(target)?;
        }
        if !complete {
            break;
        }
    }
    Ok(unmounted)
}

/// Unmounts all layers at `target` and returns their number.
fn unmount_at(target: &Path) -> io::Result<usize> {
    let mut layers = 0;
    loop {
        match nix::mount::umount2(target, nix::mount::MntFlags::MNT_DETACH) {
            Ok(()) => layers += 1,
            Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => return Ok(layers),
            Err(errno) => return Err(errno.into()),
        }
    }
}

/// Adds the outermost mounts at or below `path` to `found`. Mounts inside another mount go away with it.
///
/// Each entry costs one of `budget`. Returns false if that was not enough.
fn collect(path: &Path, is_dir: bool, budget: &mut usize, found: &mut Vec<PathBuf>) -> bool {
    let Some(left) = budget.checked_sub(1) else { return false };
    *budget = left;
    match is_mount(path) {
        Ok(true) => {
            found.push(path.to_owned());
            return true;
        }
        Ok(false) if is_dir => {}
        Ok(false) => return true,
        Err(error) => return error.kind() == io::ErrorKind::NotFound,
    }
    let Ok(mut entries) = std::fs::read_dir(path) else { return false };
    entries.all(|entry| {
        let kind = entry.and_then(|entry| Ok((entry.file_type()?, entry.path())));
        kind.is_ok_and(|(kind, path)| collect(&path, kind.is_dir(), budget, found))
    })
}

/// Whether `path` is a mount point. Kernels before Linux 5.8 cannot tell, which is an error.
fn is_mount(path: &Path) -> io::Result<bool> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut found = std::mem::MaybeUninit::<libc::statx>::zeroed();
    let flags = libc::AT_SYMLINK_NOFOLLOW | libc::AT_NO_AUTOMOUNT;
    // SAFETY: the path ends with a zero byte, and the kernel fills a structure that outlives the call; zeroed, it is
    // already valid.
    let (result, found) = unsafe {
        let result = libc::statx(libc::AT_FDCWD, path.as_ptr(), flags, libc::STATX_TYPE, found.as_mut_ptr());
        (result, found.assume_init())
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    let mount_root = u64::from(libc::STATX_ATTR_MOUNT_ROOT.unsigned_abs());
    if found.stx_attributes_mask & mount_root == 0 {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(found.stx_attributes & mount_root != 0)
}

fn parse(line: &str) -> Option<Mount> {
    let (head, tail) = line.split_once(" - ")?;
    let mut head = head.split(' ').skip(3);
    let root = unescape(head.next()?);
    let target = unescape(head.next()?);
    let mut tail = tail.split(' ');
    Some(Mount {
        target: target.into(),
        root: root.into(),
        filesystem: tail.next()?.to_owned(),
        source: unescape(tail.next()?),
        super_options: tail.next().unwrap_or_default().to_owned(),
    })
}

/// Decodes the kernel's escapes, for example `\040` for a space.
fn unescape(field: &str) -> String {
    let mut out = Vec::with_capacity(field.len());
    let mut rest = field.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        let octal = after.get(..3).filter(|_| byte == b'\\').and_then(|digits| std::str::from_utf8(digits).ok());
        if let Some(value) = octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            out.push(value);
            rest = after.get(3..).unwrap_or_default();
        } else {
            out.push(byte);
            rest = after;
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_with_optional_fields_and_escapes_is_parsed() {
        let line = r"36 35 98:0 /m /mnt\040a rw,noatime master:1 propagate_from:2 - ext3 /dev/root rw,errors=continue";
        let expected = Mount {
            target: "/mnt a".into(),
            root: "/m".into(),
            filesystem: "ext3".into(),
            source: "/dev/root".into(),
            super_options: "rw,errors=continue".into(),
        };
        assert_eq!(parse(line), Some(expected));
        assert_eq!(parse("nonsense"), None);
        assert!(list().unwrap().iter().any(|mount| mount.target == Path::new("/proc")));
    }
}
