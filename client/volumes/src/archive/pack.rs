//! Writes the archive of a volume whose tasks may be running. They can swap any path for a link, so no path is resolved twice.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufReader, Read as _, Seek as _, Write};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use orch_failure::ErrorChain;
use rustix::fs::{Mode, OFlags, SeekFrom};
use rustix::io::Errno;
use tar::EntryType;

use super::MAX_PATH_BYTES;
use super::attributes::Attributes;
use super::manifest::{self, Stamps};
use super::records::{self, BLOCK, CopyNote, Record};
use crate::error::{Error, cannot};

/// Each level holds a descriptor.
const MAX_DEPTH: usize = 256;
/// Further holes of a file are sent as zeros.
const MAX_EXTENTS: usize = 100_000;
const BUFFER_BYTES: usize = 256 << 10;
const COMPRESSION: i32 = 1;

/// A write sets the ctime before its data arrives, and clocks are coarse. A file that changed this recently is compared by
/// its checksum in the next round.
const SETTLING: Duration = Duration::from_secs(10);

/// ext4, XFS and Btrfs. After a sync, they update the ctime with the next write to a mapped page.
const TRACKING_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// Writes all files below `root`. If `is_consistent` fails afterwards, the archive is left without its end.
pub fn export(root: &Path, out: &mut dyn Write, is_consistent: &dyn Fn() -> Result<(), Error>) -> Result<(), Error> {
    let mut packer = Packer::new(root, out, None)?;
    packer.add_root()?;
    is_consistent()?;
    packer.finish()
}

/// Lists all files below `root`, with the content of those that are not among `known`.
pub fn send_changes(root: &Path, known: &Stamps, out: &mut dyn Write) -> Result<(), Error> {
    let began = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let settled = i64::try_from(began.saturating_sub(SETTLING).as_secs()).unwrap_or(0);
    let mut packer = Packer::new(root, out, Some(Round { known, settled }))?;
    let synced = File::open(root).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)).map_err(cannot("sync", root));
    match synced.and_then(|()| packer.add_root()) {
        Ok(()) => {}
        Err(error) if packer.is_inside_entry => return Err(error),
        Err(error) => {
            let note = CopyNote { failure: Some(ErrorChain(&error).to_string()), ..CopyNote::default() };
            packer.put(&record(EntryType::Regular, b"failure", &Attributes::default(), &note), None)?;
        }
    }
    packer.finish()
}

#[derive(Clone, Copy)]
struct Round<'a> {
    known: &'a Stamps,
    /// Files with an older ctime, in seconds since 1970, get a new one with any change.
    settled: i64,
}

struct Packer<'a> {
    root: &'a Path,
    out: zstd::Encoder<'static, &'a mut dyn Write>,
    round: Option<Round<'a>>,
    /// The first path of each inode that has several.
    linked: HashMap<(u64, u64), PathBuf>,
    is_inside_entry: bool,
}

impl<'a> Packer<'a> {
    fn new(root: &'a Path, out: &'a mut dyn Write, round: Option<Round<'a>>) -> Result<Self, Error> {
        let mut out = zstd::Encoder::new(out, COMPRESSION).map_err(interrupted)?;
        out.include_checksum(true).map_err(interrupted)?;
        Ok(Self { root, out, round, linked: HashMap::new(), is_inside_entry: false })
    }

    fn finish(mut self) -> Result<(), Error> {
        records::write_end(&mut self.out).and_then(|()| self.out.finish()?.flush()).map_err(interrupted)
    }

    fn add_root(&mut self) -> Result<(), Error> {
        self.add(&File::open(self.root).map_err(cannot("open", self.root))?, Path::new("."), 0)
    }

