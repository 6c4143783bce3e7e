//! Writes records in a thread of its own, several with one write to the disk.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;

use serde_json::{Map, Value};
use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::file::{self, OpenFile};
use crate::{AuditFile, Guarantee};

/// Records that wait to be written.
const QUEUE: usize = 4096;

/// Records that are written together.
const BATCH: usize = 256;

/// A record could not be written.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot write the audit log {}: {reason}", path.display())]
pub struct AuditError {
    pub path: PathBuf,
    /// The error of the operating system.
    pub reason: String,
}

/// An open audit log.
#[derive(Debug)]
pub struct AuditLog {
    queue: SyncSender<Entry>,
    path: PathBuf,
    guarantee: Guarantee,
    /// Whether the last record was dropped, because the queue was full.
    is_dropping: AtomicBool,
}

#[derive(Debug)]
struct Entry {
    record: Map<String, Value>,
    /// Receives the outcome, if the caller waits for it.
    done: Option<oneshot::Sender<Result<(), AuditError>>>,
}

impl AuditLog {
    /// Opens or creates the file. Blocks.
    pub fn open(config: AuditFile) -> Result<Self, AuditError> {
        let path = config.path.clone();
        let guarantee = config.guarantee;
        let failed = |error: io::Error| AuditError { path: path.clone(), reason: error.to_string() };
        let file = OpenFile::open(&config).map_err(failed)?;
        let (queue, entries) = sync_channel(QUEUE);
        let writer = Writer { config, file: Some(file), is_failing: false };
        thread::Builder::new().name("audit".into()).spawn(move || writer.run(&entries)).map_err(failed)?;
        Ok(Self { queue, path, guarantee, is_dropping: AtomicBool::new(false) })
    }

    /// The file that is being written.
    pub fn path(&self) -> &std::path::Path {
        &self.path
    }

    /// Writes a record. With [`Guarantee::Enforced`], returns when it is on the disk, and fails if that is impossible.
    pub async fn write(&self, record: Map<String, Value>) -> Result<(), AuditError> {
        let failed = |reason: &str| AuditError { path: self.path.clone(), reason: reason.to_owned() };
        let (done, outcome) = oneshot::channel();
        let is_enforced = self.guarantee == Guarantee::Enforced;
        let sent = self.queue.try_send(Entry { record, done: is_enforced.then_some(done) });
        let was_dropping = self.is_dropping.swap(sent.is_err(), Ordering::Relaxed);
        match sent {
            Err(_) if !is_enforced => {
                if !was_dropping {
                    warn!(path = %self.path.display(), "dropping audit records: the disk is too slow");
                }
                Ok(())
            }
            Err(TrySendError::Full(_)) => Err(failed("the disk is too slow for the number of requests")),
            Err(TrySendError::Disconnected(_)) => Err(failed("its thread has ended")),
            Ok(()) if is_enforced => outcome.await.unwrap_or_else(|_| Err(failed("its thread has ended"))),
            Ok(()) => Ok(()),
        }
    }
}

struct Writer {
    config: AuditFile,
    /// `None` after an error: it is opened again.
    file: Option<OpenFile>,
    is_failing: bool,
}

impl Writer {
    fn run(mut self, entries: &Receiver<Entry>) {
        while let Ok(first) = entries.recv() {
            let mut batch = vec![first];
            batch.extend(entries.try_iter().take(BATCH - 1));
            let (records, waiting): (Vec<_>, Vec<_>) =
                batch.into_iter().map(|entry| (entry.record, entry.done)).unzip();
            let written = self
                .write(records)
                .map_err(|error| AuditError { path: self.config.path.clone(), reason: error.to_string() });
            match &written {
                Err(error) if !self.is_failing => {
                    warn!(%error, "cannot write to the audit log: retrying with each record")
                }
                Ok(()) if self.is_failing => info!("the audit log is written again"),
                Ok(()) | Err(_) => {}
            }
            self.is_failing = written.is_err();
            for done in waiting.into_iter().flatten() {
                // The request may have been cancelled.
                drop(done.send(written.clone()));
            }
        }
    }

