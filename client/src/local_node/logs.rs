//! Reading the logs of a task across their rotated files.

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::try_unfold;
use futures::{StreamExt, TryStreamExt};
use orch_api::StreamFrame;
use orch_host::logs::{self, LogDir, Stream};
use orch_model::AllocId;
use orch_model::allocation::TaskRunState;
use orch_node_api::Error;
use orch_node_api::local::{FrameStream, LogKind, LogRequest, Origin, Position};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::dir_watch::DirWatch;
use super::error::RequestError;
use super::files::{CHUNK, POLL_INTERVAL, blocking, data_frame, read_at};
use crate::alloc::dir::AllocDir;
use crate::alloc::registry::{AllocView, Registry};

/// Opens the log of a task.
pub(super) async fn open(
    registry: Registry,
    dir_watches: &Arc<Semaphore>,
    dir: &AllocDir,
    view: &AllocView,
    request: LogRequest,
) -> Result<FrameStream, RequestError> {
    let LogRequest { task, kind, from, follow } = request;
    let Some(state) = view.task(&task) else {
        return Err(RequestError::NoSuchLog(task));
    };
    let stream = match kind {
        LogKind::Stdout => Stream::Stdout,
        LogKind::Stderr => Stream::Stderr,
    };
    let mut log = LogReader {
        alloc: view.alloc.id,
        dir: dir.logs(),
        task,
        stream,
        current: None,
        index: 0,
        offset: 0,
        end: None,
        follow,
        drained: false,
        // Started before the first read, so that no change between reading and waiting is missed.
        watch: follow.then(|| DirWatch::start(&dir.logs(), dir_watches)).flatten(),
        alloc_changed: registry.subscribe(),
        registry,
        last_read: Instant::now(),
    };
    if state.started_at.is_none() && log.sizes().await?.is_empty() {
        if state.state == TaskRunState::Dead {
            return Err(RequestError::LogNeverStarted(log.task));
        }
        return Err(RequestError::LogNotStarted(log.task));
    }
    log.seek(from).await?;
    Ok(try_unfold(log, |log| async move { log.next().await }).map_err(Error::from).boxed())
}

/// Reads a log in frames.
struct LogReader {
    registry: Registry,
    alloc: AllocId,
    dir: PathBuf,
    task: String,
    stream: Stream,
    /// The current file, once it is open.
    current: Option<File>,
    index: u64,
    offset: u64,
    /// End of the log when reading began, as file index and size. `None` if the log is followed.
    end: Option<(u64, u64)>,
    follow: bool,
    /// Whether the last read found nothing although the task had ended before it.
    drained: bool,
    /// Notifies of new output, if available.
    watch: Option<DirWatch>,
    /// Notifies of changes of any allocation.
    alloc_changed: watch::Receiver<()>,
    last_read: Instant,
}

/// Polling interval of watched logs, in case a notification is missed.
const WATCHED_POLL_INTERVAL: Duration = Duration::from_secs(5);

