//! Removing and measuring directory trees that tasks have written. No link is followed, and no mount is entered.
//!
//! Each step is relative to an open directory, so a task that swaps a path for a link cannot lead the walk outside.
//! Only one level is open at a time, so the depth is not limited.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, renameat};
use nix::sys::stat::{FchmodatFlags, Mode, fchmodat, fstatat};
use nix::unistd::{UnlinkatFlags, unlinkat};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The identity of a file or directory, whatever path leads to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FileId {
    pub device: u64,
    pub inode: u64,
}

impl FileId {
    pub fn of(facts: &fs::Metadata) -> Self {
        Self { device: facts.dev(), inode: facts.ino() }
    }

    /// Follows links. `None` if nothing is there.
    pub fn at(path: &Path) -> Option<Self> {
        fs::metadata(path).ok().map(|facts| Self::of(&facts))
    }
}

/// Removes a file, a link, or a directory with all that is in it. A missing path counts as removed.
///
/// A mount stays with its files and the directories above it. All else is removed, and the error names the mount.
pub fn remove(path: &Path) -> io::Result<()> {
    let mut is_inside = false;
    let mut unlink = |dir: &File, name: &OsStr| {
        let mut unlinked = unlinkat(dir, name, UnlinkatFlags::NoRemoveDir);
        // Without root, a read-only directory of a task must be made writable first. The parent of `path` is not ours to change.
        if is_inside
            && unlinked == Err(Errno::EACCES)
            && fchmodat(dir, ".", Mode::S_IRWXU, FchmodatFlags::FollowSymlink).is_ok()
        {
            unlinked = unlinkat(dir, name, UnlinkatFlags::NoRemoveDir);
        }
        is_inside = true;
        match unlinked {
            Ok(()) => Ok(EntryKind::Other),
            Err(Errno::EISDIR) => Ok(EntryKind::Directory),
            Err(errno) => Err(errno),
        }
    };
    walk(path, &mut unlink, &|dir, name| unlinkat(dir, name, UnlinkatFlags::RemoveDir))
}

