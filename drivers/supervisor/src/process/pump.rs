//! The thread that moves output from pipes to log files.
//!
//! `splice` does this within the kernel. No output is ever in this process's memory, so none is lost if the process is
//! killed. For file systems that do not support it, output is read and written; a kill between the two loses it.
//!
//! If a write fails (full disk, quota, I/O error), the output is dropped and counted, and the next bytes are tried
//! again. If a write blocks, the main thread notices within two seconds and drains all other pipes
//! ([`Pump::drain_while_stalled`]), so no task blocks longer than that on a full pipe. The exception is the task whose
//! output is being written: the kernel locks its pipe, and it blocks like any program that writes to this disk itself.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::eventfd::{EfdFlags, EventFd};
use orch_host::logs::Stream;
use parking_lot::{Mutex, MutexGuard};

use super::log_file::LogFile;
use super::peek::PipePeek;
use crate::spec::{LogSpec, TaskKey};

/// The default capacity of a pipe, and the most bytes that are moved at a time.
const CHUNK: usize = 64 << 10;
/// Transfers per stream before the next stream gets its turn.
const TURNS: usize = 4;
/// Transfers for the last output of a stream. A process that still writes is cut off after them.
const LAST_TURNS: usize = 64;
/// A disk that blocks one call for this long counts as stalled.
const STALLED: Duration = Duration::from_secs(1);
const WAKE: u64 = 0;

/// The pipe of one stream, shared by both threads.
#[derive(Debug)]
pub(super) struct OutputPipe {
    pub(super) pipe: OwnedFd,
    id: u64,
    dropped: AtomicU64,
}

impl OutputPipe {
    /// Bytes that are missing in the log.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Reads once and drops the result. Returns whether there was any.
    fn drop_once(&self, scratch: &mut [u8]) -> bool {
        match nix::unistd::read(&self.pipe, scratch) {
            Ok(count @ 1..) => {
                self.dropped.fetch_add(u64::try_from(count).unwrap_or(0), Ordering::Relaxed);
                true
            }
            Ok(0) | Err(_) => false,
        }
    }
}

/// The main thread's handle of the pump.
#[derive(Debug)]
pub(super) struct Pump {
    state: Arc<PumpState>,
    next_id: u64,
}

#[derive(Debug)]
struct PumpState {
    requests: Mutex<Vec<PumpRequest>>,
    flushed: Mutex<Vec<TaskKey>>,
    /// Every pipe that the pump reads. The main thread drains them while the pump is stalled.
    outputs: Mutex<BTreeMap<u64, Arc<OutputPipe>>>,
    /// Wakes the pump thread.
    wake: EventFd,
    /// Wakes the main thread.
    notify: EventFd,
    started: Instant,
    /// Start of the present transfer in milliseconds after `started`, plus one; 0 while the pump waits.
    busy_since: AtomicU64,
    /// The id of the stream that is being transferred.
    busy_with: AtomicU64,
}

#[derive(Debug)]
enum PumpRequest {
    Add {
        output: Arc<OutputPipe>,
        log: LogFile,
    },
    /// Transfer what the pipes contain, then report `key` as flushed.
    Flush {
        key: TaskKey,
        outputs: Vec<u64>,
    },
    /// Transfer what the pipe contains, then close it.
    Remove(u64),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing that holds one of these locks can leave its map half changed.
    mutex.lock()
}

impl Pump {
    /// Starts the pump thread.
    pub(super) fn start() -> io::Result<Self> {
        let flags = EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK;
        let state = Arc::new(PumpState {
            requests: Mutex::default(),
            flushed: Mutex::default(),
            outputs: Mutex::default(),
            wake: EventFd::from_flags(flags)?,
            notify: EventFd::from_flags(flags)?,
            started: Instant::now(),
            busy_since: AtomicU64::new(0),
            busy_with: AtomicU64::new(0),
        });
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        epoll.add(&state.wake, EpollEvent::new(EpollFlags::EPOLLIN, WAKE))?;
        let thread = PumpThread {
            state: state.clone(),
            epoll,
            streams: BTreeMap::new(),
            scratch: vec![0; CHUNK],
            peek: PipePeek::new()?,
        };
        std::thread::Builder::new().name("log-pump".to_owned()).stack_size(256 << 10).spawn(move || thread.run())?;
        Ok(Self { state, next_id: WAKE + 1 })
    }

