//! Moves fetched files to their destination, after checking them and setting their owner.
//!
//! This runs in the agent, often as root. It does not trust the child, which may have been taken over by a crafted
//! archive.

use std::ffi::{OsStr, OsString};
use std::fs::Permissions;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};

use nix::sys::stat::FileStat;

use crate::dir::{Dir, FileKind, file_kind};
use crate::failure::Failure;
use crate::protocol::FetchOutput;
use crate::unpack::{MAX_DEPTH, link_stays_inside};

/// Subdirectory of each task directory that only the agent may write to.
const PRIVATE: &str = "private";

/// The files of one artifact and where they go.
#[derive(Debug)]
pub(crate) struct Placement<'a> {
    /// The child's output directory.
    pub(crate) from: &'a Path,
    pub(crate) output: &'a FetchOutput,
    /// A directory, or the path of the file if `as_file` is set.
    pub(crate) destination: &'a Path,
    pub(crate) as_file: bool,
    /// The allocation directory. Links on the way from here to `destination` are rejected.
    pub(crate) root: &'a Path,
    pub(crate) owner: Option<(u32, u32)>,
    /// Whether symbolic links must stay inside the artifact.
    pub(crate) inspect: bool,
    /// Allows absolute links, as in a root file system, where they refer to its own files.
    pub(crate) absolute_links: bool,
    /// Maximum size of all files together; 0 is unlimited.
    pub(crate) max_bytes: u64,
}

#[derive(Debug)]
pub(crate) enum PlacementError {
    /// The fetched files are invalid.
    Content(Failure),
    /// The destination cannot be written to.
    Destination(io::Error),
}

impl From<Failure> for PlacementError {
    fn from(failure: Failure) -> Self {
        Self::Content(failure)
    }
}

impl Placement<'_> {
    /// Checks all files, then moves them. Nothing is moved if a check fails.
    pub(crate) fn execute(&self) -> Result<(), PlacementError> {
        let out = Dir::open(self.from).map_err(read_error)?;
        match self.output {
            FetchOutput::Tree { path } => {
                let tree = open_below(out, Path::new(path))?;
                let mut inspection = Inspection { root: &tree, placement: self, bytes: 0 };
                inspection.directory(&tree, &mut Vec::new())?;
                let names = components(self.relative()?)?;
                let brings_private = names.len() == 1 && tree.kind(OsStr::new(PRIVATE)).map_err(read_error)?.is_some();
                if names.is_empty() || is_private(&names) || brings_private {
                    return Err(reserved_path());
                }
                let to = self.create_dirs(&names).map_err(PlacementError::Destination)?;
                merge(&tree, &to, self.owner).map_err(PlacementError::Destination)
            }
            FetchOutput::File { path } => {
                let (parents, name) = split_file_name(path)?;
                let parent = open_below(out, parents)?;
                let mut inspection = Inspection { root: &parent, placement: self, bytes: 0 };
                inspection.entry(&parent, name, &mut Vec::new())?;
                if parent.kind(name).map_err(read_error)? != Some(FileKind::File) {
                    return Err(Failure::content("it is not a regular file").into());
                }
                let mut names = components(self.relative()?)?;
                let new = match self.as_file {
                    true => {
                        names.pop().ok_or_else(|| PlacementError::Destination(io::ErrorKind::IsADirectory.into()))?
                    }
                    false => name.to_owned(),
                };
                if is_private(&names) || names.len() == 1 && new == PRIVATE {
                    return Err(reserved_path());
                }
                let to = self.create_dirs(&names).map_err(PlacementError::Destination)?;
                move_one(&parent, name, &to, &new, self.owner).map_err(PlacementError::Destination)
            }
        }
    }

    /// The destination, relative to the allocation directory.
    fn relative(&self) -> Result<&Path, PlacementError> {
        self.destination.strip_prefix(self.root).map_err(|_| {
            PlacementError::Destination(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the destination is outside the allocation directory",
            ))
        })
    }

    /// Opens a directory below the allocation directory and creates missing ones. Fails on symbolic links.
    fn create_dirs(&self, names: &[OsString]) -> io::Result<Dir> {
        let mut at = Dir::open(self.root)?;
        for name in names {
            let (next, made) = at.open_or_create_dir(name, 0o755).map_err(|error| match error.raw_os_error() {
                Some(nix::libc::ELOOP | nix::libc::ENOTDIR) => {
                    io::Error::new(error.kind(), format!("{name:?} in its path is a link or a file"))
                }
                _ => error,
            })?;
            at = next;
            if let Some(owner) = self.owner.filter(|_| made) {
                at.chown_self(owner)?;
            }
        }
        Ok(at)
    }
}