/// The disk space that [`remove`] would free. Entries that cannot be read count as empty.
pub fn allocated_bytes(path: &Path) -> u64 {
    let mut bytes = 0_u64;
    let mut linked = HashSet::new();
    let mut measure = |dir: &File, name: &OsStr| {
        let facts = fstatat(dir, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let is_dir = facts.st_mode & libc::S_IFMT == libc::S_IFDIR;
        if is_dir || facts.st_nlink == 1 || linked.insert(facts.st_ino) {
            bytes = bytes.saturating_add(facts.st_blocks.unsigned_abs().saturating_mul(BLOCK_BYTES));
        }
        Ok(if is_dir { EntryKind::Directory } else { EntryKind::Other })
    };
    let _the_rest_is_counted = walk(path, &mut measure, &|_, _| Ok(()));
    bytes
}

#[derive(PartialEq, Eq)]
enum EntryKind {
    Directory,
    Other,
}

/// One directory on the walk's current path.
struct Level {
    name: OsString,
    id: FileId,
    unvisited: Vec<OsString>,
}

/// Calls `visit` for each entry, and `leave` for each directory after its entries. Returns the first failure.
fn walk(
    root: &Path,
    visit: &mut dyn FnMut(&File, &OsStr) -> nix::Result<EntryKind>,
    leave: &dyn Fn(&File, &OsStr) -> nix::Result<()>,
) -> io::Result<()> {
    let (Some(parent), Some(name)) = (root.parent(), root.file_name()) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the path does not end with a name"));
    };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    let mut dir = match OpenOptions::new().read(true).custom_flags(libc::O_PATH | libc::O_DIRECTORY).open(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let mut levels =
        vec![Level { name: parent.into(), id: FileId::of(&dir.metadata()?), unvisited: vec![name.into()] }];
    let mut failure = None;
    while let Some(level) = levels.last_mut() {
        let (name, result) = if let Some(name) = level.unvisited.pop() {
            let entered = visit(&dir, &name)
                .and_then(|kind| if kind == EntryKind::Directory { enter(&dir, &name).map(Some) } else { Ok(None) });
            if let Ok(Some((child, unvisited))) = entered {
                levels.push(Level { name, id: FileId::of(&child.metadata()?), unvisited });
                dir = child;
                continue;
            }
            (name, entered.map(drop))
        } else {
            let (Some(left), Some(above)) = (levels.pop(), levels.last()) else { break };
            dir = open_directory(&dir, "..".as_ref())?;
            if FileId::of(&dir.metadata()?) != above.id {
                return Err(io::Error::other("a directory in it was moved meanwhile"));
            }
            let result = leave(&dir, &left.name);
            (left.name, result)
        };
        if let Some(errno) = result.err().filter(|errno| *errno != Errno::ENOENT && failure.is_none()) {
            let path: PathBuf = levels.iter().map(|level| &level.name).chain([&name]).collect();
            failure = Some(describe(errno, &path));
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Opens and lists a subdirectory. Fails with `EBUSY` for a mount point, as `unlink` does.
fn enter(parent: &File, name: &OsStr) -> nix::Result<(File, Vec<OsString>)> {
    let dir = open_directory(parent, name)?;
    // This call never renames anything, but it compares the mounts first. Device numbers do not show a bind mount, and
    // `openat2` needs Linux 5.6.
    if renameat(parent, ".", &dir, ".") == Err(Errno::EXDEV) {
        return Err(Errno::EBUSY);
    }
    let mut names = Vec::new();
    for entry in Dir::openat(&dir, ".", OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty())? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            names.push(name.to_owned());
        }
    }
    Ok((dir, names))
}

fn open_directory(parent: &File, name: &OsStr) -> nix::Result<File> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(parent, name, flags, Mode::empty()).map(File::from)
}

fn describe(errno: Errno, path: &Path) -> io::Error {
    let cause = if errno == Errno::EBUSY { "a file system is mounted there" } else { errno.desc() };
    io::Error::new(io::Error::from(errno).kind(), format!("{:.500}: {cause}", path.display().to_string()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::sys::stat::mkdirat;

    use super::*;

    /// `tree/inside` and `outside/file`.
    fn site() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let tree = dir.path().join("tree");
        let outside = dir.path().join("outside");
        fs::create_dir_all(tree.join("inside")).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("file"), vec![1; 1 << 20]).unwrap();
        (dir, tree, outside)
    }

    #[test]
    fn links_are_removed_and_their_targets_stay() {
        let (dir, tree, outside) = site();
        let link = dir.path().join("link");
        symlink(&outside, tree.join("inside/link")).unwrap();
        symlink(&outside, &link).unwrap();
        assert!(allocated_bytes(&tree) < 1 << 20);
        for path in [&tree, &link, &tree, &tree.join("inside")] {
            remove(path).unwrap();
            assert!(fs::symlink_metadata(path).is_err());
        }
        assert!(outside.join("file").exists());
    }

    #[test]
    fn a_tree_deeper_than_any_path_is_removed() {
        let (_dir, tree, _) = site();
        let mut level = File::open(&tree).unwrap();
        for _ in 0..5000 {
            mkdirat(&level, "d", Mode::S_IRWXU).unwrap();
            level = open_directory(&level, "d".as_ref()).unwrap();
        }
        remove(&tree).unwrap();
        assert!(!tree.exists());
    }

    #[test]
    fn a_file_with_two_names_is_measured_once() {
        let (_dir, _, outside) = site();
        fs::hard_link(outside.join("file"), outside.join("again")).unwrap();
        assert_eq!(allocated_bytes(&outside) >> 20, 1);
    }

    mod needs_root {
        use nix::mount::{MsFlags, mount, umount};

        use super::*;

        fn bind(source: &Path, target: &Path) {
            mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        }

        #[test]
        fn a_bind_mount_of_the_same_file_system_keeps_its_files() {
            let (_dir, tree, outside) = site();
            let inside = tree.join("inside");
            fs::write(tree.join("own"), "").unwrap();
            bind(&outside, &inside);
            let results = [remove(&tree), remove(&inside)];
            umount(&inside).unwrap();
            for result in results {
                assert_eq!(
                    result.unwrap_err().to_string(),
                    format!("{}: a file system is mounted there", inside.display())
                );
            }
            assert!(outside.join("file").exists() && !tree.join("own").exists());
        }
    }

    #[test]
    fn read_only_directories_are_removed_without_root_but_the_parent_keeps_its_mode() {
        use std::os::unix::fs::PermissionsExt as _;

        // Root ignores modes. The user for file access belongs to this thread alone, and stays as it is without root.
        nix::unistd::setfsuid(65534.into());
        let parent = tempfile::tempdir().unwrap();
        let tree = parent.path().join("tree");
        fs::create_dir_all(tree.join("modules")).unwrap();
        fs::write(tree.join("modules/file"), "").unwrap();
        let set_mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        for directory in [tree.join("modules").as_path(), &tree, parent.path()] {
            set_mode(directory, 0o555);
        }
        assert_eq!(remove(&tree).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        set_mode(parent.path(), 0o700);
        remove(&tree).unwrap();
        assert!(!tree.exists());
    }
}