    /// `handle` is the file at `path`, which begins with `.`.
    fn add(&mut self, handle: &File, path: &Path, depth: usize) -> Result<(), Error> {
        let shown = self.root.join(path.strip_prefix(".").unwrap_or(path));
        if depth > MAX_DEPTH || path.as_os_str().len() > MAX_PATH_BYTES {
            let shown = shown.display();
            return Err(Error::Invalid(format!(
                "{shown:.200} has more than {MAX_DEPTH} levels or {MAX_PATH_BYTES} bytes"
            )));
        }
        let facts = handle.metadata().map_err(cannot("read", &shown))?;
        self.add_entry(handle, path, &facts, &shown)?;
        if !facts.is_dir() {
            return Ok(());
        }
        let names = fs::read_dir(reopened(handle)).and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<_> = match names {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names.map_err(cannot("list", &shown))?,
        };
        names.sort_unstable();
        for name in names {
            match rustix::fs::openat(handle, &name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
                Ok(child) => self.add(&child.into(), &path.join(&name), depth + 1)?,
                Err(Errno::NOENT) => {}
                Err(error) => return Err(cannot("open", &shown.join(&name))(error)),
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, handle: &File, path: &Path, facts: &Metadata, shown: &Path) -> Result<(), Error> {
        let Some(kind) = entry_type(facts) else { return Ok(()) };
        let (mut attributes, none) = (Attributes::of(facts), CopyNote::default());
        let name = path.as_os_str().as_bytes();
        if !facts.is_dir() && facts.nlink() > 1 {
            let first = self.linked.entry((facts.dev(), facts.ino())).or_insert_with(|| path.to_owned()).clone();
            if first != path {
                let link = first.as_os_str().as_bytes();
                return self.put(&Record { link, ..record(EntryType::Link, name, &attributes, &none) }, None);
            }
        }
        if facts.is_symlink() {
            let target = rustix::fs::readlinkat(handle, "", Vec::new()).map_err(cannot("read", shown))?;
            return self.put(&Record { link: target.as_bytes(), ..record(kind, name, &attributes, &none) }, None);
        }
        attributes.read_xattrs(&reopened(handle)).map_err(cannot("read the attributes of", shown))?;
        if !facts.is_file() {
            return self.put(&Record { device: facts.rdev(), ..record(kind, name, &attributes, &none) }, None);
        }
        let file = File::open(reopened(handle)).map_err(cannot("open", shown))?;
        let note =
            self.round.map_or(Ok(none), |round| round.note(&file, path, facts)).map_err(cannot("read", shown))?;
        if note.is_unchanged {
            return self.put(&record(kind, name, &attributes, &note), None);
        }
        let (size, extents) = (facts.len(), &extents(&file, facts.len()));
        self.put(&Record { size, extents, ..record(kind, name, &attributes, &note) }, Some((&file, shown)))
    }

    fn put(&mut self, record: &Record<'_>, content: Option<(&File, &Path)>) -> Result<(), Error> {
        self.is_inside_entry = true;
        let stored = record.write(&mut self.out).map_err(interrupted)?;
        for ((mut file, shown), extent) in content.into_iter().cycle().zip(record.extents) {
            let length = extent.end - extent.start;
            file.seek(io::SeekFrom::Start(extent.start)).map_err(cannot("read", shown))?;
            // The header has promised this length, also if the file shrinks meanwhile.
            let mut part = BufReader::with_capacity(BUFFER_BYTES, file.take(length).chain(io::repeat(0)).take(length));
            io::copy(&mut part, &mut self.out).map_err(cannot("send", shown))?;
        }
        records::pad(&mut self.out, stored).map_err(interrupted)?;
        self.is_inside_entry = false;
        Ok(())
    }
}

impl Round<'_> {
    fn note(self, file: &File, path: &Path, facts: &Metadata) -> io::Result<CopyNote> {
        let stamp = manifest::stamp(path, facts);
        let is_unchanged = match self.known.0.get(&stamp) {
            Some(Some(checksum)) => manifest::checksum(file)? == *checksum,
            known => known.is_some(),
        };
        let file_system = u32::try_from(rustix::fs::fstatfs(file)?.f_type).unwrap_or(0);
        let is_unsure = facts.ctime() >= self.settled || !TRACKING_FILE_SYSTEMS.contains(&file_system);
        Ok(CopyNote { stamp: Some(stamp), is_unsure, is_unchanged, failure: None })
    }
}

fn record<'a>(kind: EntryType, path: &'a [u8], attributes: &'a Attributes, note: &'a CopyNote) -> Record<'a> {
    Record { kind, path, attributes, note, link: b"", device: 0, size: 0, extents: &[] }
}

/// `None` for a socket, which is of no use without its process.
fn entry_type(facts: &Metadata) -> Option<EntryType> {
    let kind = facts.file_type();
    let kinds = [
        (kind.is_file(), EntryType::Regular),
        (kind.is_dir(), EntryType::Directory),
        (kind.is_symlink(), EntryType::Symlink),
        (kind.is_fifo(), EntryType::Fifo),
        (kind.is_char_device(), EntryType::Char),
        (kind.is_block_device(), EntryType::Block),
    ];
    kinds.into_iter().find_map(|(is, kind)| is.then_some(kind))
}

/// The parts of the first `size` bytes that are no holes, in whole blocks of tar.
fn extents(file: &File, size: u64) -> Vec<Range<u64>> {
    let (mut found, mut offset) = (Vec::new(), 0);
    while offset < size {
        let start = match rustix::fs::seek(file, SeekFrom::Data(offset)) {
            Ok(start) if start < size => start / BLOCK * BLOCK,
            Ok(_) | Err(Errno::NXIO) => break,
            Err(_) => offset,
        };
        let hole =
            rustix::fs::seek(file, SeekFrom::Hole(start)).ok().filter(|end| *end > start && found.len() < MAX_EXTENTS);
        offset = hole.map_or(size, |end| end.next_multiple_of(BLOCK).min(size));
        found.push(start..offset);
    }
    found
}

/// A path that leads to the open file, wherever that is by now.
fn reopened(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn interrupted(error: io::Error) -> Error {
    Error::Interrupted(error.to_string())
}
