//! Reads the log files of the engine's `json-file` log driver directly, or Podman's `k8s-file`.
//!
//! The engine's log API silently skips files that were rotated away before it delivered them. Here, every file is
//! opened as soon as the engine creates it, and can then be read to its end even after the engine has removed it.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use tokio::sync::Notify;

use super::podman::PodmanRecords;
use super::record::LogRecord;
use crate::dialect::Dialect;

/// Maximum number of bytes per read.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of rotated files.
const MAX_FILES: usize = 1000;
/// Missing numbers that a search for rotated files tolerates: there are gaps while the engine renames its files.
const MAX_MISSING: usize = 2;
/// Searches for the last known file before it counts as removed: one may miss it while the engine renames its files.
const SEARCHES: usize = 3;
/// Pause between reads of events: the engine causes one with every line.
const EVENT_INTERVAL: Duration = Duration::from_millis(5);

/// Watches the log files of all containers with one inotify instance, because hosts allow few instances but many
/// watches.
#[derive(Debug, Default)]
pub(crate) struct LogFileWatcher(Mutex<Option<WatcherThread>>);

#[derive(Debug)]
struct WatcherThread {
    inotify: Arc<OwnedFd>,
    logs: WatchedLogs,
    /// Stops the thread when it is closed.
    _stop: PipeWriter,
}

/// Logs by watch descriptor.
type WatchedLogs = Arc<Mutex<HashMap<i32, Weak<LogFiles>>>>;

/// The log files of one container.
#[derive(Debug)]
pub(super) struct LogFiles {
    /// The file that the engine writes to. Rotated files have its name with `.1`, `.2` and so on.
    path: PathBuf,
    /// Size at which the engine rotates a file or, if it keeps only one, truncates it.
    capacity: Option<u64>,
    /// Files that are not read completely, the oldest first. The newest one always stays.
    queue: Mutex<VecDeque<OpenLogFile>>,
    /// The incomplete line at the end of the last read.
    partial_line: Mutex<Vec<u8>>,
    /// Set for Podman, which has its own format and no rotated files: it replaces a full file with an empty one.
    podman: Option<Mutex<PodmanRecords>>,
    /// Notified when there may be more to read.
    pub(super) changed: Notify,
    watch: LogWatch,
}

#[derive(Debug)]
struct LogWatch {
    descriptor: i32,
    inotify: Arc<OwnedFd>,
    logs: WatchedLogs,
}

#[derive(Debug, Clone)]
struct OpenLogFile {
    file: Arc<File>,
    inode: u64,
    position: u64,
    /// Whether the engine removed files before this one that had not been opened.
    after_gap: bool,
}

/// Result of one read.
#[derive(Debug, Default)]
pub(super) struct LogChunk {
    pub(super) records: Vec<LogRecord>,
    /// Whether output before or among the records is missing.
    pub(super) lost: bool,
    /// Whether the end of the log was reached.
    pub(super) is_last: bool,
}

impl LogFileWatcher {
    /// Opens the log files of a container, of which `path` is the newest.
    ///
    /// # Errors
    /// The files are not accessible, for example because the engine is on another machine.
    pub(super) fn open(&self, path: &Path, capacity: Option<u64>, dialect: Dialect) -> io::Result<Arc<LogFiles>> {
        let (inotify, logs) = self.start()?;
        let directory = path.parent().unwrap_or(path);
        // Locked until the log is inserted, so that the thread cannot miss its first events.
        let mut watched = logs.lock();
        let events = match dialect {
            Dialect::Docker => WatchFlags::CREATE | WatchFlags::MODIFY,
            Dialect::Podman => WatchFlags::MOVED_TO | WatchFlags::MODIFY,
        };
        let descriptor = inotify::add_watch(&inotify, directory, events)?;
        let log = Arc::new(LogFiles {
            path: path.to_owned(),
            capacity,
            queue: Mutex::default(),
            partial_line: Mutex::default(),
            podman: (dialect == Dialect::Podman).then(Mutex::default),
            changed: Notify::new(),
            watch: LogWatch { descriptor, inotify, logs: Arc::clone(&logs) },
        });
        watched.insert(descriptor, Arc::downgrade(&log));
        drop(watched);
        // After the watch was added, so that files created from now on cause an event.
        log.open_new_files()?;
        Ok(log)
    }

