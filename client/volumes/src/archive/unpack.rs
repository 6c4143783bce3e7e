//! Unpacks an archive into a directory that no task uses. Nothing is written through a link, so nothing lands outside.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode};
use tar::{Archive, Entry, EntryType};

use super::attributes::Attributes;
use super::budget::{self, Reservation};
use super::input::InputState;
use super::manifest::{self, Digest, Manifest, Stamps};
use super::pack::{Writers, send_changes};
use super::records::{self, CopyNote};
use super::survey::SurveyResult;
use super::{MAX_DEPTH, MAX_PATH_BYTES};
use crate::error::{Error, cannot};

const MAX_ENTRIES: usize = 5_000_000;
/// Memory for a directory or an extended attribute, besides its text.
const OVERHEAD_BYTES: usize = 200;

/// A new file system already has this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// The result of unpacking an archive.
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
    Unpacker::new(root, None, &|_| {}).run(archive)
}

/// Makes `root` equal to the volume whose changes these are, and syncs it. After an error, `copy` still tells what is complete.
///
/// Before the first file is written, `make_room` gets the bytes that are to come.
pub fn apply_changes(
    root: &Path,
    copy: &mut Manifest,
    changes: &mut dyn Read,
    make_room: &dyn Fn(u64),
) -> Result<Unpacked, Error> {
    Unpacker::new(root, Some(copy), make_room).run(changes)
}

/// Makes the directory `to` equal to `from`, which no task uses, as a move does.
pub fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    let (mut reader, mut writer) = io::pipe().map_err(cannot("copy", from))?;
    std::thread::scope(|scope| {
        // A failure of the sender reaches the receiver, in the archive or as its early end.
        scope.spawn(move || send_changes(from, &Stamps::default(), Writers::Stopped, &mut writer).is_ok());
        let applied = apply_changes(to, &mut Manifest::default(), &mut reader, &|_| {});
        // Ends the sender after a failure here.
        drop(reader);
        applied.map(drop)
    })
}

enum Seen {
    /// Its attributes are set last: the mode may forbid new files, and each new file changes the mtime.
    Directory(Option<Box<Attributes>>),
    /// Only in a move, which removes all that it has not seen.
    Other,
}

struct Unpacker<'a> {
    root: &'a Path,
    /// `None` for an import.
    copy: Option<&'a mut Manifest>,
    make_room: &'a dyn Fn(u64),
    seen: BTreeMap<PathBuf, Seen>,
    entries: usize,
    memory: Reservation<'static>,
    done: Unpacked,
}

impl<'a> Unpacker<'a> {
    fn new(root: &'a Path, copy: Option<&'a mut Manifest>, make_room: &'a dyn Fn(u64)) -> Self {
        let seen = BTreeMap::from([(PathBuf::new(), Seen::Directory(None))]);
        let memory = if copy.is_some() { budget::MOVES.reservation() } else { budget::IMPORTS.reservation() };
        Self { root, copy, make_room, seen, entries: 0, memory, done: Unpacked::default() }
    }

    fn run(mut self, stream: &mut dyn Read) -> Result<Unpacked, Error> {
        let state = InputState::default();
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
        let mut survey: Option<SurveyResult> = None;
        for entry in archive.entries().map_err(malformed)? {
            let mut entry = entry.map_err(malformed)?;
            if !entry.header().entry_type().is_pax_global_extensions() {
                if let Some(survey) = survey.take() {
                    self.begin_round(&survey)?;
                }
                let (attributes, note) = records::read(&mut entry).map_err(malformed)?;
                // In a user's archive, the records of moves are ignored.
                let note = if self.copy.is_some() { note } else { CopyNote::default() };
                state.expect_data();
                self.add(&mut entry, attributes, &note)?;
            } else if self.copy.is_some() && self.entries == 0 {
                survey.get_or_insert_default().read(&mut entry).map_err(malformed)?;
            }
            state.expect_headers();
        }
        state.failure().map_or(Ok(()), Err)?;
        // The checksum of the compression is at the very end.
        io::copy(&mut input, &mut io::sink()).map(drop).map_err(malformed)
    }

    /// Frees the room of all files that the round does not keep. Agents of 0.3.0 send no survey.
    fn begin_round(&mut self, survey: &SurveyResult) -> Result<(), Error> {
        if let Some(copy) = &mut self.copy {
            copy.0.retain(|_, (stamp, _)| survey.kept.contains(stamp));
            remove_unlisted(self.root, Path::new(""), copy)?;
        }
        (self.make_room)(survey.missing_bytes);
        Ok(())
    }

    /// Counts an entry that is in the volume now, and keeps what is needed of the entry when the archive ends.
    fn remember(&mut self, path: PathBuf, seen: Seen) -> Result<(), Error> {
        self.entries += 1;
        if self.entries > MAX_ENTRIES {
            return Err(Error::Invalid(format!("the volume has more than {MAX_ENTRIES} files")));
        }
        let bytes = match &seen {
            Seen::Other if self.copy.is_none() => return Ok(()),
            Seen::Other => path.capacity(),
            Seen::Directory(attributes) => {
                let xattrs = attributes.iter().flat_map(|attributes| &attributes.xattrs);
                let xattr_bytes: usize = xattrs.map(|(name, value)| name.len() + value.len() + OVERHEAD_BYTES).sum();
                path.capacity() + OVERHEAD_BYTES + xattr_bytes
            }
        };
        self.memory.grow(bytes)?;
        self.seen.insert(path, seen);
        Ok(())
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
        let path = confined_path(&entry.path().map_err(malformed)?)?;
        let full = self.root.join(&path);
        let kind = entry.header().entry_type();
        let is_dir = kind.is_dir() || entry.path_bytes().ends_with(b"/");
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
        let digest = self.create(entry, &path, note)?;
        attributes.apply(&full).map_err(cannot("set the attributes of", &full))?;
        if let Some((copy, stamp)) = self.copy.as_mut().zip(note.stamp) {
            copy.0.insert(path.clone(), (stamp, digest));
        }
        self.done.files += 1;
        self.remember(path, Seen::Other)
    }