    /// Takes over the read end of a pipe, which must be non-blocking.
    pub(super) fn add(&mut self, pipe: OwnedFd, spec: &Arc<LogSpec>, stream: Stream) -> Arc<OutputPipe> {
        let output = Arc::new(OutputPipe { pipe, id: self.next_id, dropped: AtomicU64::new(0) });
        self.next_id += 1;
        lock(&self.state.outputs).insert(output.id, output.clone());
        self.request(PumpRequest::Add { output: output.clone(), log: LogFile::new(Arc::clone(spec), stream) });
        output
    }

    /// Requests that the present content of the pipes is written. [`Self::flushed`] reports it.
    pub(super) fn flush(&self, key: TaskKey, outputs: &[Arc<OutputPipe>]) {
        self.request(PumpRequest::Flush { key, outputs: outputs.iter().map(|output| output.id).collect() });
    }

    /// Requests that the present content of the pipe is written and the pipe is closed.
    pub(super) fn remove(&self, output: &OutputPipe) {
        self.request(PumpRequest::Remove(output.id));
    }

    /// Becomes readable when [`Self::flushed`] has a result.
    pub(super) fn notices(&self) -> &EventFd {
        &self.state.notify
    }

    /// The tasks whose output was flushed since the last call.
    pub(super) fn flushed(&self) -> Vec<TaskKey> {
        // The counter only wakes us; its value does not matter.
        let _count = self.state.notify.read();
        std::mem::take(&mut *lock(&self.state.flushed))
    }

    /// Whether any pipe is open. If so, call [`Self::drain_while_stalled`] about once a second.
    pub(super) fn is_in_use(&self) -> bool {
        !lock(&self.state.outputs).is_empty()
    }

    /// Drops the content of the other pipes if the pump is blocked by the disk. Returns whether it is.
    pub(super) fn drain_while_stalled(&self) -> bool {
        let since = self.state.busy_since.load(Ordering::Relaxed);
        let Some(since) = since.checked_sub(1) else { return false };
        if self.state.started.elapsed().saturating_sub(Duration::from_millis(since)) < STALLED {
            return false;
        }
        self.drain_all_but(self.state.busy_with.load(Ordering::Relaxed));
        true
    }

    fn drain_all_but(&self, busy_with: u64) {
        let mut scratch = vec![0; CHUNK];
        for output in lock(&self.state.outputs).values().filter(|output| output.id != busy_with) {
            (0..TURNS).take_while(|_| output.drop_once(&mut scratch)).for_each(drop);
        }
    }

    fn request(&self, request: PumpRequest) {
        lock(&self.state.requests).push(request);
        // This fails only if the counter is full, and then the pump is awake.
        let _woken = self.state.wake.write(1);
    }
}

struct PumpThread {
    state: Arc<PumpState>,
    epoll: Epoll,
    streams: BTreeMap<u64, LogStream>,
    scratch: Vec<u8>,
    peek: PipePeek,
}

/// A stream of a task on its way to the disk.
struct LogStream {
    output: Arc<OutputPipe>,
    log: LogFile,
    /// Whether its file does not support splice.
    copies: bool,
}

/// The next bytes of a pipe to transfer.
#[derive(Debug, Clone, Copy)]
struct Span {
    length: usize,
    /// Whether the last of them is known to be a line end.
    ends_line: bool,
}

impl Span {
    /// Whether the transferred bytes are known to end a line, if only `moved` of them were.
    fn ended_by(self, moved: u64) -> bool {
        self.ends_line && usize::try_from(moved) == Ok(self.length)
    }
}