    /// Starts the thread unless it is running.
    fn start(&self) -> io::Result<(Arc<OwnedFd>, WatchedLogs)> {
        let mut thread = self.0.lock();
        if let Some(WatcherThread { inotify, logs, .. }) = &*thread {
            return Ok((Arc::clone(inotify), Arc::clone(logs)));
        }
        let inotify = Arc::new(inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?);
        let logs = WatchedLogs::default();
        let (stopped, stop) = std::io::pipe()?;
        let events = Arc::clone(&inotify);
        let watched = Arc::clone(&logs);
        // A thread and not a task: a new file must be opened before the engine removes it, even if the runtime is busy.
        let run = move || handle_events(&events, &stopped, &watched);
        std::thread::Builder::new().name("docker-logs".to_owned()).spawn(run)?;
        *thread = Some(WatcherThread { inotify: Arc::clone(&inotify), logs: Arc::clone(&logs), _stop: stop });
        Ok((inotify, logs))
    }
}

/// Opens new log files and notifies the readers of changed ones, until the writing end of `stopped` is closed.
fn handle_events(inotify: &OwnedFd, stopped: &PipeReader, logs: &WatchedLogs) {
    loop {
        let mut ready = [PollFd::new(inotify, PollFlags::IN), PollFd::new(stopped, PollFlags::IN)];
        match poll(&mut ready, None) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(_) => return,
        }
        if ready.iter().skip(1).any(|stopped| !stopped.revents().is_empty()) {
            return;
        }
        for (descriptor, has_new_file) in events(inotify) {
            // A negative descriptor reports an overflow of the event queue: any log may have changed.
            let changed: Vec<_> = match logs.lock() {
                logs if descriptor < 0 => logs.values().filter_map(Weak::upgrade).collect(),
                logs => logs.get(&descriptor).and_then(Weak::upgrade).into_iter().collect(),
            };
            for log in changed {
                if has_new_file {
                    // Can fail while the engine renames its files. The next event tries again.
                    let _opened = log.open_new_files();
                }
                log.changed.notify_one();
            }
        }
        std::thread::sleep(EVENT_INTERVAL);
    }
}

/// Reads all pending events: watch descriptors, and whether a file was created.
fn events(inotify: &OwnedFd) -> HashMap<i32, bool> {
    let mut buffer = [MaybeUninit::uninit(); 16 * 1024];
    let mut reader = inotify::Reader::new(inotify, &mut buffer);
    let mut found = HashMap::new();
    while let Ok(event) = reader.next() {
        let has_new_file =
            event.events().intersects(ReadFlags::CREATE | ReadFlags::MOVED_TO | ReadFlags::QUEUE_OVERFLOW);
        *found.entry(event.wd()).or_insert(false) |= has_new_file;
    }
    found
}

impl LogFiles {
    /// Opens the files that were created since the last call.
    fn open_new_files(&self) -> io::Result<()> {
        let mut queue = self.queue.lock();
        let newest = queue.back().map(|newest| newest.inode);
        let (mut found, mut is_complete) = self.newer_than(newest)?;
        for _ in 1..SEARCHES {
            if is_complete || newest.is_none() {
                break;
            }
            (found, is_complete) = self.newer_than(newest)?;
        }
        if let Some(oldest) = found.last_mut() {
            oldest.after_gap = newest.is_some() && !is_complete && self.podman.is_none();
        }
        queue.extend(found.into_iter().rev());
        Ok(())
    }

