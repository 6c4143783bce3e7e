//! The time index of log files: when each part of a file was written.
//!
//! Log files hold only the task's output, so the times are in a second file for each log file. It lies in the task's
//! `private` directory, where neither sandboxed tasks nor log shippers look. An entry is 16 bytes: an offset in the log
//! file and nanoseconds since 1970, both little endian. It dates the bytes up to the offset of the next entry.
//!
//! The writers of log files keep the index: the supervisor, and the Docker driver.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use orch_host::logs::{LogDir, Stream};
use orch_model::Timestamp;

const ENTRY_BYTES: u64 = 16;
/// Size that an index may have in addition to its share of the log file's size.
const FREE_BYTES: u64 = 64 << 10;
/// Nanoseconds between entries while the index is smaller than a quarter of its log file.
const FINE_INTERVAL: u64 = 5_000_000;
/// Nanoseconds between entries while the index is smaller than its log file. A larger index gets no entries.
const COARSE_INTERVAL: u64 = 1_000_000_000;

/// The directory of a task's indexes; `None` if `logs` is not the log directory of an allocation.
///
/// It follows from the path, and is not part of `LogSpec`, so that tasks which an older agent started get indexes too.
pub fn directory(logs: &Path, task: &str) -> Option<PathBuf> {
    let root = logs.parent()?.parent().filter(|_| logs.ends_with("alloc/logs"))?;
    Some(root.join(task).join("private"))
}

/// The name of the index of a log file. It does not match the patterns of shippers, such as `*.stdout.*`.
pub fn name(task: &str, stream: Stream, file: u64) -> String {
    format!("{task}.times-{stream}-{file}")
}

/// The time at which the bytes from `offset` on were written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeEntry {
    pub offset: u64,
    pub time: Timestamp,
}

impl TimeEntry {
    /// The entry as it is stored.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.time.0.cast_unsigned()) << 64 | u128::from(self.offset)).to_le_bytes()
    }

    fn from_bytes(bytes: &[u8; 16]) -> Self {
        let (halves, _) = bytes.as_chunks::<8>();
        Self { offset: u64::from_le_bytes(halves[0]), time: Timestamp(i64::from_le_bytes(halves[1])) }
    }
}

/// The index of one log file, as it was when it was opened.
#[derive(Debug)]
pub struct TimeIndex {
    file: File,
    count: u64,
}

impl TimeIndex {
    /// Opens the index of the log file with the number `file`.
    pub fn open(dir: &Path, task: &str, stream: Stream, file: u64) -> io::Result<Self> {
        Self::of(LogDir::open(dir)?.file(&name(task, stream, file), OpenOptions::new().read(true))?)
    }

    fn of(file: File) -> io::Result<Self> {
        Ok(Self { count: file.metadata()?.len() / ENTRY_BYTES, file })
    }

    /// The entries that date the offsets from `first` to `last`, both included.
    pub fn entries(&self, first: u64, last: u64) -> io::Result<Vec<TimeEntry>> {
        let start = self.count_below(first.saturating_add(1))?.saturating_sub(1);
        // Offsets are distinct, unless the index is damaged.
        let count = self.count_below(last.saturating_add(1))?.saturating_sub(start).min(last.saturating_sub(first) + 1);
        let mut bytes = vec![0; usize::try_from(count * ENTRY_BYTES).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, start * ENTRY_BYTES)?;
        Ok(bytes.as_chunks::<16>().0.iter().map(TimeEntry::from_bytes).collect())
    }

