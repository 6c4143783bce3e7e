//! Copies a container's output from the engine's log into the task's own rotated files, without loss or repetition
//! across restarts of the agent.
//!
//! It reads the engine's log files if they are accessible ([`files`]), else the engine's log API. The position in the
//! output is saved beside the task's log files, together with their lengths ([`sink`]): after a crash, everything
//! behind the saved position is cut off and copied again.

mod files;
mod podman;
mod recent;
mod record;
mod sink;

use std::sync::Arc;
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::errors::Error as EngineError;
use bollard::query_parameters::LogsOptions;
use futures::{Stream, StreamExt};
use orch_failure::Backoff;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

pub(crate) use self::files::LogFileWatcher;
use self::files::{LogChunk, LogFiles};
use self::podman::PodmanRecords;
use self::record::LogRecord;
use self::sink::LogSink;
use crate::dialect::Dialect;
use crate::engine::{self, Engine};
use crate::plan::TaskLabel;

/// Time for which output is batched after its first line: the engine sends every line separately.
const BATCH_TIME: Duration = Duration::from_millis(5);
/// Maximum size of a batch.
const BATCH_BYTES: usize = 1 << 20;
/// Timeout for the next output while nothing has to be saved.
const IDLE: Duration = Duration::from_secs(3600);
/// Maximum age of the saved position while output is written.
const SAVE_INTERVAL: Duration = Duration::from_millis(100);
/// First delay before another attempt after an error.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Name of the operation in errors.
const WRITING: &str = "writing the log files";

/// Why collecting stopped before the end of the output.
#[derive(Debug)]
enum CollectError {
    /// The container is gone, or its log driver cannot be read.
    Permanent(String),
    Temporary(String),
}

/// Copies the output of one container into the task's log files.
#[derive(Debug)]
pub(crate) struct LogCollector {
    engine: Arc<Engine>,
    watcher: Arc<LogFileWatcher>,
    container: String,
    label: TaskLabel,
    /// `None` before the first output, and after a failed write: the next sink then continues at the last saved
    /// position.
    sink: Option<LogSink>,
    /// Signals every piece of output that arrives.
    progress: watch::Sender<()>,
}

impl LogCollector {
    pub(crate) fn new(engine: Arc<Engine>, watcher: Arc<LogFileWatcher>, container: String, label: TaskLabel) -> Self {
        Self { engine, watcher, container, label, sink: None, progress: watch::Sender::new(()) }
    }

    /// Runs until the container has exited and all of its output is copied.
    ///
    /// If the engine delivers nothing for `idle_timeout` after the exit, the rest is given up and marked as missing in
    /// the log files.
    pub(crate) async fn run(mut self, exited: watch::Receiver<bool>, idle_timeout: Duration) {
        let stalled = stalled(exited.clone(), self.progress.subscribe(), idle_timeout);
        tokio::select! {
            () = self.copy(exited) => return,
            () = stalled => {}
        }
        let id = self.label.id.clone();
        warn!(alloc_id = %id.alloc_id, task = id.task, "the end of a container's output is missing: the engine stopped delivering it");
        if let Ok(Err(error)) = timeout(idle_timeout, self.with_sink(LogSink::mark_cut_off)).await {
            warn!(alloc_id = %id.alloc_id, task = id.task, ?error, "cannot mark missing output in the log files");
        }
    }

