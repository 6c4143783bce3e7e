use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use crate::frame::{self, Frame, FrameReader, FrameWriter};
use crate::protocol::{Hello, Intent, SupervisorMessage, VERSION};

/// A connection of an agent, or of a process that may be one.
#[derive(Debug)]
pub(super) struct AgentConnection {
    stream: UnixStream,
    reader: FrameReader,
    writer: FrameWriter,
    /// Whether the peer has greeted with our protocol version.
    pub(super) greeted: bool,
    /// Whether the peer has requested all tasks, and so gets their exits.
    pub(super) attached: bool,
    pub(super) token: u64,
    /// Whether the event loop reports when the socket is writable.
    pub(super) waits_to_write: bool,
}

impl AgentConnection {
    pub(super) fn new(stream: UnixStream, token: u64) -> Self {
        let reader = FrameReader::default();
        let writer = FrameWriter::default();
        Self { stream, reader, writer, greeted: false, attached: false, token, waits_to_write: false }
    }

    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }

    /// Receives one chunk; the event loop reports the rest again. Returns false at the end of the stream.
    ///
    /// So a burst of requests waits in the socket, not in a buffer whose pages every later fork would have to map.
    pub(super) fn receive(&mut self) -> io::Result<bool> {
        match self.reader.fill(self.stream.as_fd()) {
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Ok(true),
            received => received.map(|count| count > 0),
        }
    }

    pub(super) fn next_frame(&mut self) -> io::Result<Option<Frame>> {
        self.reader.next()
    }

    /// Replies to a greeting.
    pub(super) fn greet(&mut self) -> io::Result<()> {
        self.writer.push(&Hello { version: VERSION, intent: Intent::Talk }.encode(), Vec::new())
    }

    /// Queues a message. The event loop sends it.
    pub(super) fn send(&mut self, message: &SupervisorMessage, fds: Vec<OwnedFd>) -> io::Result<()> {
        self.writer.push(&frame::encode(message)?, fds)
    }

    /// Sends as much as the socket takes. Returns true when all messages have been sent.
    pub(super) fn flush(&mut self) -> io::Result<bool> {
        self.writer.flush(self.stream.as_fd())
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.writer.is_empty()
    }
}