    /// The number of entries with a lower offset.
    fn count_below(&self, offset: u64) -> io::Result<u64> {
        let mut low = 0;
        let mut high = self.count;
        while low < high {
            let middle = low.midpoint(high);
            let mut bytes = [0; 16];
            self.file.read_exact_at(&mut bytes, middle * ENTRY_BYTES)?;
            if TimeEntry::from_bytes(&bytes).offset < offset {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

/// Writes the indexes of one stream. It keeps no file and no path, because a supervisor has thousands of streams.
#[derive(Debug, Default)]
pub struct TimeWriter {
    last: Option<LastEntry>,
}

/// The log files of one stream.
#[derive(Debug, Clone, Copy)]
pub struct LoggedStream<'a> {
    /// The log directory of the allocation.
    pub logs: &'a Path,
    pub task: &'a str,
    pub stream: Stream,
    /// Number of files that are kept.
    pub max_files: u32,
}

#[derive(Debug, Clone, Copy)]
struct LastEntry {
    file: u64,
    entry: TimeEntry,
    /// Size of the index with this entry.
    index_bytes: u64,
}

impl TimeWriter {
    /// Dates the bytes from `offset` on in the log file with the number `file`, unless the last entry is recent.
    ///
    /// Call this before the bytes are written, so that readers never find them undated. Errors are ignored: output
    /// matters more than its time.
    pub fn mark(&mut self, target: LoggedStream<'_>, file: u64, offset: u64, time: Timestamp) {
        let entry = TimeEntry { offset, time };
        let last = self.last.filter(|last| last.file == file && last.entry.offset <= offset);
        if last.is_none_or(|last| last.allows(entry)) {
            let index_bytes = target.write(file, entry, last.map(|last| last.entry)).unwrap_or(0);
            self.last = Some(LastEntry { file, entry, index_bytes });
        }
    }
}

impl LastEntry {
    fn allows(self, next: TimeEntry) -> bool {
        let elapsed = next.time.0.abs_diff(self.entry.time.0);
        let charged = (self.index_bytes + ENTRY_BYTES).saturating_sub(FREE_BYTES);
        (elapsed >= FINE_INTERVAL && charged <= next.offset / 4)
            || (elapsed >= COARSE_INTERVAL && charged <= next.offset)
    }
}

impl LoggedStream<'_> {
    /// Adds `entry` after `last`, and returns the size of the index.
    fn write(&self, file: u64, entry: TimeEntry, last: Option<TimeEntry>) -> io::Result<u64> {
        let dir = LogDir::open(&directory(self.logs, self.task).ok_or(io::ErrorKind::NotFound)?)?;
        let name_of = |file| name(self.task, self.stream, file);
        if last.is_none() {
            let mut rotated = (0..(file + 1).saturating_sub(self.max_files.max(1).into())).rev();
            while rotated.next().is_some_and(|old| dir.remove(&name_of(old)).is_ok()) {}
        }
        let mut index =
            TimeIndex::of(dir.file_or_new(&name_of(file), OpenOptions::new().read(true).write(true), 0o600)?)?;
        if last.is_none_or(|last| last.offset == entry.offset) {
            // The log file may have been cut since its index was written.
            index.count = index.count_below(entry.offset)?;
            index.file.set_len(index.count * ENTRY_BYTES)?;
        }
        index.file.write_all_at(&entry.to_bytes(), index.count * ENTRY_BYTES)?;
        Ok((index.count + 1) * ENTRY_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Alloc(tempfile::TempDir);

    impl Alloc {
        fn new() -> Self {
            let alloc = Self(tempfile::tempdir().unwrap());
            std::fs::create_dir_all(alloc.private()).unwrap();
            alloc
        }

        fn private(&self) -> PathBuf {
            self.0.path().join("web/private")
        }

        /// Marks a file, an offset and a time with a new writer.
        fn writer(&self) -> impl FnMut(u64, u64, Timestamp) {
            let logs = self.0.path().join("alloc/logs");
            let mut writer = TimeWriter::default();
            move |file, offset, time| {
                let target = LoggedStream { logs: &logs, task: "web", stream: Stream::Stdout, max_files: 2 };
                writer.mark(target, file, offset, time);
            }
        }

        /// Offsets and milliseconds; `None` if the file has no index.
        fn entries(&self, file: u64, first: u64, last: u64) -> Option<Vec<(u64, i64)>> {
            let index = TimeIndex::open(&self.private(), "web", Stream::Stdout, file).ok()?;
            Some(
                index
                    .entries(first, last)
                    .unwrap()
                    .iter()
                    .map(|entry| (entry.offset, entry.time.0 / 1_000_000))
                    .collect(),
            )
        }
    }

    fn ms(count: i64) -> Timestamp {
        Timestamp(count * 1_000_000)
    }

    #[test]
    fn writes_within_five_milliseconds_share_an_entry() {
        let alloc = Alloc::new();
        let mut mark = alloc.writer();
        for (offset, time) in [(0, 100), (10, 104), (20, 105), (30, 900), (30, 950), (40, 50)] {
            mark(0, offset, ms(time));
        }
        assert_eq!(alloc.entries(0, 0, 99).unwrap(), [(0, 100), (20, 105), (30, 950), (40, 50)]);
        assert_eq!(alloc.entries(0, 25, 30).unwrap(), [(20, 105), (30, 950)]);
    }

    #[test]
    fn an_index_outgrows_its_log_file_by_at_most_64_kib() {
        let alloc = Alloc::new();
        let mut mark = alloc.writer();
        for byte in 0..6_000 {
            mark(0, byte, ms(byte.cast_signed() * 2_000));
        }
        let entries = alloc.entries(0, 0, 6_000).unwrap();
        assert!(entries.len() * 16 <= (64 << 10) + 6_000, "{}", entries.len());
        assert!(entries.last().unwrap().0 >= 6_000 - 16, "late output is still dated");
    }

    #[test]
    fn indexes_are_rotated_and_cut_with_their_files() {
        let alloc = Alloc::new();
        let mut mark = alloc.writer();
        for (file, offset, time) in [(0, 0, 10), (1, 0, 11), (2, 0, 12), (2, 10, 20), (2, 20, 30)] {
            mark(file, offset, ms(time));
        }
        alloc.writer()(2, 10, ms(40));
        assert_eq!(alloc.entries(0, 0, 99), None);
        assert_eq!(alloc.entries(1, 0, 99).unwrap(), [(0, 11)]);
        assert_eq!(alloc.entries(2, 0, 99).unwrap(), [(0, 12), (10, 40)]);
    }
}
