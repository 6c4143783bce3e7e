//! The file that records are appended to, and its rotation.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use tracing::warn;

use crate::AuditFile;
use crate::chain::Link;

/// An open file whose records are complete.
#[derive(Debug)]
pub(crate) struct OpenFile {
    file: File,
    len: u64,
    created: SystemTime,
    /// The hash of the last record.
    pub(crate) last: Link,
}

impl OpenFile {
    /// Opens the file and continues after its last record. Creates it if it is missing.
    pub(crate) fn open(config: &AuditFile) -> io::Result<Self> {
        if let Some(dir) = config.path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        }
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(config.mode).open(&config.path)?;
        let (len, last) = end_of(&mut file)?;
        if len < file.metadata()?.len() {
            // The last line was cut off by a crash, so its request was never carried out.
            warn!(path = %config.path.display(), "removed an incomplete record at the end of the audit log");
            file.set_len(len)?;
        }
        let last = match last {
            Some(last) => last,
            None => match rotated(&config.path)?.pop() {
                Some(before) => end_of(&mut File::open(before)?)?.1.unwrap_or_else(Link::first),
                None => Link::first(),
            },
        };
        let metadata = file.metadata()?;
        let created = metadata.created().or_else(|_| metadata.modified())?;
        Ok(Self { file, len, created, last })
    }

    /// Whether `path` still names this file.
    pub(crate) fn is_at(&self, path: &Path) -> bool {
        let own = self.file.metadata().map(|own| (own.dev(), own.ino()));
        own.is_ok_and(|own| fs::metadata(path).is_ok_and(|there| (there.dev(), there.ino()) == own))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn is_due(&self, config: &AuditFile) -> bool {
        let is_old =
            self.created.elapsed().is_ok_and(|age| !config.rotate_after.is_zero() && age >= config.rotate_after);
        self.len > 0 && (is_old || (config.rotate_bytes > 0 && self.len >= config.rotate_bytes))
    }

    /// Appends complete lines, or nothing.
    pub(crate) fn append(&mut self, lines: &[u8], last: Link, sync: bool) -> io::Result<()> {
        let written = self.file.write_all(lines).and_then(|()| if sync { self.file.sync_data() } else { Ok(()) });
        if let Err(error) = written {
            // Otherwise the next record would follow a partial record.
            self.file.set_len(self.len)?;
            return Err(error);
        }
        self.len += lines.len() as u64;
        self.last = last;
        Ok(())
    }
}

/// Moves the file aside, and deletes the oldest ones beyond the limit.
pub(crate) fn rotate(config: &AuditFile) -> io::Result<()> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let (stem, extension) = parts(&config.path);
    let newest = rotated(&config.path)?.pop().and_then(|path| number(&path, &stem, &extension));
    // After a clock was set back, too, the names keep the order of the records.
    let number = newest.map_or(now, |newest| now.max(newest + 1));
    fs::rename(&config.path, config.path.with_file_name(format!("{stem}-{number}{extension}")))?;
    let kept = rotated(&config.path)?;
    let excess = if config.max_files == 0 { 0 } else { kept.len().saturating_sub(config.max_files) };
    kept[..excess].iter().try_for_each(fs::remove_file)
}

/// The rotated files of the log at `path`, the oldest first.
pub(crate) fn rotated(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (stem, extension) = parts(path);
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if let Some(number) = number(&path, &stem, &extension) {
            found.push((number, path));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// `audit` and `.log` of `audit.log`.
fn parts(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    let extension = text(path.extension());
    (text(path.file_stem()), if extension.is_empty() { extension } else { format!(".{extension}") })
}

fn number(path: &Path, stem: &str, extension: &str) -> Option<u128> {
    let name = path.file_name()?.to_str()?;
    name.strip_prefix(stem)?.strip_prefix('-')?.strip_suffix(extension)?.parse().ok()
}

/// The length of all complete lines, and the hash of the last line.
fn end_of(file: &mut File) -> io::Result<(u64, Option<Link>)> {
    /// More than any record.
    const TAIL: u64 = 1 << 20;
    let len = file.metadata()?.len();
    let start = len.saturating_sub(TAIL);
    file.seek(SeekFrom::Start(start))?;
    let mut tail = Vec::new();
    file.take(TAIL).read_to_end(&mut tail)?;
    let Some(end) = tail.iter().rposition(|byte| *byte == b'\n') else { return Ok((start, None)) };
    let line = tail[..end].iter().rposition(|byte| *byte == b'\n').map_or(0, |before| before + 1);
    Ok((start + end as u64 + 1, Some(Link::of(&tail[line..end]))))
}

/// Calls `each` for every complete line, with its number. Returns whether the file ends with one.
pub(crate) fn lines(path: &Path, mut each: impl FnMut(u64, &[u8])) -> io::Result<bool> {
    let mut reader = BufReader::new(File::open(path)?);
    let mut line = Vec::new();
    for number in 1.. {
        line.clear();
        reader.read_until(b'\n', &mut line)?;
        // The last line may be about to be written.
        let Some((b'\n', complete)) = line.split_last() else { break };
        each(number, complete);
    }
    Ok(line.is_empty())
}