    /// Copies all output, and starts again after each temporary error.
    async fn copy(&mut self, mut exited: watch::Receiver<bool>) {
        let mut backoff = Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY);
        loop {
            // Read before copying: if the container has exited by now, this pass copies all that is left.
            let last = *exited.borrow();
            let began = Instant::now();
            let copied = match self.log_files().await {
                Ok(Some(files)) => match self.copy_files(&files, exited.clone()).await {
                    Ok(()) => return,
                    error => error,
                },
                Ok(None) => self.follow(!last).await,
                Err(error) => Err(error),
            };
            let id = &self.label.id;
            match copied {
                Ok(()) if last => return,
                Ok(()) => backoff.reset(),
                Err(CollectError::Permanent(why)) => {
                    info!(alloc_id = %id.alloc_id, task = id.task, why, "not collecting the output of a container");
                    return;
                }
                Err(CollectError::Temporary(error)) => {
                    // After the exit the delay only grows, so that `stalled` detects an engine that fails again and
                    // again.
                    if !last && began.elapsed() > MAX_RETRY_DELAY {
                        backoff.reset();
                    }
                    if backoff.limit() == RETRY_DELAY {
                        warn!(alloc_id = %id.alloc_id, task = id.task, error, "cannot collect the output of a container, retrying");
                    }
                    backoff.double();
                }
            }
            // Without jitter: the delay has to reach the timeout of `stalled`.
            let delay = backoff.limit();
            if last {
                sleep(delay).await;
            } else {
                // The sender is dropped only when this task is aborted, too.
                let _ended = timeout(delay, exited.wait_for(|exited| *exited)).await;
            }
        }
    }

    /// The log files of the container; `None` if only the engine can read them.
    async fn log_files(&self) -> Result<Option<Arc<LogFiles>>, CollectError> {
        let docker = self.engine.client().map_err(|error| classify(&error))?;
        let found = engine::inspect(&docker, &self.container).await;
        let found = found.map_err(|error| classify(&error))?;
        let log = found.host_config.and_then(|host| host.log_config);
        let (driver, options) = log.map(|log| (log.typ, log.config.unwrap_or_default())).unwrap_or_default();
        let is_compressed = options.get("compress").is_some_and(|value| value == "true");
        let is_plain = matches!(driver.as_deref(), Some("json-file" | "k8s-file")) && !is_compressed;
        let capacity = options.get("max-size").and_then(|size| crate::size::parse(size));
        let path = found.log_path.filter(|path| is_plain && !path.is_empty());
        Ok(path.and_then(|path| self.watcher.open(path.as_ref(), capacity, self.engine.dialect).ok()))
    }

    /// Copies the engine's log files until the container has exited.
    async fn copy_files(
        &mut self,
        files: &Arc<LogFiles>,
        mut exited: watch::Receiver<bool>,
    ) -> Result<(), CollectError> {
        self.open_sink().await?;
        let mut saved = Instant::now();
        let mut has_warned = false;
        loop {
            // Read before the files: the engine has written all output when it reports the exit.
            let last = *exited.borrow();
            let source = Arc::clone(files);
            let LogChunk { records, lost, is_last } =
                blocking("reading the engine's log files", move || source.read()).await?;
            if lost && !has_warned {
                let id = &self.label.id;
                warn!(alloc_id = %id.alloc_id, task = id.task, "output of a container is missing: the engine removed log files before they were read");
                has_warned = true;
            }
            if !records.is_empty() {
                self.progress.send_replace(());
            }
            let due = is_last || saved.elapsed() >= SAVE_INTERVAL;
            self.with_sink(move |sink| {
                if lost {
                    sink.mark_gap()?;
                }
                sink.write(&records)?;
                if due { sink.save() } else { Ok(()) }
            })
            .await?;
            if due {
                saved = Instant::now();
            }
            if is_last && last {
                return Ok(());
            }
            if is_last {
                tokio::select! {
                    () = files.changed.notified() => {}
                    // The sender is dropped only when this task is aborted, too.
                    _ended = exited.wait_for(|exited| *exited) => {}
                }
            }
        }
    }

    /// Copies the output that the engine's API delivers; with `more` also what the container writes from now on.
    async fn follow(&mut self, more: bool) -> Result<(), CollectError> {
        let docker = self.engine.client().map_err(|error| classify(&error))?;
        self.open_sink().await?;
        let options = LogsOptions {
            follow: more,
            stdout: true,
            stderr: true,
            since: self.sink.as_ref().map_or(0, LogSink::since),
            timestamps: true,
            tail: "all".to_owned(),
            ..LogsOptions::default()
        };
        let mut output = docker.logs(&self.container, Some(options));
        let mut podman = (self.engine.dialect == Dialect::Podman).then(PodmanRecords::default);
        let mut saved = Instant::now();
        loop {
            let idle = if self.sink.as_ref().is_none_or(LogSink::is_saved) { IDLE } else { SAVE_INTERVAL };
            let LogBatch { records, end } = next_batch(&mut output, idle, podman.as_mut()).await;
            if !records.is_empty() {
                self.progress.send_replace(());
            }
            let due = records.is_empty() || end.is_some() || saved.elapsed() >= SAVE_INTERVAL;
            self.with_sink(move |sink| {
                sink.write(&records)?;
                if due { sink.save() } else { Ok(()) }
            })
            .await?;
            if due {
                saved = Instant::now();
            }
            if let Some(end) = end {
                return end.map_err(|error| classify(&error));
            }
        }
    }

    /// Prepares the sink for output that starts at its last saved position.
    async fn open_sink(&mut self) -> Result<(), CollectError> {
        if let Some(sink) = &mut self.sink {
            sink.rewind();
            return Ok(());
        }
        let TaskLabel { id, logs, .. } = self.label.clone();
        let container = self.container.clone();
        self.sink = Some(blocking(WRITING, move || LogSink::open(logs, id.task, container)).await?);
        Ok(())
    }

    /// Does `work` on the sink, if there is one; drops the sink on an error.
    async fn with_sink(
        &mut self,
        work: impl FnOnce(&mut LogSink) -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), CollectError> {
        let Some(mut sink) = self.sink.take() else { return Ok(()) };
        let worked = blocking(WRITING, move || {
            work(&mut sink)?;
            Ok(sink)
        });
        self.sink = Some(worked.await?);
        Ok(())
    }
}

