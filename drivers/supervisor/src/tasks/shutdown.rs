//! Stopping a task through a socket on which it listens, before any signal.

use std::io;
use std::os::fd::AsRawFd as _;

use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;

use crate::spec::TaskEntry;

/// A message that asks a task to shut down.
#[derive(Debug, Clone, Copy)]
pub struct ShutdownRequest {
    /// The name of a Unix socket in the task's working directory. A task without that socket gets its signal at once.
    pub socket: &'static str,
    pub message: &'static str,
}

impl ShutdownRequest {
    /// Sends the message. The connection must stay open: a task may discard the input of a closed connection.
    pub(super) async fn send(self, task: &TaskEntry) -> io::Result<UnixStream> {
        // Through a descriptor, because the path of a socket may only have 107 bytes.
        let directory = tokio::fs::File::open(&task.context.work_dir).await?;
        let path = format!("/proc/self/fd/{}/{}", directory.as_raw_fd(), self.socket);
        let mut stream = UnixStream::connect(path).await?;
        // The task's files could link to the socket of another task.
        if stream.peer_cred()?.pid() != Some(task.process.pid) {
            return Err(io::Error::other("another process listens on the socket"));
        }
        stream.write_all(self.message.as_bytes()).await?;
        Ok(stream)
    }
}
