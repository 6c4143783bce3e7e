//! Writes the archive of a volume whose tasks may be running.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, BufReader, Read as _, Seek as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use orch_failure::ErrorChain;
use orch_host::tree::FileId;
use tar::EntryType;

use super::attributes::Attributes;
use super::extents;
use super::manifest::{self, Stamps};
use super::records::{self, CopyNote, Record};
use super::survey::{self, Survey};
use super::walk::{WalkEntry, reopened, walk};
use crate::error::{Error, cannot};

/// Maximum number of entries that [`check_limits`] reads, so that a large volume does not delay its export.
const CHECKED_ENTRIES: usize = 50_000;
const BUFFER_BYTES: usize = 256 << 10;
const COMPRESSION: i32 = 1;

/// A write sets the ctime before its data arrives, and clocks are coarse. A file that changed this recently is compared by
/// its digest in the next round.
const SETTLING: Duration = Duration::from_secs(10);

/// ext4, XFS and Btrfs. After a sync, they update the ctime with the next write to a mapped page.
const TRACKING_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// Whether tasks may change a volume during or after a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writers {
    Running,
    Stopped,
}

/// Fails if one of the first files is beyond the limits of an archive. An export cannot name a cause once it has begun.
pub fn check_limits(root: &Path) -> Result<(), Error> {
    let mut entries = 0;
    let walked = walk(root, &mut |_| {
        entries += 1;
        if entries > CHECKED_ENTRIES { Err(Error::Interrupted(String::new())) } else { Ok(()) }
    });
    if entries > CHECKED_ENTRIES { Ok(()) } else { walked }
}

/// Writes all files below `root`. If `is_consistent` fails afterwards, the archive is left without its end.
pub fn export(root: &Path, out: &mut dyn Write, is_consistent: &dyn Fn() -> Result<(), Error>) -> Result<(), Error> {
    let mut packer = Packer::new(out)?;
    walk(root, &mut |found| packer.add(found, None))?;
    is_consistent()?;
    packer.finish()
}

/// Lists the files below `root`, with the content of the files that are not among `known`. Only a round with stopped
/// writers is complete.
pub fn send_changes(root: &Path, known: &Stamps, writers: Writers, out: &mut dyn Write) -> Result<(), Error> {
    let mut packer = Packer::new(out)?;
    match packer.add_round(root, known, writers) {
        Ok(()) => {}
        Err(error) if packer.is_inside_entry => return Err(error),
        Err(error) => {
            let note = CopyNote { failure: Some(ErrorChain(&error).to_string()), ..CopyNote::default() };
            packer.put(&record(EntryType::Regular, b"failure", &Attributes::default(), &note), None)?;
        }
    }
    packer.finish()
}

struct Round<'a> {
    known: &'a Stamps,
    writers: Writers,
    survey: Survey,
    /// Files with an older ctime, in seconds since 1970, get a new ctime with any change.
    settled: i64,
}

struct Packer<'a> {
    out: zstd::Encoder<'static, &'a mut dyn Write>,
    /// The first path of each inode that has hard links.
    linked: HashMap<FileId, PathBuf>,
    is_inside_entry: bool,
}

impl<'a> Packer<'a> {
    fn new(out: &'a mut dyn Write) -> Result<Self, Error> {
        let mut out = zstd::Encoder::new(out, COMPRESSION).map_err(interrupted)?;
        out.include_checksum(true).map_err(interrupted)?;
        Ok(Self { out, linked: HashMap::new(), is_inside_entry: false })
    }

    fn finish(mut self) -> Result<(), Error> {
        records::write_end(&mut self.out).and_then(|()| self.out.finish()?.flush()).map_err(interrupted)
    }

    fn add_round(&mut self, root: &Path, known: &Stamps, writers: Writers) -> Result<(), Error> {
        let began = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let settled = i64::try_from(began.saturating_sub(SETTLING).as_secs()).unwrap_or(0);
        File::open(root).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)).map_err(cannot("sync", root))?;
        let round = Round { known, writers, survey: Survey::take(root, known)?, settled };
        self.is_inside_entry = true;
        round.survey.write(&mut self.out).and_then(|()| self.out.flush()).map_err(interrupted)?;
        self.is_inside_entry = false;
        walk(root, &mut |found| self.add(found, Some(&round)))
    }

    fn add(&mut self, found: WalkEntry<'_>, round: Option<&Round<'_>>) -> Result<(), Error> {
        let WalkEntry { handle, facts, path, shown } = found;
        let Some(kind) = entry_type(facts) else { return Ok(()) };
        let mut attributes = Attributes::of(facts);
        let none = CopyNote::default();
        let name = path.as_os_str().as_bytes();
        let has_links = !facts.is_dir() && facts.nlink() > 1;
        if has_links && let Some(first) = self.linked.get(&FileId::of(facts)).cloned() {
            let link = first.as_os_str().as_bytes();
            return self.put(&Record { link, ..record(EntryType::Link, name, &attributes, &none) }, None);
        }
        let Some(allowance) = round.map_or(Some(u64::MAX), |round| round.allowance(found)) else { return Ok(()) };
        if has_links {
            self.linked.insert(FileId::of(facts), path.to_owned());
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
        let mut note = round.map_or(Ok(none), |round| round.note(&file, found)).map_err(cannot("read", shown))?;
        if note.is_unchanged {
            return self.put(&record(kind, name, &attributes, &note), None);
        }
        let size = facts.len();
        let mut extents = extents::for_archive(&file, size);
        if survey::allocated_bytes(found) > allowance {
            // The part shows whether the copy has room before the tasks stop. Without a stamp, the next round replaces it.
            extents = extents::first_bytes(extents, allowance);
            note = CopyNote::default();
        }
        self.put(&Record { size, extents: &extents, ..record(kind, name, &attributes, &note) }, Some((&file, shown)))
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
    /// The disk space that the copy of a file may take; `None` if the file waits for the next round.
    fn allowance(&self, found: WalkEntry<'_>) -> Option<u64> {
        let is_limited = self.writers == Writers::Running && found.facts.is_file();
        if is_limited { self.survey.bytes_of(found) } else { Some(u64::MAX) }
    }

    fn note(&self, file: &File, found: WalkEntry<'_>) -> io::Result<CopyNote> {
        let stamp = manifest::stamp(found.path, found.facts);
        let is_unchanged = self.known.has_content(&stamp, file)?;
        let file_system = u32::try_from(rustix::fs::fstatfs(file)?.f_type).unwrap_or(0);
        let may_keep_stamp = found.facts.ctime() >= self.settled || !TRACKING_FILE_SYSTEMS.contains(&file_system);
        // After the last write, a digest would only lengthen the time for which the tasks are stopped.
        let is_unsure = may_keep_stamp && self.writers == Writers::Running;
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

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn interrupted(error: io::Error) -> Error {
    Error::Interrupted(error.to_string())
}
