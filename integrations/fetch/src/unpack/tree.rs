//! Writes the files of an archive below a directory. Entry names are untrusted.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::PermissionsExt;

use super::UnpackBudget;
use crate::dir::{Dir, FileKind};
use crate::failure::Failure;

/// Maximum nesting of directories. Each level costs an open directory and a stack frame.
pub(crate) const MAX_DEPTH: usize = 100;

/// Creates files, directories and links below `root`. Rejects names and links that lead out of it.
#[derive(Debug)]
pub(crate) struct TreeWriter<'a> {
    root: &'a Dir,
    budget: UnpackBudget,
}

impl<'a> TreeWriter<'a> {
    pub(crate) fn new(root: &'a Dir, budget: UnpackBudget) -> Self {
        Self { root, budget }
    }

    pub(crate) fn directory(&mut self, name: &OsStr, mode: u32) -> Result<(), Failure> {
        self.budget.entry()?;
        let parts = components(name)?;
        let Some((last, parents)) = parts.split_last() else { return Ok(()) };
        let made = self
            .create_dirs(parents, name)?
            .open_or_create_dir(last, 0o755)
            .map_err(|error| write_error(name, &error))?;
        // Without these rights the agent could not write to the directory, move or remove it.
        made.0.set_mode((mode & 0o777) | 0o700).map_err(|error| write_error(name, &error))
    }

    /// Writes a file and returns it open, to set its modification time.
    pub(crate) fn file(&mut self, name: &OsStr, mode: u32, content: &mut dyn Read) -> Result<File, Failure> {
        self.budget.entry()?;
        let (parent, last) = self.open_parent(name)?;
        let mut file = parent.create(&last).map_err(|error| write_error(name, &error))?;
        self.budget.copy(content, &mut file)?;
        let mode = Permissions::from_mode((mode & 0o777) | 0o600);
        file.set_permissions(mode).map_err(|error| write_error(name, &error))?;
        Ok(file)
    }

    pub(crate) fn symlink(&mut self, name: &OsStr, target: &OsStr) -> Result<(), Failure> {
        self.budget.entry()?;
        if !link_stays_inside(components(name)?.len(), target) {
            return Err(Failure::content(format!("its link {name:?} leads out of the artifact, to {target:?}")));
        }
        let (parent, last) = self.open_parent(name)?;
        parent.symlink(&last, target).map_err(|error| write_error(name, &error))
    }

    pub(crate) fn hard_link(&mut self, name: &OsStr, target: &OsStr) -> Result<(), Failure> {
        self.budget.entry()?;
        let (parent, last) = self.open_parent(name)?;
        let target_parts = components(target)?;
        let Some((old, parents)) = target_parts.split_last() else {
            return Err(Failure::content(format!("its hard link {name:?} has no target")));
        };
        let from = self.open_dirs(parents, target)?;
        match from.kind(old) {
            Ok(Some(FileKind::File)) => {}
            Ok(_) => {
                let reason = format!("its hard link {name:?} has the target {target:?}, which is not one of its files");
                return Err(Failure::content(reason));
            }
            Err(error) => return Err(write_error(target, &error)),
        }
        if from.stat(old).ok().flatten().map(|stat| stat.st_ino)
            == parent.stat(&last).ok().flatten().map(|stat| stat.st_ino)
        {
            return Ok(());
        }
        match parent.hard_link(&last, &from, old) {
            Ok(()) => Ok(()),
            // Landlock before ABI 2 denies hard links between directories.
            Err(error) if error.raw_os_error() == Some(nix::libc::EXDEV) => {
                let mut content = from.open_file(old).map_err(|error| write_error(target, &error))?;
                let mode = content.metadata().map(|data| data.permissions().mode()).unwrap_or(0o644);
                self.file(name, mode, &mut content).map(drop)
            }
            Err(error) => Err(write_error(name, &error)),
        }
    }

    fn open_parent(&self, name: &OsStr) -> Result<(Dir, OsString), Failure> {
        let mut parts = components(name)?;
        let last = parts.pop().ok_or_else(|| Failure::content("the archive has an entry without a name"))?;
        Ok((self.create_dirs(&parts, name)?, last))
    }

    /// Opens a directory below the root and creates missing ones.
    fn create_dirs(&self, parts: &[OsString], name: &OsStr) -> Result<Dir, Failure> {
        let mut at = self.open_root()?;
        for part in parts {
            at = at.open_or_create_dir(part, 0o755).map_err(|error| write_error(name, &error))?.0;
        }
        Ok(at)
    }

    fn open_dirs(&self, parts: &[OsString], name: &OsStr) -> Result<Dir, Failure> {
        let mut at = self.open_root()?;
        for part in parts {
            at = at.open_dir(part).map_err(|error| write_error(name, &error))?;
        }
        Ok(at)
    }

    fn open_root(&self) -> Result<Dir, Failure> {
        self.root.try_clone().map_err(Failure::local("cannot open the scratch directory"))
    }
}

/// Whether the text of a symbolic link stays inside the tree. `depth` is the number of components of the link's own
/// path.
///
/// Absolute links count from the top of the tree: root file systems are full of links such as `/bin/busybox`. The agent
/// never follows them. See [`Dir::resolves_inside`] for links that lead through other links.
pub(crate) fn link_stays_inside(depth: usize, target: &OsStr) -> bool {
    let bytes = target.as_bytes();
    if bytes.is_empty() || bytes.contains(&0) {
        return false;
    }
    let mut depth = if bytes[0] == b'/' { 0 } else { depth.saturating_sub(1) };
    for part in bytes.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." if depth == 0 => return false,
            b".." => depth -= 1,
            _ => depth += 1,
        }
    }
    true
}

/// The components of an entry's name, without empty ones and `.`.
fn components(name: &OsStr) -> Result<Vec<OsString>, Failure> {
    let bytes = name.as_bytes();
    let invalid = |why: &str| Err(Failure::content(format!("its entry {} {why}", quoted(name))));
    if bytes.first() == Some(&b'/') {
        return invalid("has an absolute path");
    }
    if bytes.contains(&0) || bytes.len() > 4096 {
        return invalid("has an invalid name");
    }
    let parts: Vec<&[u8]> =
        bytes.split(|byte| *byte == b'/').filter(|part| !part.is_empty() && *part != b".").collect();
    if parts.contains(&&b".."[..]) {
        return invalid("leads out of the artifact");
    }
    if parts.len() > MAX_DEPTH {
        return invalid("is nested too deeply");
    }
    Ok(parts.into_iter().map(|part| OsString::from_vec(part.to_vec())).collect())
}

fn quoted(name: &OsStr) -> String {
    let text: String = name.to_string_lossy().chars().take(200).collect();
    format!("{text:?}")
}

fn write_error(name: &OsStr, error: &io::Error) -> Failure {
    let name = quoted(name);
    match error.raw_os_error() {
        // Errors of opening a link or a file as a directory.
        Some(nix::libc::ELOOP | nix::libc::ENOTDIR) => {
            Failure::content(format!("its entry {name} leads through a link or a file"))
        }
        Some(nix::libc::EISDIR | nix::libc::EPERM | nix::libc::EEXIST) => {
            Failure::content(format!("its entry {name} conflicts with a directory of that name"))
        }
        Some(nix::libc::ENAMETOOLONG) => Failure::content(format!("its entry {name} has an invalid name")),
        _ => Failure::new(crate::failure::FailureKind::Local, format!("cannot write its entry {name}: {error}")),
    }
}
