//! Race-free access to directory trees that untrusted programs may have written.
//!
//! Each operation works on one name in an open directory and never follows a symbolic link, so that no link can
//! redirect it.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, open, openat, readlinkat, renameat};
use nix::sys::stat::{FileStat, Mode, SFlag, fchmod, fstatat, mkdirat};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat};

/// An open directory.
#[derive(Debug)]
pub(crate) struct Dir(OwnedFd);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    File,
    Dir,
    Link,
    /// A device, pipe or socket.
    Other,
}

impl Dir {
    /// Opens a directory by its path, following links: only for paths that no job controls.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(open(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?))
    }

    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self(self.0.try_clone()?))
    }

    pub(crate) fn set_mode(&self, mode: u32) -> io::Result<()> {
        Ok(fchmod(&self.0, Mode::from_bits_truncate(mode))?)
    }

    /// Opens a subdirectory; fails on a symbolic link.
    pub(crate) fn open_dir(&self, name: &OsStr) -> io::Result<Self> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        Ok(Self(openat(&self.0, single_name(name)?, flags, Mode::empty())?))
    }

    /// Opens a subdirectory, or creates it if missing. The flag is true if it was created.
    pub(crate) fn open_or_create_dir(&self, name: &OsStr, mode: u32) -> io::Result<(Self, bool)> {
        match mkdirat(&self.0, single_name(name)?, Mode::from_bits_truncate(mode)) {
            Ok(()) => Ok((self.open_dir(name)?, true)),
            Err(Errno::EEXIST) => Ok((self.open_dir(name)?, false)),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates a file for writing. Replaces a file or link of that name; fails on a directory.
    pub(crate) fn create(&self, name: &OsStr) -> io::Result<File> {
        self.remove_file(name)?;
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        Ok(openat(&self.0, single_name(name)?, flags, Mode::from_bits_truncate(0o600))?.into())
    }

    /// Opens a regular file for reading.
    pub(crate) fn open_file(&self, name: &OsStr) -> io::Result<File> {
        // Without `O_NONBLOCK`, opening a pipe would block until it has a writer.
        let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let file = File::from(openat(&self.0, single_name(name)?, flags, Mode::empty())?);
        if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
    }

    pub(crate) fn stat(&self, name: &OsStr) -> io::Result<Option<FileStat>> {
        match fstatat(&self.0, single_name(name)?, AtFlags::AT_SYMLINK_NOFOLLOW) {
            Ok(stat) => Ok(Some(stat)),
            Err(Errno::ENOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn kind(&self, name: &OsStr) -> io::Result<Option<FileKind>> {
        Ok(self.stat(name)?.map(|stat| file_kind(&stat)))
    }

    /// The names of all entries, sorted.
    pub(crate) fn names(&self) -> io::Result<Vec<OsString>> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let mut open = nix::dir::Dir::openat(&self.0, ".", flags, Mode::empty())?;
        let mut names = Vec::new();
        for entry in open.iter() {
            let name = entry?.file_name().to_bytes().to_vec();
            if name != b"." && name != b".." {
                names.push(OsString::from_vec(name));
            }
        }
        names.sort();
        Ok(names)
    }

    pub(crate) fn read_link(&self, name: &OsStr) -> io::Result<OsString> {
        Ok(readlinkat(&self.0, single_name(name)?)?)
    }

    pub(crate) fn symlink(&self, name: &OsStr, text: &OsStr) -> io::Result<()> {
        self.remove_file(name)?;
        Ok(symlinkat(text, &self.0, single_name(name)?)?)
    }

    /// Creates the hard link `name` to the file `old` in the directory `from`.
    pub(crate) fn hard_link(&self, name: &OsStr, from: &Self, old: &OsStr) -> io::Result<()> {
        self.remove_file(name)?;
        Ok(linkat(&from.0, single_name(old)?, &self.0, single_name(name)?, AtFlags::empty())?)
    }

    /// Moves `name` from the directory `from` to this one, as `new`. Replaces a file or link; fails on a directory.
    pub(crate) fn rename_from(&self, from: &Self, name: &OsStr, new: &OsStr) -> io::Result<()> {
        Ok(renameat(&from.0, single_name(name)?, &self.0, single_name(new)?)?)
    }

    /// Removes a file or link, if it exists.
    pub(crate) fn remove_file(&self, name: &OsStr) -> io::Result<()> {
        match unlinkat(&self.0, single_name(name)?, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Changes the owner of an entry; of a link itself, not of its target.
    pub(crate) fn chown(&self, name: &OsStr, (user, group): (u32, u32)) -> io::Result<()> {
        let user = Some(Uid::from_raw(user));
        let group = Some(Gid::from_raw(group));
        Ok(fchownat(&self.0, single_name(name)?, user, group, AtFlags::AT_SYMLINK_NOFOLLOW)?)
    }

    /// Changes the owner of this directory.
    pub(crate) fn chown_self(&self, (user, group): (u32, u32)) -> io::Result<()> {
        Ok(fchown(&self.0, Some(Uid::from_raw(user)), Some(Gid::from_raw(group)))?)
    }

    /// Whether resolving a relative path, links included, never leaves this directory.
    ///
    /// Absolute links start at this directory, as in a chroot. A path that does not exist counts as inside.
    pub(crate) fn resolves_inside(&self, path: &Path) -> io::Result<bool> {
        let mut opened = vec![self.try_clone()?];
        let mut remaining = parts_reversed(path);
        let mut links = 0;
        while let (Some(part), Some(at)) = (remaining.pop(), opened.last()) {
            if part == ".." {
                opened.pop();
                if opened.is_empty() {
                    return Ok(false);
                }
                continue;
            }
            match at.kind(&part)? {
                Some(FileKind::Dir) => {
                    let next = at.open_dir(&part)?;
                    opened.push(next);
                }
                Some(FileKind::Link) => {
                    links += 1;
                    if links > MAX_LINKS {
                        return Ok(false);
                    }
                    let target = at.read_link(&part)?;
                    if target.as_bytes().starts_with(b"/") {
                        opened.truncate(1);
                    }
                    remaining.append(&mut parts_reversed(Path::new(&target)));
                }
                Some(FileKind::File | FileKind::Other) | None => return Ok(true),
            }
        }
        Ok(true)
    }
}

/// The kernel's own limit of links in one path.
const MAX_LINKS: usize = 40;

/// The names and `..` of a path in reverse, so that `pop` returns the next one.
fn parts_reversed(path: &Path) -> Vec<OsString> {
    let parts = path.components().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    parts.map(|part| part.as_os_str().to_owned()).rev().collect()
}

pub(crate) fn file_kind(stat: &FileStat) -> FileKind {
    let bits = SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT;
    if bits == SFlag::S_IFREG {
        FileKind::File
    } else if bits == SFlag::S_IFDIR {
        FileKind::Dir
    } else if bits == SFlag::S_IFLNK {
        FileKind::Link
    } else {
        FileKind::Other
    }
}

/// Rejects everything but a single file name, since a path could lead through links.
fn single_name(name: &OsStr) -> io::Result<&OsStr> {
    let bytes = name.as_bytes();
    if bytes.is_empty() || bytes == b"." || bytes == b".." || bytes.contains(&b'/') || bytes.contains(&0) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is not a file name")));
    }
    Ok(name)
}