/// Whether a path below the allocation directory is in the `private` directory of a task.
///
/// Drivers follow paths there as root. A link from an artifact could lead them to any file of the host.
fn is_private(names: &[OsString]) -> bool {
    matches!(names, [task, second, ..] if task != "alloc" && second == PRIVATE)
}

fn reserved_path() -> PlacementError {
    let reason = "the allocation directory and private/ in task directories are reserved for the agent";
    PlacementError::Destination(io::Error::new(io::ErrorKind::PermissionDenied, reason))
}

fn read_error(error: io::Error) -> PlacementError {
    PlacementError::Content(Failure::local("cannot read the fetched files")(error))
}

fn components(path: &Path) -> Result<Vec<OsString>, PlacementError> {
    let to_name = |component| match component {
        Component::Normal(name) => Ok(name.to_owned()),
        Component::CurDir | Component::ParentDir | Component::RootDir | Component::Prefix(_) => Err(
            PlacementError::Destination(io::Error::new(io::ErrorKind::InvalidInput, "the path has . or .. components")),
        ),
    };
    path.components().map(to_name).collect()
}

fn split_file_name(path: &str) -> Result<(&Path, &OsStr), PlacementError> {
    let path = Path::new(path);
    path.parent().zip(path.file_name()).ok_or_else(|| Failure::content("the fetched file has no name").into())
}

fn open_below(mut at: Dir, path: &Path) -> Result<Dir, PlacementError> {
    for name in components(path)? {
        at = at.open_dir(&name).map_err(read_error)?;
    }
    Ok(at)
}

/// The check of all files before they are moved.
struct Inspection<'a> {
    root: &'a Dir,
    placement: &'a Placement<'a>,
    /// Total size of the files so far.
    bytes: u64,
}

impl Inspection<'_> {
    fn directory(&mut self, dir: &Dir, path: &mut Vec<OsString>) -> Result<(), PlacementError> {
        if path.len() > MAX_DEPTH {
            return Err(Failure::content("its directories are nested too deeply").into());
        }
        for name in dir.names().map_err(read_error)? {
            self.entry(dir, &name, path)?;
        }
        Ok(())
    }

    /// Checks one entry, sets its owner and removes setuid, setgid and sticky bits.
    fn entry(&mut self, dir: &Dir, name: &OsStr, path: &mut Vec<OsString>) -> Result<(), PlacementError> {
        let Some(stat) = dir.stat(name).map_err(read_error)? else { return Ok(()) };
        path.push(name.to_owned());
        match file_kind(&stat) {
            FileKind::File => self.file(dir, name, &stat)?,
            FileKind::Dir => {
                let below = dir.open_dir(name).map_err(read_error)?;
                below.set_mode((stat.st_mode & 0o777) | 0o700).map_err(read_error)?;
                self.directory(&below, path)?;
            }
            FileKind::Link if self.placement.inspect => self.link(dir, name, path)?,
            FileKind::Link => {}
            FileKind::Other => {
                let reason = format!("{} is a device, pipe or socket", quoted(path));
                return Err(Failure::content(reason).into());
            }
        }
        if let Some(owner) = self.placement.owner {
            dir.chown(name, owner).map_err(read_error)?;
        }
        path.pop();
        Ok(())
    }

    fn file(&mut self, dir: &Dir, name: &OsStr, stat: &FileStat) -> Result<(), PlacementError> {
        self.bytes = self.bytes.saturating_add(u64::try_from(stat.st_size).unwrap_or(0));
        let max = self.placement.max_bytes;
        if max > 0 && self.bytes > max {
            let reason = format!("it unpacks to more than {max} bytes (decompression_size_limit)");
            return Err(Failure::new(crate::failure::FailureKind::TooLarge, reason).into());
        }
        if stat.st_mode & 0o7000 != 0 {
            let bits = Permissions::from_mode(stat.st_mode & 0o777);
            dir.open_file(name).and_then(|file| file.set_permissions(bits)).map_err(read_error)?;
        }
        Ok(())
    }

    fn link(&self, dir: &Dir, name: &OsStr, path: &[OsString]) -> Result<(), PlacementError> {
        let target = dir.read_link(name).map_err(read_error)?;
        let link_path: std::path::PathBuf = path.iter().collect();
        let absolute = target.as_bytes().starts_with(b"/");
        // Two checks: the text of the link alone, because its path may be created later, and the resolved path, because
        // it may lead through other links.
        if (self.placement.absolute_links || !absolute)
            && link_stays_inside(path.len(), &target)
            && self.root.resolves_inside(&link_path).map_err(read_error)?
        {
            return Ok(());
        }
        let target = String::from_utf8_lossy(target.as_bytes()).into_owned();
        Err(Failure::content(format!("its link {} leads out of the artifact, to {target:?}", quoted(path))).into())
    }
}

