//! Keeps the end of each task's log after its allocation's directory is removed, within a budget of age and size.
//!
//! `<state_dir>/kept-logs/<allocation>` holds the log files under their names, their time indexes, and a description. It is
//! written under another name and then renamed. All methods but [`LogArchive::announce`] block.
//!
//! The servers do not know which node has an archived log, so they ask every node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use orch_api::job_logs::{LogPosition, LoggedAllocation, LoggedJob, stream_key};
use orch_driver::log_times::{self, TimeEntry};
use orch_host::logs::Stream;
use orch_model::{Nanos, Timestamp};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::config::LogRetention;
use crate::log_files::StreamFiles;

/// Bytes that are kept of both streams of a task together.
const TASK_BYTES: u64 = 1 << 20;
/// Files and directories take whole blocks of the disk.
const BLOCK_BYTES: u64 = 4096;
const DESCRIPTION: &str = "allocation.json";

/// The logs of an ended allocation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EndedLogs {
    pub(crate) alloc: LoggedAllocation,
    pub(crate) ended: Timestamp,
    /// The directory of the log files.
    #[serde(skip)]
    pub(crate) dir: PathBuf,
    /// For each stream whose oldest copied file lacks its beginning: the position of the first byte in the copy.
    #[serde(default)]
    pub(crate) first_kept: BTreeMap<String, LogPosition>,
    /// Their size in the archive.
    bytes: u64,
}

/// The archived logs by the end and the ID of their allocation.
#[derive(Debug, Default)]
struct ArchiveContents {
    logs: BTreeMap<(Timestamp, String), Arc<EndedLogs>>,
    bytes: u64,
}

#[derive(Debug)]
pub(crate) struct LogArchive {
    dir: PathBuf,
    retention: LogRetention,
    /// Read from the disk on first use. Locked while files are written or removed.
    contents: Mutex<Option<ArchiveContents>>,
    /// Logs that are about to be copied, by allocation.
    announced: Mutex<BTreeMap<String, Arc<EndedLogs>>>,
}

impl LogArchive {
    pub(crate) fn new(state_dir: &Path, retention: LogRetention) -> Self {
        Self { dir: state_dir.join("kept-logs"), retention, contents: Mutex::default(), announced: Mutex::default() }
    }

    /// Lists the logs in `dir` until [`Self::keep`] has copied them, so that readers find them at every moment.
    pub(crate) fn announce(&self, alloc: LoggedAllocation, ended: Timestamp, dir: PathBuf) -> Arc<EndedLogs> {
        let logs = Arc::new(EndedLogs { alloc, ended, dir, first_kept: BTreeMap::new(), bytes: 0 });
        self.announced.lock().insert(logs.alloc.id.clone(), Arc::clone(&logs));
        logs
    }

    /// Copies the end of announced logs, unless they are archived already. Failures are logged.
    pub(crate) fn keep(&self, logs: &EndedLogs, now: Timestamp) {
        let mut contents = self.contents();
        let id = &logs.alloc.id;
        let target = self.dir.join(&logs.alloc.id);
        if self.retention.max_bytes > 0 && !self.is_expired(logs, now) && !target.exists() {
            let unfinished = target.with_extension("new");
            match copy(logs, &unfinished, target) {
                Ok(Some(kept)) => contents.insert(kept),
                Ok(None) => {}
                Err(error) => {
                    warn!(alloc_id = id, %error, "cannot keep the logs of a collected allocation");
                    remove(&unfinished);
                }
            }
        }
        self.announced.lock().remove(id);
        drop(contents);
        self.enforce_budget(now);
    }

    /// The logs of the allocations that `wanted` selects.
    pub(crate) fn select(&self, wanted: impl Fn(&LoggedAllocation) -> bool) -> Vec<Arc<EndedLogs>> {
        let contents = self.contents();
        let mut found = self.announced.lock().clone();
        found.retain(|_, logs| wanted(&logs.alloc));
        let kept = contents.logs.values().filter(|logs| wanted(&logs.alloc));
        found.extend(kept.map(|logs| (logs.alloc.id.clone(), Arc::clone(logs))));
        found.into_values().collect()
    }

    /// The jobs that have archived logs.
    pub(crate) fn jobs(&self) -> BTreeSet<LoggedJob> {
        self.contents().logs.values().map(|logs| logs.alloc.job.clone()).collect()
    }

    /// Deletes the logs of these jobs.
    pub(crate) fn purge(&self, jobs: &BTreeSet<LoggedJob>) {
        let mut contents = self.contents();
        let ArchiveContents { logs, bytes } = &mut *contents;
        logs.retain(|_, logs| {
            let is_purged = jobs.contains(&logs.alloc.job);
            if is_purged {
                *bytes -= logs.bytes;
                remove(&logs.dir);
            }
            !is_purged
        });
    }

    /// Deletes the oldest logs until the rest is within the budget.
    pub(crate) fn enforce_budget(&self, now: Timestamp) {
        let mut contents = self.contents();
        while let Some((_, oldest)) = contents.logs.first_key_value()
            && (contents.bytes > self.retention.max_bytes || self.is_expired(oldest, now))
        {
            if let Some((_, logs)) = contents.logs.pop_first() {
                contents.bytes -= logs.bytes;
                remove(&logs.dir);
            }
        }
    }

