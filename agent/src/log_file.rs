//! A log file that is rotated by size and age.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use orch_config::LogFile;
use parking_lot::Mutex;

/// Time until a failed rotation is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A log file with its rotation rules.
#[derive(Debug)]
pub(super) struct RotatedFile {
    open: Mutex<OpenLogFile>,
}

#[derive(Debug)]
struct OpenLogFile {
    rules: LogFile,
    file: File,
    /// Size in bytes.
    written: u64,
    /// Its age when it was opened, and the time of that.
    opened: (Duration, Instant),
    /// Time of the last failed rotation.
    failed_at: Option<Instant>,
}

impl RotatedFile {
    /// Opens the file for appending. Creates its directory if necessary.
    pub(super) fn open(rules: LogFile) -> io::Result<Self> {
        if let Some(directory) = rules.path.parent() {
            fs::create_dir_all(directory)?;
        }
        Ok(Self { open: Mutex::new(OpenLogFile::open(rules)?) })
    }

    /// Opens the file at the same path again, after something else has moved the old one.
    pub(super) fn reopen(&self) -> io::Result<()> {
        let mut open = self.open.lock();
        *open = OpenLogFile::open(open.rules.clone())?;
        Ok(())
    }
}

impl OpenLogFile {
    fn open(rules: LogFile) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).mode(0o640).open(&rules.path)?;
        let metadata = file.metadata()?;
        // Some file systems store no creation time. The age then counts from this start of the agent.
        let age = metadata.created().ok().and_then(|created| created.elapsed().ok()).unwrap_or_default();
        Ok(Self { rules, written: metadata.len(), file, opened: (age, Instant::now()), failed_at: None })
    }

    /// Whether to rotate before writing `more` bytes.
    fn is_due(&self, more: usize) -> bool {
        let more = u64::try_from(more).unwrap_or(u64::MAX);
        let is_full = self.rules.rotate_bytes > 0 && self.written.saturating_add(more) > self.rules.rotate_bytes;
        let (age, since) = self.opened;
        let is_old = !self.rules.rotate_after.is_zero() && age + since.elapsed() >= self.rules.rotate_after;
        self.written > 0 && (is_full || is_old) && self.failed_at.is_none_or(|at| at.elapsed() >= RETRY_DELAY)
    }

    /// Renames the file and starts a new one. If that fails, messages still go to the old file.
    fn rotate(&mut self) {
        let rotated = fs::rename(&self.rules.path, rotated_name(&self.rules.path))
            .and_then(|()| Self::open(self.rules.clone()))
            .map(|new| *self = new);
        let result = rotated.and_then(|()| self.remove_surplus());
        // The error cannot be logged, because this is the log.
        self.failed_at = result.is_err().then(Instant::now);
    }

    /// Removes the oldest rotated files, so that `max_files` are left.
    fn remove_surplus(&self) -> io::Result<()> {
        let Some(max_files) = self.rules.max_files else { return Ok(()) };
        let mut files = rotated_files(&self.rules.path)?;
        files.sort();
        let surplus = files.len().saturating_sub(max_files);
        files.drain(..surplus).try_for_each(fs::remove_file)
    }
}

/// The name of the file after its rotation: `orch-<nanoseconds since 1970>.log`.
fn rotated_name(path: &Path) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let extension = path.extension().map(|text| format!(".{}", text.to_string_lossy())).unwrap_or_default();
    path.with_file_name(format!("{stem}-{:020}{extension}", jiff::Timestamp::now().as_nanosecond()))
}

/// The rotated files. Their names sort by age, the oldest first.
fn rotated_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let prefix = format!("{}-", path.file_stem().unwrap_or_default().to_string_lossy());
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let file = entry?.path();
        let stem = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let is_rotated =
            stem.strip_prefix(&prefix).is_some_and(|rest| rest.len() == 20 && rest.bytes().all(|b| b.is_ascii_digit()));
        if is_rotated && file.extension() == path.extension() {
            found.push(file);
        }
    }
    Ok(found)
}

impl Write for &RotatedFile {
    /// Writes one message. `tracing` passes each in one call, so that rotation never splits it.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut open = self.open.lock();
        if open.is_due(bytes.len()) {
            open.rotate();
        }
        let written = open.file.write(bytes)?;
        open.written = open.written.saturating_add(u64::try_from(written).unwrap_or(0));
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.open.lock().file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(dir: &tempfile::TempDir) -> LogFile {
        let path = dir.path().join("orch.log");
        LogFile { path, rotate_bytes: 8, rotate_after: Duration::ZERO, max_files: None }
    }

    fn log(mut file: &RotatedFile, line: std::fmt::Arguments<'_>) {
        file.write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    /// The contents of the rotated files, the oldest first.
    fn rotated(path: &Path) -> Vec<String> {
        let mut files = rotated_files(path).unwrap();
        files.sort();
        files.iter().map(|file| fs::read_to_string(file).unwrap()).collect()
    }

    #[test]
    fn a_full_file_is_rotated_and_the_oldest_ones_are_removed() {
        for (max_files, kept) in [
            (Some(2), ["line 2\n", "line 3\n"].as_slice()),
            (Some(0), &[]),
            (None, &["line 0\n", "line 1\n", "line 2\n", "line 3\n"]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let rules = LogFile { max_files, ..rules(&dir) };
            let path = rules.path.clone();
            let file = RotatedFile::open(rules).unwrap();
            for number in 0..5 {
                log(&file, format_args!("line {number}"));
            }
            assert_eq!(fs::read_to_string(&path).unwrap(), "line 4\n");
            assert_eq!(rotated(&path), kept);
        }
    }

    #[test]
    fn age_counts_from_the_creation_of_the_file_not_from_the_start_of_the_agent() {
        let dir = tempfile::tempdir().unwrap();
        let rules = LogFile { rotate_bytes: 0, rotate_after: Duration::from_nanos(1), ..rules(&dir) };
        fs::write(&rules.path, "yesterday\n").unwrap();
        let file = RotatedFile::open(rules.clone()).unwrap();
        log(&file, format_args!("today"));
        assert_eq!(fs::read_to_string(&rules.path).unwrap(), "today\n");
        assert_eq!(rotated(&rules.path), ["yesterday\n"]);
    }

    #[test]
    fn a_failed_rotation_loses_no_message_and_reopening_creates_a_moved_file_again() {
        let dir = tempfile::tempdir().unwrap();
        let rules = rules(&dir);
        let file = RotatedFile::open(rules.clone()).unwrap();
        log(&file, format_args!("first line"));
        fs::rename(&rules.path, dir.path().join("moved")).unwrap();
        log(&file, format_args!("second line"));
        assert_eq!(fs::read_to_string(dir.path().join("moved")).unwrap(), "first line\nsecond line\n");
        file.reopen().unwrap();
        log(&file, format_args!("third line"));
        assert_eq!(fs::read_to_string(&rules.path).unwrap(), "third line\n");
    }
}