    /// Opens the files that are newer than the one with the inode `known`, the newest first.
    ///
    /// The second result is `false` if that file does not exist any more: others may have been removed together with
    /// it.
    fn newer_than(&self, known: Option<u64>) -> io::Result<(Vec<OpenLogFile>, bool)> {
        let mut found: Vec<OpenLogFile> = Vec::new();
        let mut missing = 0;
        for number in 0..MAX_FILES {
            let path = match number {
                0 => self.path.clone(),
                number => self.path.with_added_extension(number.to_string()),
            };
            let file = match File::open(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && number > 0 && missing < MAX_MISSING => {
                    missing += 1;
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound && number > 0 => break,
                file => file?,
            };
            let inode = file.metadata()?.ino();
            if Some(inode) == known {
                return Ok((found, true));
            }
            // Skip a file that was renamed to the next number during the search.
            if found.iter().all(|open| open.inode != inode) {
                found.push(OpenLogFile { file: Arc::new(file), inode, position: 0, after_gap: false });
            }
        }
        Ok((found, false))
    }

    /// Reads the next chunk. Blocking.
    pub(super) fn read(&self) -> io::Result<LogChunk> {
        // A container may exit before the watcher has seen its last file.
        if self.podman.is_some() {
            self.open_new_files()?;
        }
        let mut podman = self.podman.as_ref().map(Mutex::lock);
        let mut buffer = self.partial_line.lock();
        let (mut open, is_newest) = {
            let mut queue = self.queue.lock();
            let is_newest = queue.len() == 1;
            let Some(front) = queue.front_mut() else { return Ok(LogChunk { is_last: true, ..LogChunk::default() }) };
            let open = front.clone();
            front.after_gap = false;
            (open, is_newest)
        };
        let mut chunk = LogChunk { lost: open.after_gap, ..LogChunk::default() };
        let length = open.file.metadata()?.len();
        if length < open.position {
            // The engine truncates the file if it keeps only one. Nothing is lost if the file had been read up to the
            // full size.
            chunk.lost |= self.capacity.is_none_or(|capacity| open.position < capacity);
            open.position = 0;
            buffer.clear();
        }
        let available = usize::try_from(length - open.position).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        if available == 0 && !is_newest {
            chunk.lost |= !buffer.is_empty();
            buffer.clear();
            self.queue.lock().pop_front();
            return Ok(chunk);
        }
        chunk.is_last = available == 0;
        let start = buffer.len();
        buffer.resize(start + available, 0);
        let read = open.file.read_at(buffer.get_mut(start..).unwrap_or_default(), open.position);
        buffer.truncate(start + read.as_ref().copied().unwrap_or(0));
        open.position += u64::try_from(read?).unwrap_or(0);
        if let Some(front) = self.queue.lock().front_mut() {
            front.position = open.position;
        }
        let end = buffer.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        for line in buffer.get(..end).unwrap_or_default().split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            match podman.as_mut().map_or_else(|| LogRecord::parse_json(line), |podman| podman.parse_line(line)) {
                Some(record) => chunk.records.push(record),
                None => chunk.lost = true,
            }
        }
        // A new vector, to free the memory of the chunk: most containers write rarely.
        *buffer = buffer.split_off(end);
        Ok(chunk)
    }
}

