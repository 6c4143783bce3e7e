//! Unpacks an archive into a directory that no task uses. Nothing is written through a link, so nothing lands outside.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode};
use tar::{Archive, Entry, EntryType};

use super::MAX_PATH_BYTES;
use super::attributes::Attributes;
use super::input::InputState;
use super::manifest::{self, Manifest};
use super::records::{self, CopyNote};
use crate::error::{Error, cannot, unless_missing};

/// Their paths are kept in memory.
const MAX_ENTRIES: usize = 5_000_000;

/// A file system has it from the start.
const LOST_AND_FOUND: &str = "lost+found";

/// What was written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unpacked {
    pub files: u64,
    pub bytes: u64,
    /// One sentence for each kind of entry that needs attention, with its first path.
    pub warnings: BTreeMap<&'static str, PathBuf>,
}

/// Whether a volume has no files.
pub fn is_empty(root: &Path) -> Result<bool, Error> {
    Ok(children(root)?.iter().all(|path| path.ends_with(LOST_AND_FOUND)))
}

/// Removes what an import has left.
pub fn empty(root: &Path) -> Result<(), Error> {
    children(root)?.iter().filter(|path| !path.ends_with(LOST_AND_FOUND)).try_for_each(|path| remove(path))
}

/// Fills an empty volume from a user's archive, and syncs it. After an error, a part of the files is there.
pub fn import(root: &Path, archive: &mut dyn Read) -> Result<Unpacked, Error> {
    Unpacker { root, copy: None, seen: BTreeMap::new(), done: Unpacked::default() }.run(archive)
}

/// Makes `root` equal to the volume whose changes these are, and syncs it. After an error, `copy` still tells what is complete.
pub fn apply_changes(root: &Path, copy: &mut Manifest, changes: &mut dyn Read) -> Result<Unpacked, Error> {
    Unpacker { root, copy: Some(copy), seen: BTreeMap::new(), done: Unpacked::default() }.run(changes)
}

enum Seen {
    /// Its attributes are set last: the mode may forbid new files, and each changes the time.
    Directory(Option<Box<Attributes>>),
    Other,
}

struct Unpacker<'a> {
    root: &'a Path,
    /// `None` for an import.
    copy: Option<&'a mut Manifest>,
    seen: BTreeMap<PathBuf, Seen>,
    done: Unpacked,
}