/// The result of one transfer.
#[derive(Debug, PartialEq, Eq)]
enum Transfer {
    /// The pipe may contain more.
    Moved,
    Empty,
    /// The pipe is empty, and all writers have closed it.
    Ended,
}

impl PumpThread {
    fn run(mut self) {
        let mut events = [EpollEvent::empty(); 64];
        loop {
            self.state.busy_since.store(0, Ordering::Relaxed);
            let count = self.epoll.wait(&mut events, EpollTimeout::NONE).unwrap_or(0);
            for event in events.iter().take(count) {
                match event.data() {
                    WAKE => self.handle_requests(),
                    id => {
                        if self.turn(id, TURNS) == Transfer::Ended {
                            self.close(id);
                        }
                    }
                }
            }
        }
    }

    fn handle_requests(&mut self) {
        let _count = self.state.wake.read();
        let requests = std::mem::take(&mut *lock(&self.state.requests));
        for request in requests {
            match request {
                PumpRequest::Add { output, log } => {
                    let id = output.id;
                    let added = self.epoll.add(output.pipe.as_fd(), EpollEvent::new(EpollFlags::EPOLLIN, id));
                    self.streams.insert(id, LogStream { output, log, copies: false });
                    if added.is_err() {
                        self.close(id);
                    }
                }
                PumpRequest::Flush { key, outputs } => {
                    for id in outputs {
                        if self.turn(id, LAST_TURNS) == Transfer::Ended {
                            self.close(id);
                        }
                    }
                    lock(&self.state.flushed).push(key);
                    let _woken = self.state.notify.write(1);
                }
                PumpRequest::Remove(id) => {
                    self.turn(id, LAST_TURNS);
                    self.close(id);
                }
            }
        }
    }

    fn close(&mut self, id: u64) {
        if let Some(LogStream { output, .. }) = self.streams.remove(&id) {
            // Closing the descriptor would not end the registration, because the agent has a duplicate.
            let _was_never_added = self.epoll.delete(output.pipe.as_fd());
        }
        lock(&self.state.outputs).remove(&id);
    }

    fn begin(&self, id: u64) {
        let now = u64::try_from(self.state.started.elapsed().as_millis()).unwrap_or(u64::MAX - 1);
        self.state.busy_with.store(id, Ordering::Relaxed);
        self.state.busy_since.store(now + 1, Ordering::Relaxed);
    }

    fn turn(&mut self, id: u64, turns: usize) -> Transfer {
        for _ in 0..turns {
            self.begin(id);
            let Some(stream) = self.streams.get_mut(&id) else { return Transfer::Ended };
            match stream.move_once(&mut self.scratch, &self.peek) {
                Transfer::Moved => {}
                transfer => return transfer,
            }
        }
        Transfer::Moved
    }
}

impl LogStream {
    fn move_once(&mut self, scratch: &mut [u8], peek: &PipePeek) -> Transfer {
        // Creates no file before the first byte: a silent task has none, and the end of the output creates no empty
        // one.
        if self.log.needs_file()
            && let Some(transfer) = state_if_empty(&self.output)
        {
            return transfer;
        }
        let span = match self.next_span(scratch, peek) {
            Ok(Some(span)) => span,
            Ok(None) => return Transfer::Ended,
            Err(Errno::EINTR) => return Transfer::Moved,
            Err(Errno::EAGAIN) => return Transfer::Empty,
            Err(_) => return drop_instead(&self.output, scratch),
        };
        self.log.mark_time();
        if !self.copies {
            match self.splice_once(span) {
                Err(Errno::EINVAL) => self.copies = true,
                Ok(0) => return Transfer::Ended,
                Ok(_) | Err(Errno::EINTR) => return Transfer::Moved,
                Err(Errno::EAGAIN) => return Transfer::Empty,
                Err(_) => return drop_instead(&self.output, scratch),
            }
        }
        self.copy_once(span, scratch)
    }