    /// Returns the digest of a file that needs one.
    fn create(
        &mut self,
        entry: &mut Entry<'_, &mut dyn Read>,
        path: &Path,
        note: &CopyNote,
    ) -> Result<Option<Digest>, Error> {
        let full = self.root.join(path);
        let header = entry.header();
        let special = |kind| {
            let [major, minor] =
                [header.device_major(), header.device_minor()].map(|number| number.ok().flatten().unwrap_or(0));
            rustix::fs::mknodat(CWD, &full, kind, Mode::empty(), rustix::fs::makedev(major, minor))
                .map_err(io::Error::from)
        };
        let created = match header.entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                self.done.bytes = self.done.bytes.saturating_add(entry.size());
                entry.set_preserve_mtime(false);
                // Only the agent may access the file until its owner is set.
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
        let needs_digest = note.is_unsure && fs::symlink_metadata(&full).is_ok_and(|facts| facts.is_file());
        needs_digest.then(|| manifest::digest(&File::open(&full)?)).transpose().map_err(cannot("read", &full))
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
            // An earlier round may have made the directory read-only.
            fs::set_permissions(&full, Permissions::from_mode(0o700)).map_err(cannot("set the mode of", &full))?;
        }
        self.remember(path, Seen::Directory(Some(attributes.into())))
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
            self.remember(dir.to_owned(), Seen::Directory(None))?;
        }
        Ok(())
    }

    fn add_hard_link(&mut self, path: PathBuf, target: &Path) -> Result<(), Error> {
        let full = self.root.join(&path);
        let first = confined_path(target).ok();
        if first.as_ref() == Some(&path) {
            return Ok(());
        }
        self.clear(&path)?;
        // A known directory has no link on its path.
        let is_earlier_file = |first: &PathBuf| {
            first.parent().is_some_and(|dir| matches!(self.seen.get(dir), Some(Seen::Directory(_))))
                && fs::symlink_metadata(self.root.join(first)).is_ok_and(|facts| !facts.is_dir())
        };
        let first = first.filter(is_earlier_file).ok_or_else(|| {
            Error::Invalid(format!(
                "the hard link {path:?} leads to {target:?}, which is no earlier file of the archive"
            ))
        })?;
        fs::hard_link(self.root.join(first), &full).map_err(cannot("create", &full))?;
        self.remember(path, Seen::Other)
    }

    fn keep(&mut self, path: PathBuf, note: &CopyNote) -> Result<(), Error> {
        let known =
            self.copy.as_mut().and_then(|copy| copy.0.get_mut(&path)).filter(|(stamp, _)| Some(*stamp) == note.stamp);
        let (_, digest) = known.ok_or_else(|| Error::Invalid(format!("the archive lacks the content of {path:?}")))?;
        *digest = digest.filter(|_| note.is_unsure);
        self.remember(path, Seen::Other)
    }

    /// Removes what is at `path`, and forgets all entries below it.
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
fn confined_path(path: &Path) -> Result<PathBuf, Error> {
    if path.as_os_str().len() > MAX_PATH_BYTES {
        return Err(Error::Invalid(format!("a path in the archive has more than {MAX_PATH_BYTES} bytes")));
    }
    let parts = path.components().filter(|part| *part != Component::CurDir).map(|part| match part {
        Component::Normal(name) => Ok(name),
        _ => Err(Error::Invalid(format!("{path:?} in the archive leads out of the volume"))),
    });
    let inside: PathBuf = parts.collect::<Result<_, _>>()?;
    if inside.components().count() > MAX_DEPTH {
        return Err(Error::Invalid(format!("a path in the archive has more than {MAX_DEPTH} levels")));
    }
    Ok(inside)
}

/// Removes everything below `dir` that is not in the manifest, and the directories that this leaves empty.
fn remove_unlisted(root: &Path, dir: &Path, copy: &Manifest) -> Result<(), Error> {
    let full = root.join(dir);
    // An earlier round may have made the directory read-only.
    fs::set_permissions(&full, Permissions::from_mode(0o700)).map_err(cannot("set the mode of", &full))?;
    for child in children(&full)? {
        let path = dir.join(child.file_name().unwrap_or_default());
        if fs::symlink_metadata(&child).is_ok_and(|facts| facts.is_dir()) {
            remove_unlisted(root, &path, copy)?;
            let _stays_unless_empty = fs::remove_dir(&child);
        } else if !copy.0.contains_key(&path) {
            remove(&child)?;
        }
    }
    Ok(())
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
    // The usual case, and this test is cheaper.
    if fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(());
    }
    orch_host::tree::remove(path).map_err(cannot("remove", path))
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