    fn is_expired(&self, logs: &EndedLogs, now: Timestamp) -> bool {
        now.since(logs.ended).max(Nanos(0)) >= Nanos::from(self.retention.max_age)
    }

    fn contents(&self) -> MappedMutexGuard<'_, ArchiveContents> {
        MutexGuard::map(self.contents.lock(), |contents| contents.get_or_insert_with(|| load(&self.dir)))
    }
}

impl ArchiveContents {
    fn insert(&mut self, logs: EndedLogs) {
        self.bytes += logs.bytes;
        self.logs.insert((logs.ended, logs.alloc.id.clone()), Arc::new(logs));
    }
}

/// Reads the descriptions, and removes what a crash has left unfinished.
fn load(archive: &Path) -> ArchiveContents {
    let mut contents = ArchiveContents::default();
    for dir in fs::read_dir(archive).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let described = match fs::read(dir.join(DESCRIPTION)) {
            Ok(text) => serde_json::from_slice::<EndedLogs>(&text).ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                warn!(path = %dir.display(), %error, "cannot read kept logs");
                continue;
            }
        };
        match described.filter(|logs| dir.ends_with(&logs.alloc.id)) {
            Some(logs) => contents.insert(EndedLogs { dir, ..logs }),
            None => remove(&dir),
        }
    }
    contents
}

fn remove(dir: &Path) {
    if let Err(error) = orch_host::tree::remove(dir) {
        warn!(path = %dir.display(), %error, "cannot remove kept logs");
    }
}

/// Writes the end of `logs` to `unfinished`, and renames that to `target`. `None` if no task had output.
fn copy(logs: &EndedLogs, unfinished: &Path, target: PathBuf) -> io::Result<Option<EndedLogs>> {
    let mut bytes = 0;
    let mut first_kept = BTreeMap::new();
    for task in &logs.alloc.tasks {
        let [stdout, stderr] = Stream::BOTH.map(|stream| StreamFiles::new(&logs.dir, task, stream));
        let total = |files: &StreamFiles| -> io::Result<u64> {
            Ok(files.sizes(0)?.iter().fold(0, |sum, (_, size)| size.saturating_add(sum)))
        };
        // Each stream gets half, and what the other leaves: a flood on stdout must not push out the error on stderr.
        let for_stderr = total(&stderr)?.min(TASK_BYTES - total(&stdout)?.min(TASK_BYTES / 2));
        for (files, budget) in [(stdout, TASK_BYTES - for_stderr), (stderr, for_stderr)] {
            let (space, first) = copy_end(&files, budget, unfinished)?;
            bytes += space;
            if first.offset > 0 {
                first_kept.insert(stream_key(&logs.alloc.id, task, &files.stream.to_string()), first);
            }
        }
    }
    if bytes == 0 {
        return Ok(None);
    }
    let kept = EndedLogs { dir: target, first_kept, bytes: bytes + 2 * BLOCK_BYTES, ..logs.clone() };
    fs::write(unfinished.join(DESCRIPTION), serde_json::to_vec(&kept)?)?;
    fs::rename(unfinished, &kept.dir).map(|()| Some(kept))
}

/// Copies the last `budget` bytes of a stream with their times. Returns the space that they take, and where they begin.
fn copy_end(files: &StreamFiles, mut budget: u64, to: &Path) -> io::Result<(u64, LogPosition)> {
    let mut space = 0;
    let mut first = LogPosition::default();
    for (number, _) in files.sizes(0)?.into_iter().rev() {
        if budget == 0 {
            break;
        }
        let Some(file) = files.open(number)?.filter(|file| file.size > 0) else { continue };
        let mut start = file.size.saturating_sub(budget);
        let mut text = file.read(start, file.size)?;
        // Whole blocks, so that many small files cannot exceed the budget.
        budget = budget.saturating_sub(blocks(text.len()));
        if start > 0
            && let Some(end) = text.iter().position(|byte| *byte == b'\n').filter(|end| end + 1 < text.len())
        {
            text.drain(..=end);
            start = file.size - text.len() as u64;
        }
        let moved = |entry: TimeEntry| TimeEntry { offset: entry.offset.saturating_sub(start), ..entry }.to_bytes();
        let index: Vec<u8> = file.times(start, file.size - 1).0.into_iter().flat_map(moved).collect();
        fs::create_dir_all(to)?;
        let mut copied = File::create(to.join(files.name(number)))?;
        copied.write_all(&text)?;
        // Lines without a time are sorted by it.
        copied.set_modified(UNIX_EPOCH + Duration::from_nanos(file.modified.0.max(0).cast_unsigned()))?;
        fs::write(to.join(log_times::name(&files.task, files.stream, number)), &index)?;
        space += blocks(text.len()) + blocks(index.len());
        first = LogPosition { file: number, offset: start };
    }
    Ok((space, first))
}

fn blocks(bytes: usize) -> u64 {
    (bytes as u64).next_multiple_of(BLOCK_BYTES)
}