impl Unpacker<'_> {
    fn run(mut self, stream: &mut dyn Read) -> Result<Unpacked, Error> {
        let state = InputState::default();
        self.seen.insert(PathBuf::new(), Seen::Directory(None));
        self.read(stream, &state).map_err(|error| state.failure().unwrap_or(error))?;
        if self.copy.is_some() {
            self.prune()?;
        }
        for (path, seen) in self.seen.iter().rev() {
            if let Seen::Directory(Some(attributes)) = seen {
                // With a slash at its end, the root is followed if it is a link.
                let full = self.root.join(path);
                attributes.apply(&full).map_err(cannot("set the attributes of", &full))?;
            }
        }
        File::open(self.root).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)).map_err(cannot("sync", self.root))?;
        Ok(self.done)
    }

    fn read(&mut self, stream: &mut dyn Read, state: &InputState) -> Result<(), Error> {
        let mut input = state.open(stream).map_err(malformed)?;
        let mut archive: Archive<&mut dyn Read> = Archive::new(&mut input);
        state.expect_headers();
        for entry in archive.entries().map_err(malformed)? {
            let mut entry = entry.map_err(malformed)?;
            if !entry.header().entry_type().is_pax_global_extensions() {
                let (attributes, note) = records::read(&mut entry).map_err(malformed)?;
                state.expect_data();
                self.add(&mut entry, attributes, &note)?;
            }
            state.expect_headers();
        }
        state.failure().map_or(Ok(()), Err)?;
        // The checksum of the compression is at the very end.
        io::copy(&mut input, &mut io::sink()).map(drop).map_err(malformed)
    }

    fn add(
        &mut self,
        entry: &mut Entry<'_, &mut dyn Read>,
        mut attributes: Attributes,
        note: &CopyNote,
    ) -> Result<(), Error> {
        if let Some(failure) = &note.failure {
            return Err(Error::Failed(format!("the volume's node has failed: {failure:.1000}")));
        }
        let path = inside(&entry.path().map_err(malformed)?)?;
        let (full, kind) = (self.root.join(&path), entry.header().entry_type());
        let is_dir = kind.is_dir() || entry.path_bytes().ends_with(b"/");
        if self.seen.len() >= MAX_ENTRIES {
            return Err(Error::Invalid(format!("the volume has more than {MAX_ENTRIES} files")));
        }
        if self.copy.is_none() && attributes.drop_privileges(is_dir) {
            self.warn("set-ID bits and privileged attributes were dropped", &path);
        }
        if is_dir {
            return self.add_directory(path, attributes);
        }
        self.add_parents(&path)?;
        match kind {
            EntryType::Link => return self.add_hard_link(path, &link_target(entry)?),
            _ if note.is_unchanged => return self.keep(path, note),
            EntryType::Char | EntryType::Block if self.copy.is_none() => {
                self.warn("devices were left out", &path);
                return Ok(());
            }
            _ => self.clear(&path)?,
        }
        let checksum = self.create(entry, &path, note)?;
        attributes.apply(&full).map_err(cannot("set the attributes of", &full))?;
        if let Some((copy, stamp)) = self.copy.as_mut().zip(note.stamp) {
            copy.0.insert(path.clone(), (stamp, checksum));
        }
        self.seen.insert(path, Seen::Other);
        self.done.files += 1;
        Ok(())
    }

    /// Returns the checksum of a file that needs one.
    fn create(
        &mut self,
        entry: &mut Entry<'_, &mut dyn Read>,
        path: &Path,
        note: &CopyNote,
    ) -> Result<Option<u32>, Error> {
        let (full, header) = (self.root.join(path), entry.header());
        let special = |kind| {
            let [major, minor] =
                [header.device_major(), header.device_minor()].map(|it| it.ok().flatten().unwrap_or(0));
            rustix::fs::mknodat(CWD, &full, kind, Mode::empty(), rustix::fs::makedev(major, minor))
                .map_err(io::Error::from)
        };
        let created = match header.entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                self.done.bytes = self.done.bytes.saturating_add(entry.size());
                entry.set_preserve_mtime(false);
                // Only for the agent, until it has its owner.
                entry.set_mask(0o077);
                entry.unpack(&full).map(drop).map_err(root_cause)
            }
            EntryType::Symlink => {
                let target = link_target(entry)?;
                if leads_out(path, &target) {
                    self.warn("symbolic links that lead out of the volume were kept, and not followed", path);
                }
                std::os::unix::fs::symlink(target, &full)
            }
            EntryType::Fifo => special(FileType::Fifo),
            EntryType::Char => special(FileType::CharacterDevice),
            EntryType::Block => special(FileType::BlockDevice),
            other => return Err(Error::Invalid(format!("{path:?} in the archive has the unknown type {other:?}"))),
        };
        created.map_err(cannot("write", &full))?;
        let checksum = note.is_unsure.then(|| manifest::checksum(&File::open(&full)?));
        checksum.transpose().map_err(cannot("read", &full))
    }

    fn add_directory(&mut self, path: PathBuf, attributes: Attributes) -> Result<(), Error> {
        let full = self.root.join(&path);
        if !path.as_os_str().is_empty() {
            self.add_parents(&path)?;
            if !fs::symlink_metadata(&full).is_ok_and(|facts| facts.is_dir()) {
                self.clear(&path)?;
                fs::create_dir(&full).map_err(cannot("create", &full))?;
            }
        }
        if self.copy.is_some() {
            // An earlier round may have made it read-only.
            fs::set_permissions(&full, Permissions::from_mode(0o700)).map_err(cannot("set the mode of", &full))?;
        }
        self.seen.insert(path, Seen::Directory(Some(attributes.into())));
        Ok(())
    }

    /// Creates the directories above `path` that the archive has not listed, and makes sure that none is a link.
    fn add_parents(&mut self, path: &Path) -> Result<(), Error> {
        let parent = path.parent().ok_or_else(|| Error::Invalid("the root of the archive is no directory".into()))?;
        let is_known = |dir: &&Path| matches!(self.seen.get(*dir), Some(Seen::Directory(_)));
        let missing: Vec<_> = parent.ancestors().take_while(|dir| !is_known(dir)).collect();
        for dir in missing.into_iter().rev() {
            let full = self.root.join(dir);
            match fs::symlink_metadata(&full) {
                Ok(facts) if facts.is_dir() => {}
                Ok(_) => {
                    return Err(Error::Invalid(format!(
                        "{path:?} in the archive lies behind {dir:?}, a link or a file"
                    )));
                }
                Err(_) => fs::create_dir(&full).map_err(cannot("create", &full))?,
            }
            self.seen.insert(dir.to_owned(), Seen::Directory(None));
        }
        Ok(())
    }

    fn add_hard_link(&mut self, path: PathBuf, target: &Path) -> Result<(), Error> {
        let (full, first) = (self.root.join(&path), inside(target).ok());
        if first.as_ref() == Some(&path) {
            return Ok(());
        }
        self.clear(&path)?;
        let first = first.filter(|first| matches!(self.seen.get(first), Some(Seen::Other))).ok_or_else(|| {
            Error::Invalid(format!(
                "the hard link {path:?} leads to {target:?}, which is no earlier file of the archive"
            ))
        })?;
        fs::hard_link(self.root.join(first), &full).map_err(cannot("create", &full))?;
        self.seen.insert(path, Seen::Other);
        Ok(())
    }

    fn keep(&mut self, path: PathBuf, note: &CopyNote) -> Result<(), Error> {
        let known =
            self.copy.as_mut().and_then(|copy| copy.0.get_mut(&path)).filter(|(stamp, _)| Some(*stamp) == note.stamp);
        let (_, checksum) =
            known.ok_or_else(|| Error::Invalid(format!("the archive lacks the content of {path:?}")))?;
        *checksum = checksum.filter(|_| note.is_unsure);
        self.seen.insert(path, Seen::Other);
        Ok(())
    }

    /// Removes what is at `path`, and forgets all below it.
    fn clear(&mut self, path: &Path) -> Result<(), Error> {
        forget_below(&mut self.seen, path);
        self.copy.iter_mut().for_each(|copy| forget_below(&mut copy.0, path));
        remove(&self.root.join(path))
    }

    /// Removes the files of earlier rounds that the volume no longer has.
    fn prune(&mut self) -> Result<(), Error> {
        let mut stale = Vec::new();
        for (dir, _) in self.seen.iter().filter(|(_, seen)| matches!(seen, Seen::Directory(_))) {
            let present =
                children(&self.root.join(dir))?.into_iter().filter_map(|full| Some(dir.join(full.file_name()?)));
            stale.extend(present.filter(|path| !self.seen.contains_key(path)));
        }
        stale.iter().try_for_each(|path| self.clear(path))
    }

    fn warn(&mut self, warning: &'static str, path: &Path) {
        self.done.warnings.entry(warning).or_insert_with(|| path.to_owned());
    }
}