fn quoted(path: &[OsString]) -> String {
    let path: std::path::PathBuf = path.iter().collect();
    format!("{path:?}")
}

/// Moves all entries of `from` to `to`. Existing directories are merged, existing files replaced.
fn merge(from: &Dir, to: &Dir, owner: Option<(u32, u32)>) -> io::Result<()> {
    for name in from.names()? {
        move_one(from, &name, to, &name, owner)?;
    }
    Ok(())
}

fn move_one(from: &Dir, name: &OsStr, to: &Dir, new: &OsStr, owner: Option<(u32, u32)>) -> io::Result<()> {
    let is_dir = from.kind(name)? == Some(FileKind::Dir);
    match to.kind(new)? {
        Some(FileKind::Dir) if is_dir => return merge(&from.open_dir(name)?, &to.open_dir(new)?, owner),
        Some(FileKind::Dir) => {
            return Err(io::Error::new(io::ErrorKind::IsADirectory, format!("{new:?} exists and is a directory")));
        }
        Some(FileKind::File | FileKind::Link | FileKind::Other) if is_dir => to.remove_file(new)?,
        Some(FileKind::File | FileKind::Link | FileKind::Other) | None => {}
    }
    match to.rename_from(from, name, new) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => copy_one(from, name, to, new, owner),
        result => result,
    }
}

/// Copies an entry to another file system, where it cannot be renamed.
fn copy_one(from: &Dir, name: &OsStr, to: &Dir, new: &OsStr, owner: Option<(u32, u32)>) -> io::Result<()> {
    let stat = from.stat(name)?.ok_or(io::ErrorKind::NotFound)?;
    let owner = owner.unwrap_or((stat.st_uid, stat.st_gid));
    match file_kind(&stat) {
        FileKind::Dir => {
            let (inner, _made) = to.open_or_create_dir(new, 0o700)?;
            merge(&from.open_dir(name)?, &inner, Some(owner))?;
            inner.set_mode(stat.st_mode & 0o777)?;
        }
        FileKind::File => {
            let mut source = from.open_file(name)?;
            let mut copy = to.create(new)?;
            io::copy(&mut source, &mut copy)?;
            copy.set_permissions(Permissions::from_mode(stat.st_mode & 0o777))?;
        }
        FileKind::Link => to.symlink(new, &from.read_link(name)?)?,
        FileKind::Other => return Err(io::Error::other(format!("{name:?} is a device, pipe or socket"))),
    }
    to.chown(new, owner)
}