impl LogReader {
    /// Lists the log files in order, with their sizes.
    async fn sizes(&self) -> Result<Vec<(u64, u64)>, RequestError> {
        let dir = self.dir.clone();
        let task = self.task.clone();
        let stream = self.stream;
        blocking(move || {
            let failed = |error| RequestError::file("alloc/logs", error);
            let dir = match LogDir::open(&dir) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
                opened => opened.map_err(failed)?,
            };
            let found = dir.indexes(&task, stream).map_err(failed)?;
            // Files that have just been rotated away are skipped.
            let size = |index: u64| Some((index, dir.size(&logs::name(&task, stream, index)).ok()?));
            Ok(found.into_iter().filter_map(size).collect())
        })
        .await
    }

    /// Moves to the start position.
    async fn seek(&mut self, from: Position) -> Result<(), RequestError> {
        let sizes = self.sizes().await?;
        let mut left = from.offset;
        match from.origin {
            Origin::Start => {
                for (index, size) in &sizes {
                    (self.index, self.offset) = (*index, left.min(*size));
                    if left <= *size {
                        break;
                    }
                    left -= size;
                }
            }
            Origin::End => {
                for (index, size) in sizes.iter().rev() {
                    (self.index, self.offset) = (*index, size.saturating_sub(left));
                    if left <= *size {
                        break;
                    }
                    left -= size;
                }
            }
        }
        if !self.follow {
            self.end = Some(sizes.last().copied().unwrap_or_default());
        }
        Ok(())
    }

    /// Reads the next frame; `None` at the end of the stream.
    async fn next(mut self) -> Result<Option<(StreamFrame, Self)>, RequestError> {
        loop {
            if self.at_end() {
                return Ok(None);
            }
            self.last_read = Instant::now();
            self.alloc_changed.mark_unchanged();
            // Checked before reading: if there is a newer file, the current one is complete.
            let newer = self.sizes().await?.into_iter().map(|(index, _)| index).find(|index| *index > self.index);
            let task_ended = self.has_task_ended();
            if let Some(bytes) = self.read().await? {
                self.offset += bytes.len() as u64;
                self.drained = false;
                let frame = data_frame(&self.name(), self.offset, bytes);
                return Ok(Some((frame, self)));
            }
            if let Some(newer) = newer {
                (self.current, self.index, self.offset) = (None, newer, 0);
                continue;
            }
            if !self.follow || (task_ended && self.drained) {
                return Ok(None);
            }
            // The last output may be written shortly after the task's end is known: read once more.
            self.drained = task_ended;
            self.wait(task_ended).await;
        }
    }

    /// Waits for new output. Reads are at least [`POLL_INTERVAL`] apart.
    async fn wait(&mut self, task_ended: bool) {
        let next = self.last_read + POLL_INTERVAL;
        if let (Some(watch), false) = (&self.watch, task_ended) {
            tokio::select! {
                () = watch.changed() => {}
                Ok(()) = self.alloc_changed.changed() => {}
                () = tokio::time::sleep(WATCHED_POLL_INTERVAL) => {}
            }
        }
        tokio::time::sleep_until(next).await;
    }

    fn at_end(&self) -> bool {
        self.end.is_some_and(|end| (self.index, self.offset) >= end)
    }

    /// Reads the next bytes of the current file; `None` if there are none yet.
    async fn read(&mut self) -> Result<Option<bytes::Bytes>, RequestError> {
        let file = match self.current.take() {
            Some(file) => file,
            None => match self.open_current() {
                Ok(file) => file,
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                Err(error) => return Err(RequestError::file(&self.name(), error)),
            },
        };
        let limit = match self.end {
            Some((index, size)) if index == self.index => size.saturating_sub(self.offset).min(CHUNK),
            Some(_) | None => CHUNK,
        };
        let (file, bytes) = read_at(file, self.offset, limit, &self.name()).await?;
        self.current = Some(file);
        Ok((!bytes.is_empty()).then_some(bytes))
    }

    fn open_current(&self) -> std::io::Result<File> {
        LogDir::open(&self.dir)?.file(&logs::name(&self.task, self.stream, self.index), OpenOptions::new().read(true))
    }

    /// Path of the current file, relative to the allocation directory.
    fn name(&self) -> String {
        format!("alloc/logs/{}.{}.{}", self.task, self.stream, self.index)
    }

    fn has_task_ended(&self) -> bool {
        let task = self.registry.get(self.alloc).and_then(|view| view.task(&self.task));
        task.is_none_or(|task| task.state == TaskRunState::Dead)
    }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::{ClientStatus, TaskState};
    use orch_model::{Allocation, Timestamp};

    use super::*;

    struct Fixture {
        top: tempfile::TempDir,
        registry: Registry,
        view: AllocView,
    }

    impl Fixture {
        fn new(files: &[(u64, &str)]) -> Self {
            let top = tempfile::tempdir().unwrap();
            let job = Arc::new(orch_model::testing::job("j", 1));
            let alloc: Allocation = crate::testing::alloc(1, &job);
            let fixture = Self {
                view: AllocView {
                    alloc: Arc::new(alloc),
                    runner: None,
                    status: ClientStatus::Running,
                    tasks: [].into(),
                    collected: false,
                },
                registry: Registry::default(),
                top,
            };
            std::fs::create_dir_all(fixture.dir().logs()).unwrap();
            for (index, text) in files {
                fixture.write(*index, text);
            }
            fixture.set(TaskRunState::Running);
            fixture
        }

        fn dir(&self) -> AllocDir {
            AllocDir::new(self.top.path(), self.view.alloc.id)
        }

        fn write(&self, index: u64, text: &str) {
            std::fs::write(self.dir().logs().join(logs::name("app", Stream::Stdout, index)), text).unwrap();
        }

        fn set(&self, state: TaskRunState) {
            let task = TaskState { state, started_at: Timestamp(1), ..TaskState::default() };
            self.registry.set(self.view.alloc.id, AllocView { tasks: [task].into(), ..self.view.clone() });
        }

        async fn open(&self, origin: Origin, offset: u64, follow: bool) -> FrameStream {
            let from = Position { origin, offset };
            let request = LogRequest { task: "app".into(), kind: LogKind::Stdout, from, follow };
            let view = self.registry.get(self.view.alloc.id).unwrap();
            let dir_watches = Arc::new(Semaphore::new(1));
            open(self.registry.clone(), &dir_watches, &self.dir(), &view, request).await.unwrap()
        }

        async fn text(&self, origin: Origin, offset: u64) -> String {
            let frames: Vec<_> = self.open(origin, offset, false).await.collect().await;
            frames.into_iter().map(|frame| String::from_utf8(frame.unwrap().data.0.to_vec()).unwrap()).collect()
        }
    }

    #[tokio::test]
    async fn offsets_span_rotated_files() {
        let fixture = Fixture::new(&[(3, "abc"), (4, "def"), (10, "ghi")]);
        assert_eq!(fixture.text(Origin::Start, 0).await, "abcdefghi");
        assert_eq!(fixture.text(Origin::Start, 4).await, "efghi");
        assert_eq!(fixture.text(Origin::Start, 99).await, "");
        assert_eq!(fixture.text(Origin::End, 0).await, "");
        assert_eq!(fixture.text(Origin::End, 4).await, "fghi");
        assert_eq!(fixture.text(Origin::End, 99).await, "abcdefghi");
    }

    #[tokio::test(start_paused = true)]
    async fn a_followed_log_continues_in_the_next_file_and_ends_with_the_task() {
        let fixture = Fixture::new(&[(0, "one")]);
        let mut frames = fixture.open(Origin::Start, 0, true).await;
        let frame = frames.next().await.unwrap().unwrap();
        assert_eq!((frame.file.as_str(), frame.offset), ("alloc/logs/app.stdout.0", 3));
        fixture.write(0, "one more");
        fixture.write(1, "two");
        assert_eq!(frames.next().await.unwrap().unwrap().data.0.as_ref(), b" more");
        let frame = frames.next().await.unwrap().unwrap();
        assert_eq!((frame.file.as_str(), frame.data.0.as_ref()), ("alloc/logs/app.stdout.1", b"two".as_slice()));
        fixture.set(TaskRunState::Dead);
        assert!(frames.next().await.is_none());
    }

    #[tokio::test]
    async fn the_log_of_an_unknown_task_is_not_found() {
        let fixture = Fixture::new(&[]);
        let from = Position::default();
        let request = LogRequest { task: "x".into(), kind: LogKind::Stderr, from, follow: false };
        let dir_watches = Arc::new(Semaphore::new(0));
        let opened = open(fixture.registry.clone(), &dir_watches, &fixture.dir(), &fixture.view, request).await;
        assert!(matches!(opened, Err(RequestError::NoSuchLog(_))));
    }
}