    /// Decides which bytes come next; `None` at the end of the stream. Rotates the file if a line has to begin in the
    /// next file.
    fn next_span(&mut self, scratch: &mut [u8], peek: &PipePeek) -> Result<Option<Span>, Errno> {
        loop {
            let room = self.log.position().map_err(errno_of)?.room;
            let unwatched = usize::try_from(self.log.unwatched(room)).unwrap_or(CHUNK).min(CHUNK);
            if unwatched > 0 {
                return Ok(Some(Span { length: unwatched, ends_line: false }));
            }
            let next = peek.look(&self.output.pipe, scratch)?;
            if next.is_empty() {
                return Ok(None);
            }
            if let Some(length) = self.log.whole_lines(next, room) {
                return Ok(Some(Span { length, ends_line: next[..length].ends_with(b"\n") }));
            }
            self.log.start_new_file();
        }
    }

    /// Transfers bytes within the kernel and returns their number.
    fn splice_once(&mut self, span: Span) -> Result<u64, Errno> {
        let position = self.log.position().map_err(errno_of)?;
        let mut offset = i64::try_from(position.offset).map_err(|_| Errno::EFBIG)?;
        let none: *mut libc::loff_t = std::ptr::null_mut();
        // SAFETY: both descriptors are open, the offset outlives the call, and a pipe needs none.
        let count = unsafe {
            libc::splice(
                self.output.pipe.as_raw_fd(),
                none,
                position.file.as_raw_fd(),
                &raw mut offset,
                span.length,
                libc::SPLICE_F_NONBLOCK | libc::SPLICE_F_MOVE,
            )
        };
        let count = u64::try_from(Errno::result(count)?).unwrap_or(0);
        self.log.advance(count, span.ended_by(count));
        Ok(count)
    }

    /// Transfers bytes by reading and writing.
    fn copy_once(&mut self, span: Span, scratch: &mut [u8]) -> Transfer {
        let Ok(position) = self.log.position() else { return drop_instead(&self.output, scratch) };
        let read = scratch.get_mut(..span.length).map_or(Ok(0), |space| nix::unistd::read(&self.output.pipe, space));
        let count = match read {
            Ok(0) => return Transfer::Ended,
            Ok(count) => count,
            Err(Errno::EINTR) => return Transfer::Moved,
            Err(_) => return Transfer::Empty,
        };
        let mut left = scratch.get(..count).unwrap_or_default();
        let mut written = 0u64;
        while !left.is_empty() {
            let at = i64::try_from(position.offset.saturating_add(written)).unwrap_or(i64::MAX);
            match nix::sys::uio::pwrite(position.file, left, at) {
                Ok(taken @ 1..) => {
                    left = left.get(taken..).unwrap_or_default();
                    written += u64::try_from(taken).unwrap_or(0);
                }
                Err(Errno::EINTR) => {}
                Ok(0) | Err(_) => break,
            }
        }
        self.log.advance(written, span.ended_by(written));
        self.output.dropped.fetch_add(u64::try_from(left.len()).unwrap_or(0), Ordering::Relaxed);
        Transfer::Moved
    }
}

fn errno_of(error: io::Error) -> Errno {
    Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO))
}

/// The state of a pipe without content; `None` if it has some.
fn state_if_empty(output: &OutputPipe) -> Option<Transfer> {
    let mut polled = [PollFd::new(output.pipe.as_fd(), PollFlags::POLLIN)];
    // The transfer will report an error.
    nix::poll::poll(&mut polled, PollTimeout::ZERO).ok()?;
    let events = polled.first().and_then(PollFd::revents)?;
    if events.contains(PollFlags::POLLIN) {
        None
    } else if events.contains(PollFlags::POLLHUP) {
        Some(Transfer::Ended)
    } else {
        Some(Transfer::Empty)
    }
}