/// Returns when the container has exited and no output has arrived for `idle_timeout` since.
async fn stalled(mut exited: watch::Receiver<bool>, mut progress: watch::Receiver<()>, idle_timeout: Duration) {
    if exited.wait_for(|exited| *exited).await.is_err() {
        // The sender is dropped only when this task is aborted, too.
        std::future::pending::<()>().await;
    }
    while let Ok(Ok(())) = timeout(idle_timeout, progress.changed()).await {}
}

#[derive(Debug, Default)]
struct LogBatch {
    records: Vec<LogRecord>,
    /// Set when no more output follows, with the error that ended it if there was one.
    end: Option<Result<(), EngineError>>,
}

/// Waits for output for at most `idle`, then batches what arrives within [`BATCH_TIME`].
async fn next_batch(
    output: &mut (impl Stream<Item = Result<LogOutput, EngineError>> + Unpin),
    idle: Duration,
    mut podman: Option<&mut PodmanRecords>,
) -> LogBatch {
    let mut batch = LogBatch::default();
    let mut bytes = 0;
    let mut deadline = Instant::now() + idle;
    while bytes < BATCH_BYTES {
        match timeout_at(deadline, output.next()).await {
            Ok(Some(Ok(message))) => {
                if batch.records.is_empty() {
                    deadline = Instant::now() + BATCH_TIME;
                }
                // With the record's own size, so that empty lines count, too.
                bytes += message.as_ref().len() + size_of::<LogRecord>();
                let parsed = match &mut podman {
                    Some(podman) => Ok(vec![podman.parse_message(message)]),
                    None => LogRecord::parse(message),
                };
                match parsed {
                    Ok(records) => batch.records.extend(records),
                    Err(error) => {
                        batch.end = Some(Err(EngineError::DockerStreamError { error }));
                        break;
                    }
                }
            }
            Ok(Some(Err(error))) => {
                batch.end = Some(Err(error));
                break;
            }
            Ok(None) => {
                batch.end = Some(Ok(()));
                break;
            }
            Err(_elapsed) => break,
        }
    }
    batch
}

async fn blocking<T: Send + 'static>(
    operation: &str,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, CollectError> {
    let done = spawn_blocking(work).await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
    done.map_err(|error| CollectError::Temporary(format!("{operation}: {error}")))
}

fn classify(error: &EngineError) -> CollectError {
    let message = engine::describe(error);
    if engine::is_missing(error) || message.contains("does not support reading") {
        CollectError::Permanent(message)
    } else {
        CollectError::Temporary(message)
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use orch_driver::{LogSpec, TaskId};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;
    use crate::config::Config;

    const TIME: &str = "2026-11-22T10:46:46.868420698Z";

    #[tokio::test]
    async fn single_lines_are_batched() {
        let lines = stream::iter(0..10_000).then(|line| async move {
            tokio::task::yield_now().await;
            Ok(LogOutput::StdOut { message: format!("{TIME} {line}\n").into() })
        });
        let mut lines = Box::pin(lines);
        let mut batches = 0;
        let mut records = 0;
        loop {
            let batch = next_batch(&mut lines, IDLE, None).await;
            (batches, records) = (batches + 1, records + batch.records.len());
            if batch.end.is_some() {
                break;
            }
        }
        assert_eq!(records, 10_000);
        assert!(batches < 1_000, "{batches} batches");
    }

    #[tokio::test]
    async fn output_that_the_engine_withholds_after_the_exit_is_marked_as_missing() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let endpoint = format!("unix://{}", socket.display());
        let engine = Arc::new(Engine::new(&Config { endpoint, ..Config::default() }));
        let logs = LogSpec { dir: directory.path().to_owned(), max_files: 1, max_file_bytes: 1_000, disabled: false };
        let label = TaskLabel { id: TaskId { task: "web".to_owned(), ..TaskId::default() }, logs, pinned: false };
        let (exit, exited) = watch::channel(false);
        let file = directory.path().join("web.stdout.0");
        let silent_engine = async {
            // The first request asks for the path of the log file.
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            let no_path =
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}";
            stream.write_all(no_path.as_bytes()).await.unwrap();
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            let line = format!("{TIME} one\n");
            let length = u8::try_from(line.len()).unwrap();
            let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
            stream.write_all(format!("{head}{:x}\r\n", line.len() + 8).as_bytes()).await.unwrap();
            stream.write_all(&[1, 0, 0, 0, 0, 0, 0, length]).await.unwrap();
            stream.write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
            let mut look = tokio::time::interval(Duration::from_millis(5));
            while !std::fs::read_to_string(&file).is_ok_and(|text| text == "one\n") {
                look.tick().await;
            }
            exit.send_replace(true);
            std::future::pending::<()>().await;
        };
        let collector = LogCollector::new(engine, Arc::default(), "c1".to_owned(), label);
        tokio::select! {
            () = collector.run(exited, Duration::from_millis(500)) => {}
            () = silent_engine => {}
        }
        let written = std::fs::read_to_string(&file).unwrap();
        assert!(written.starts_with("one\n[orch: output is missing here"), "{written}");
    }
}