/// The path without `.`, if it stays in the volume.
fn inside(path: &Path) -> Result<PathBuf, Error> {
    if path.as_os_str().len() > MAX_PATH_BYTES {
        return Err(Error::Invalid(format!("a path in the archive has more than {MAX_PATH_BYTES} bytes")));
    }
    let parts = path.components().filter(|part| *part != Component::CurDir).map(|part| match part {
        Component::Normal(name) => Ok(name),
        _ => Err(Error::Invalid(format!("{path:?} in the archive leads out of the volume"))),
    });
    parts.collect()
}

fn leads_out(link: &Path, target: &Path) -> bool {
    let depth = target.components().try_fold(link.components().count().saturating_sub(1), |depth, part| match part {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        Component::RootDir | Component::Prefix(_) => None,
    });
    depth.is_none()
}

fn link_target(entry: &Entry<'_, &mut dyn Read>) -> Result<PathBuf, Error> {
    let target = entry.link_name().map_err(malformed)?;
    target.map(|target| target.into_owned()).ok_or_else(|| Error::Invalid("a link in the archive has no target".into()))
}

fn forget_below<T>(map: &mut BTreeMap<PathBuf, T>, path: &Path) {
    let below = map.range(path.to_owned()..).map(|(known, _)| known).take_while(|known| known.starts_with(path));
    for known in below.cloned().collect::<Vec<_>>() {
        map.remove(&known);
    }
}

fn children(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    fs::read_dir(dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect()).map_err(cannot("list", dir))
}

fn remove(path: &Path) -> Result<(), Error> {
    let is_dir = fs::symlink_metadata(path).is_ok_and(|facts| facts.is_dir());
    unless_missing(if is_dir { fs::remove_dir_all(path) } else { fs::remove_file(path) })
        .map_err(cannot("remove", path))
}

/// The library wraps an error of the disk in texts that repeat the path.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn root_cause(error: io::Error) -> io::Error {
    let chain = std::iter::successors(Some(&error as &dyn std::error::Error), |&error| error.source());
    io::Error::new(error.kind(), chain.last().map(ToString::to_string).unwrap_or_default())
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn malformed(error: io::Error) -> Error {
    let cause: String = error.to_string().chars().filter(|letter| !letter.is_control()).take(120).collect();
    Error::Invalid(format!("this is no usable tar archive, plain or with zstd or gzip: {cause}"))
}