impl Drop for LogFiles {
    fn drop(&mut self) {
        let LogWatch { descriptor, inotify, logs } = &self.watch;
        let mut logs = logs.lock();
        // A newer reader of the same directory shares the watch and has replaced the entry.
        if logs.get(descriptor).is_some_and(|log| log.strong_count() == 0) {
            logs.remove(descriptor);
            // Fails if the directory was removed, and the watch with it.
            let _removed = inotify::remove_watch(inotify, *descriptor);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Writes and rotates log files like the engine.
    struct LogWriter {
        directory: tempfile::TempDir,
        max_files: usize,
        next: usize,
    }

    impl LogWriter {
        fn new(max_files: usize) -> Self {
            let writer = Self { directory: tempfile::tempdir().unwrap(), max_files, next: 0 };
            File::create(writer.path()).unwrap();
            writer
        }

        fn path(&self) -> PathBuf {
            self.directory.path().join("c-json.log")
        }

        fn write(&mut self, lines: usize) {
            let mut file = File::options().append(true).open(self.path()).unwrap();
            for _ in 0..lines {
                writeln!(file, r#"{{"log":"{}\n","stream":"stdout","time":"2026-11-22T10:46:46Z"}}"#, self.next)
                    .unwrap();
                self.next += 1;
            }
        }

        fn rotate(&self) {
            let name = |number: usize| self.path().with_added_extension(number.to_string());
            for number in (1..self.max_files - 1).rev() {
                let _absent = std::fs::rename(name(number), name(number + 1));
            }
            std::fs::rename(self.path(), name(1)).unwrap();
            File::create(self.path()).unwrap();
        }
    }

    /// All lines up to the current end, with `!` where some are missing.
    fn read(log: &LogFiles) -> String {
        let mut text = String::new();
        loop {
            let LogChunk { records, lost, is_last } = log.read().unwrap();
            text += if lost { "!" } else { "" };
            records.iter().for_each(|record| text += std::str::from_utf8(&record.bytes).unwrap().trim_end());
            if is_last {
                return text;
            }
        }
    }

    #[tokio::test]
    async fn files_are_read_to_their_end_after_the_engine_has_removed_them() {
        let mut writer = LogWriter::new(2);
        writer.write(1);
        let log = LogFileWatcher::default().open(&writer.path(), None, Dialect::Docker).unwrap();
        for _ in 0..4 {
            writer.write(2);
            writer.rotate();
            log.open_new_files().unwrap();
        }
        writer.write(1);
        assert_eq!(read(&log), "0123456789");
        writer.write(1);
        assert_eq!(read(&log), "10");
    }

    #[tokio::test]
    async fn a_gap_is_reported_where_files_were_removed_before_they_were_opened() {
        let mut writer = LogWriter::new(3);
        writer.write(2);
        let log = LogFileWatcher::default().open(&writer.path(), None, Dialect::Docker).unwrap();
        // The watcher needs this lock to open files.
        let queue = log.queue.lock();
        for _ in 0..4 {
            writer.rotate();
            writer.write(1);
        }
        drop(queue);
        log.open_new_files().unwrap();
        assert_eq!(read(&log), "01!345");
    }

    #[tokio::test]
    async fn reading_starts_with_the_oldest_file() {
        let mut writer = LogWriter::new(3);
        for _ in 0..2 {
            writer.write(2);
            writer.rotate();
        }
        writer.write(2);
        let watcher = LogFileWatcher::default();
        assert_eq!(read(&watcher.open(&writer.path(), None, Dialect::Docker).unwrap()), "012345");
    }

    #[tokio::test]
    async fn damaged_lines_and_a_truncated_file_are_a_gap() {
        let mut writer = LogWriter::new(2);
        writer.write(1);
        let log = LogFileWatcher::default().open(&writer.path(), None, Dialect::Docker).unwrap();
        File::options().append(true).open(writer.path()).unwrap().write_all(&[0, 0, b'\n']).unwrap();
        assert_eq!(read(&log), "!0");
        File::create(writer.path()).unwrap();
        writer.write(1);
        assert_eq!(read(&log), "!1");
    }

    #[tokio::test]
    async fn a_truncated_file_that_was_read_up_to_its_capacity_is_no_gap() {
        let mut writer = LogWriter::new(1);
        let log = LogFileWatcher::default().open(&writer.path(), crate::size::parse("0.1k"), Dialect::Docker).unwrap();
        writer.write(2);
        assert_eq!(read(&log), "01");
        File::create(writer.path()).unwrap();
        writer.write(1);
        assert_eq!(read(&log), "2");
        File::create(writer.path()).unwrap();
        assert_eq!(read(&log), "!", "the engine would not truncate a file below its capacity");
    }

    #[tokio::test]
    async fn readers_are_notified_and_new_files_are_opened() {
        let mut writer = LogWriter::new(2);
        let watcher = LogFileWatcher::default();
        let log = watcher.open(&writer.path(), None, Dialect::Docker).unwrap();
        let second = watcher.open(&writer.path(), None, Dialect::Docker).unwrap();
        drop(log);
        let mut text = String::new();
        for _ in 0..5 {
            writer.write(1);
            writer.rotate();
            // The next rotation may remove a file, so all must be open by then.
            let newest = std::fs::metadata(writer.path()).unwrap().ino();
            while second.queue.lock().back().is_none_or(|open| open.inode != newest) {
                second.changed.notified().await;
            }
            text += &read(&second);
        }
        while text.len() < 5 {
            second.changed.notified().await;
            text += &read(&second);
        }
        assert_eq!(text, "01234");
    }
}