    fn write(&mut self, records: Vec<Map<String, Value>>) -> io::Result<()> {
        let path = &self.config.path;
        let mut file = match self.file.take() {
            Some(file) if file.is_at(path) => file,
            former => {
                let mut file = OpenFile::open(&self.config)?;
                // If the former file was removed, the chain shows that records are missing.
                if let Some(former) = former.filter(|_| file.is_empty()) {
                    file.last = former.last;
                }
                file
            }
        };
        if file.is_due(&self.config) {
            file::rotate(&self.config)?;
            file = OpenFile::open(&self.config)?;
        }
        let mut lines = Vec::new();
        let mut last = file.last.clone();
        for record in records {
            let line = last.line(record);
            last = crate::chain::Link::of(&line);
            lines.extend(line);
            lines.push(b'\n');
        }
        file.append(&lines, last, self.config.guarantee == Guarantee::Enforced)?;
        self.file = Some(file);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Duration;

    use serde_json::json;
    use tempfile::TempDir;

    use super::*;
    use crate::{Damage, verify};

    fn config(dir: &TempDir) -> AuditFile {
        AuditFile {
            path: dir.path().join("audit/audit.log"),
            guarantee: Guarantee::Enforced,
            mode: 0o600,
            rotate_bytes: 0,
            rotate_after: Duration::ZERO,
            max_files: 0,
        }
    }

    async fn write(log: &AuditLog, number: u32) -> Result<(), AuditError> {
        let Value::Object(record) = json!({ "created_at": format!("t{number}"), "number": number }) else { panic!() };
        log.write(record).await
    }

    #[tokio::test]
    async fn the_chain_goes_on_after_restarts_and_rotations() {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditFile { rotate_bytes: 300, ..config(&dir) };
        for start in [0, 10] {
            let log = AuditLog::open(config.clone()).unwrap();
            for number in start..start + 10 {
                write(&log, number).await.unwrap();
            }
        }
        let verified = verify(&config.path).unwrap();
        assert_eq!((verified.records, verified.first.as_str(), verified.last.as_str()), (20, "t0", "t19"));
        assert!(verified.files > 3 && !verified.has_earlier);
        assert_eq!(fs::metadata(&config.path).unwrap().permissions().mode() & 0o777, 0o600);

        let log = AuditLog::open(AuditFile { max_files: 2, ..config.clone() }).unwrap();
        for number in 20..30 {
            write(&log, number).await.unwrap();
        }
        let verified = verify(&config.path).unwrap();
        assert!(verified.files == 3 && verified.has_earlier && verified.last == "t29", "{verified:?}");
        assert!(!verified.has_partial_end);
        let whole = fs::read(&config.path).unwrap();
        fs::write(&config.path, &whole[..whole.len() - 9]).unwrap();
        assert!(verify(&config.path).unwrap().has_partial_end);
    }

    #[tokio::test]
    async fn a_changed_or_missing_record_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(&dir);
        let log = AuditLog::open(config.clone()).unwrap();
        for number in 0..5 {
            write(&log, number).await.unwrap();
        }
        let text = fs::read_to_string(&config.path).unwrap();
        let lines: Vec<_> = text.lines().collect();
        let without = |removed: usize| {
            let kept = lines.iter().enumerate().filter(|(index, _)| *index != removed).map(|(_, line)| *line);
            kept.collect::<Vec<_>>().join("\n") + "\n"
        };
        for (altered, at) in [
            (text.replace("\"number\":2", "\"number\":7"), 4),
            (without(2), 3),
            (text.replace("{\"created_at\":\"t3\"", "x"), 4),
        ] {
            fs::write(&config.path, altered).unwrap();
            let Err(Damage::Record { line, .. }) = verify(&config.path) else { panic!("line {at} was not found") };
            assert_eq!(line, at);
        }
    }

    #[tokio::test]
    async fn a_removed_file_leaves_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditFile { rotate_bytes: 300, ..config(&dir) };
        let log = AuditLog::open(config.clone()).unwrap();
        for number in 0..6 {
            write(&log, number).await.unwrap();
        }
        assert_eq!(verify(&config.path).unwrap().records, 6);
        fs::remove_file(&config.path).unwrap();
        write(&log, 6).await.unwrap();
        assert!(matches!(verify(&config.path), Err(Damage::Record { line: 1, .. })));
    }

    #[tokio::test]
    async fn an_incomplete_record_of_a_crash_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(&dir);
        write(&AuditLog::open(config.clone()).unwrap(), 1).await.unwrap();
        let whole = fs::read(&config.path).unwrap();
        fs::write(&config.path, [&whole[..], b"{\"created_at\":"].concat()).unwrap();
        write(&AuditLog::open(config.clone()).unwrap(), 2).await.unwrap();
        assert_eq!(verify(&config.path).unwrap().records, 2);
    }

    #[tokio::test]
    async fn a_record_that_cannot_be_written_is_an_error_until_the_disk_takes_it_again() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(&dir);
        let log = AuditLog::open(config.clone()).unwrap();
        write(&log, 1).await.unwrap();
        let parent = config.path.parent().unwrap();
        let aside = dir.path().join("aside");
        fs::rename(parent, &aside).unwrap();
        fs::write(parent, "a file in place of the directory").unwrap();
        let error = write(&log, 2).await.unwrap_err().to_string();
        assert!(error.contains("audit.log: ") && error.contains("os error"), "{error}");
        fs::remove_file(parent).unwrap();
        fs::rename(&aside, parent).unwrap();
        write(&log, 3).await.unwrap();
        assert_eq!(verify(&config.path).unwrap().records, 2);
    }

    #[tokio::test]
    async fn a_file_is_rotated_by_its_age() {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditFile { rotate_after: Duration::from_nanos(1), ..config(&dir) };
        let log = AuditLog::open(config.clone()).unwrap();
        for number in 0..2 {
            write(&log, number).await.unwrap();
        }
        assert_eq!(verify(&config.path).unwrap().files, 2);
    }

    #[tokio::test]
    async fn with_best_effort_a_record_that_cannot_be_written_is_no_error() {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditFile { guarantee: Guarantee::BestEffort, ..config(&dir) };
        let log = AuditLog::open(config.clone()).unwrap();
        let parent = config.path.parent().unwrap();
        fs::rename(parent, dir.path().join("aside")).unwrap();
        fs::write(parent, "a file in place of the directory").unwrap();
        write(&log, 1).await.unwrap();
    }
}