/// Drops the content of the pipe after a failed write, so that the task does not block.
fn drop_instead(output: &OutputPipe, scratch: &mut [u8]) -> Transfer {
    match nix::unistd::read(&output.pipe, scratch) {
        Ok(0) => Transfer::Ended,
        Ok(count) => {
            output.dropped.fetch_add(u64::try_from(count).unwrap_or(0), Ordering::Relaxed);
            Transfer::Moved
        }
        Err(Errno::EINTR) => Transfer::Moved,
        Err(_) => Transfer::Empty,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use nix::fcntl::{FcntlArg, OFlag, fcntl};

    use super::*;

    #[test]
    fn a_stream_is_copied_in_order_if_its_file_does_not_support_splice() {
        let directory = tempfile::tempdir().unwrap();
        let (pipe, end) = nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).unwrap();
        let mut end = std::fs::File::from(end);
        let spec = LogSpec {
            dir: directory.path().to_owned(),
            task: "t".to_owned(),
            max_files: 9,
            max_file_bytes: 16,
            disabled: false,
        };
        let output = Arc::new(OutputPipe { pipe, id: 1, dropped: AtomicU64::new(0) });
        let mut stream = LogStream { output, log: LogFile::new(spec.into(), Stream::Stdout), copies: false };
        let mut scratch = vec![0; CHUNK];
        let peek = PipePeek::new().unwrap();
        end.write_all(b"spliced;").unwrap();
        assert_eq!(stream.move_once(&mut scratch, &peek), Transfer::Moved);
        assert!(!stream.copies);
        // Files in append mode do not support splice.
        fcntl(stream.log.position().unwrap().file, FcntlArg::F_SETFL(OFlag::O_APPEND)).unwrap();
        end.write_all(b"copied and rotated").unwrap();
        for _ in 0..3 {
            assert_eq!(stream.move_once(&mut scratch, &peek), Transfer::Moved);
            assert!(stream.copies);
        }
        assert_eq!(stream.move_once(&mut scratch, &peek), Transfer::Empty);
        let log = |index| std::fs::read(directory.path().join(format!("t.stdout.{index}"))).unwrap();
        assert_eq!((log(0).as_slice(), log(1).as_slice()), (&b"spliced;copied a"[..], &b"nd rotated"[..]));
        drop(end);
        assert_eq!(stream.move_once(&mut scratch, &peek), Transfer::Ended);
        assert_eq!(stream.output.dropped(), 0);
    }

    #[test]
    fn a_file_ends_with_a_complete_line_unless_the_line_does_not_fit() {
        let files = |writes: &[&str]| {
            let directory = tempfile::tempdir().unwrap();
            let (pipe, end) = nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).unwrap();
            let mut end = std::fs::File::from(end);
            let dir = directory.path().to_owned();
            let spec =
                LogSpec { dir: dir.clone(), task: "t".to_owned(), max_files: 9, max_file_bytes: 40, disabled: false };
            let output = Arc::new(OutputPipe { pipe, id: 1, dropped: AtomicU64::new(0) });
            let mut stream = LogStream { output, log: LogFile::new(spec.into(), Stream::Stdout), copies: false };
            let mut scratch = vec![0; CHUNK];
            let peek = PipePeek::new().unwrap();
            for text in writes {
                end.write_all(text.as_bytes()).unwrap();
                while stream.move_once(&mut scratch, &peek) == Transfer::Moved {}
            }
            let indexes = orch_host::logs::LogDir::open(&dir).unwrap().indexes("t", Stream::Stdout).unwrap();
            let read = |index| std::fs::read_to_string(dir.join(format!("t.stdout.{index}"))).unwrap();
            indexes.into_iter().map(read).collect::<Vec<_>>()
        };
        let long = "x".repeat(36);
        assert_eq!(files(&[&format!("{long}\n12\nab")]), [format!("{long}\n12\n"), "ab".to_owned()]);
        assert_eq!(files(&[&format!("{long}\n1"), "2\n"]), [format!("{long}\n"), "12\n".to_owned()]);
        assert_eq!(files(&[&long, "y\n"]), [format!("{long}y\n")], "a line that began in this file");
        assert_eq!(files(&[&format!("{long}\n12\n"), "345\n"]), [format!("{long}\n12\n"), "345\n".to_owned()]);
        assert_eq!(files(&[&"y".repeat(50)]), ["y".repeat(40), "y".repeat(10)]);
    }
}
