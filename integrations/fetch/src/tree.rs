//! Copies and hashes the output of a download. It comes from a child that is not trusted, so no link is followed.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::Uid;
use orch_host::checksum::sha256;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::dir::{Dir, FileKind, file_kind};
use crate::unpack::MAX_DEPTH;

/// The least room that a file or directory takes on a disk.
const BLOCK_BYTES: u64 = 4096;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TreeDigest {
    /// Of all names, modes and contents.
    sha256: String,
    pub(crate) bytes: u64,
    /// The SHA-256 of the content, if the tree has a single file.
    pub(crate) only_file: Option<String>,
}

/// `None` if the tree has more than `max_bytes`.
pub(crate) fn digest(root: &Dir, max_bytes: u64) -> io::Result<Option<TreeDigest>> {
    let mut hasher = TreeHasher { all: Sha256::new(), bytes: 0, max_bytes, files: 0, contents: HashMap::new() };
    hasher.add(root, 0)?;
    let TreeHasher { all, bytes, files, contents, .. } = hasher;
    let only_file = if files == 1 { contents.into_values().next() } else { None };
    Ok((bytes <= max_bytes).then(|| TreeDigest { sha256: hex::encode(all.finalize()), bytes, only_file }))
}

struct TreeHasher {
    all: Sha256,
    bytes: u64,
    max_bytes: u64,
    files: u64,
    /// The SHA-256 of each file by its inode, so that hard links take no time and no room.
    contents: HashMap<u64, String>,
}

impl TreeHasher {
    fn add(&mut self, dir: &Dir, depth: usize) -> io::Result<()> {
        check_depth(depth)?;
        for name in dir.names()? {
            let stat = dir.stat(&name)?.ok_or(io::ErrorKind::NotFound)?;
            self.all.update([name.as_bytes(), b"\0", &(stat.st_mode & 0o777).to_le_bytes()].concat());
            let kind = file_kind(&stat);
            let is_new_file = kind == FileKind::File && !self.contents.contains_key(&stat.st_ino);
            let size = if is_new_file { stat.st_size.unsigned_abs() } else { 0 };
            self.bytes = self.bytes.saturating_add(size.max(BLOCK_BYTES));
            if self.bytes > self.max_bytes {
                return Ok(());
            }
            match kind {
                FileKind::File => {
                    if is_new_file {
                        self.contents.insert(stat.st_ino, sha256(&mut dir.open_file(&name)?)?);
                    }
                    self.all.update(&self.contents[&stat.st_ino]);
                    self.files += 1;
                }
                FileKind::Dir => self.add(&dir.open_dir(&name)?, depth + 1)?,
                FileKind::Link => self.all.update(dir.read_link(&name)?.as_bytes()),
                FileKind::Other => return Err(special_file(&name)),
            }
            self.all.update(b"\0");
        }
        Ok(())
    }
}

/// Copies the directory `from` to the new directory `to`, with modes, hard links and the times of files. As root, with owners
/// too.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    copy_entries(&Dir::open(from)?, (&Dir::open(to)?, to), 0, &mut HashMap::new())
}

/// `copies` has the paths of the copied files that have several names, by their original's inode.
fn copy_entries(
    from: &Dir,
    (to, to_path): (&Dir, &Path),
    depth: usize,
    copies: &mut HashMap<u64, PathBuf>,
) -> io::Result<()> {
    check_depth(depth)?;
    for name in from.names()? {
        let stat = from.stat(&name)?.ok_or(io::ErrorKind::NotFound)?;
        let mode = stat.st_mode & 0o777;
        match file_kind(&stat) {
            FileKind::File if copies.contains_key(&stat.st_ino) => {
                fs::hard_link(&copies[&stat.st_ino], to_path.join(&name))?;
            }
            FileKind::File => {
                if stat.st_nlink > 1 {
                    copies.insert(stat.st_ino, to_path.join(&name));
                }
                let mut source = from.open_file(&name)?;
                let mut copy = to.create(&name)?;
                io::copy(&mut source, &mut copy)?;
                copy.set_permissions(Permissions::from_mode(mode))?;
                copy.set_modified(source.metadata()?.modified()?)?;
            }
            FileKind::Dir => {
                let (inner, _made) = to.open_or_create_dir(&name, 0o700)?;
                copy_entries(&from.open_dir(&name)?, (&inner, &to_path.join(&name)), depth + 1, copies)?;
                inner.set_mode(mode)?;
            }
            FileKind::Link => to.symlink(&name, &from.read_link(&name)?)?,
            FileKind::Other => return Err(special_file(&name)),
        }
        if Uid::effective().is_root() {
            to.chown(&name, (stat.st_uid, stat.st_gid))?;
        }
    }
    Ok(())
}

fn check_depth(depth: usize) -> io::Result<()> {
    if depth > MAX_DEPTH { Err(io::Error::other("its directories are nested too deeply")) } else { Ok(()) }
}

fn special_file(name: &OsStr) -> io::Error {
    io::Error::other(format!("{name:?} is a device, pipe or socket"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn hard_links_count_once_and_stay_links() {
        let root = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| root.path().join(name));
        fs::create_dir_all(from.join("inner")).unwrap();
        fs::write(from.join("first"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(from.join("first"), from.join("inner/second")).unwrap();
        copy(&from, &to).unwrap();
        assert_eq!(fs::metadata(to.join("inner/second")).unwrap().nlink(), 2);
        let [original, copied] = [from, to].map(|dir| digest(&Dir::open(&dir).unwrap(), 3 << 19).unwrap().unwrap());
        assert_eq!(original, copied);
    }
}
