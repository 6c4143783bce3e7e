//! The run directory, through which the agent and a task's process communicate.
//!
//! It contains the plan, a pipe for status messages, a server's counters and the reason of the exit. Only the agent's user can access it,
//! and the program cannot. It exists as long as the supervisor has the run.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use orch_driver::RequestStats;
use rustix::fs::{FileType, Mode};
use serde::{Deserialize, Serialize};
use tokio::net::unix::pipe;

use crate::plan::RunPlan;

/// A status message of the process: first one of `Ready`, `Failed` and `BadArtifact`, then only faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ChildStatus {
    /// The program starts now, or its port is open.
    Ready {
        /// Restrictions that the host does not support.
        warnings: Vec<String>,
    },
    /// The program cannot be started.
    Failed { message: String },
    /// The compiled module cannot be used and has to be compiled again.
    BadArtifact { message: String },
    /// A request failed in the component.
    Fault { message: String },
}

/// Why the program exited, if there is more to report than its exit code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExitReason {
    pub(crate) message: String,
    /// Whether the program exceeded its memory limit.
    pub(crate) out_of_memory: bool,
}

/// Maximum size of a file that the process writes, in bytes. A program controls the size of its backtrace.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The directory of one run.
#[derive(Debug, Clone)]
pub(crate) struct RunDir {
    path: PathBuf,
}

impl RunDir {
    pub(crate) fn at(path: PathBuf) -> Self {
        Self { path }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the directory with the plan and the pipe. Replaces the directory of an earlier attempt.
    pub(crate) fn create(&self, plan: &RunPlan) -> io::Result<()> {
        self.remove()?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(self.path.join("plan"))?;
        file.write_all(&serde_json::to_vec(plan)?)?;
        let mode = Mode::RUSR | Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, self.path.join("status"), FileType::Fifo, mode, 0)?;
        Ok(())
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        match std::fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Opens the agent's end of the status pipe.
    ///
    /// It is opened for writing, too, so that it never reports an end of file: callers have to watch for the exit of
    /// the process.
    pub(crate) fn status_receiver(&self) -> io::Result<StatusReceiver> {
        let pipe = pipe::OpenOptions::new().read_write(true).open_receiver(self.path.join("status"))?;
        Ok(StatusReceiver { pipe, buffer: Vec::new() })
    }

    /// Reads the plan in the process of the task, and deletes it, because the environment in it can contain secrets.
    pub(crate) fn take_plan(&self) -> io::Result<RunPlan> {
        let file = self.path.join("plan");
        let plan = serde_json::from_slice(&std::fs::read(&file)?)?;
        std::fs::remove_file(file)?;
        Ok(plan)
    }

    /// Opens the process's end of the status pipe. Fails if the agent has exited.
    pub(crate) fn status_sender(&self) -> io::Result<File> {
        let flags = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
        OpenOptions::new().write(true).custom_flags(flags).open(self.path.join("status"))
    }

    /// Opens the file for the exit reason in the process of the task.
    pub(crate) fn create_exit_reason(&self) -> io::Result<File> {
        self.create_file("end")
    }

    /// The exit reason, if the process wrote one.
    pub(crate) fn exit_reason(&self) -> Option<ExitReason> {
        self.read_file("end")
    }

    /// Opens the file for the counters of a server in the process of the task.
    pub(crate) fn create_request_stats(&self) -> io::Result<File> {
        self.create_file("requests")
    }

    /// `None` unless the task is a server.
    pub(crate) fn request_stats(&self) -> Option<RequestStats> {
        self.read_file("requests")
    }

    fn create_file(&self, name: &str) -> io::Result<File> {
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(self.path.join(name))
    }

    fn read_file<T: serde::de::DeserializeOwned>(&self, name: &str) -> Option<T> {
        let mut text = Vec::new();
        let file = File::open(self.path.join(name)).ok()?;
        io::Read::read_to_end(&mut io::Read::take(file, MAX_FILE_BYTES), &mut text).ok()?;
        serde_json::from_slice(&text).ok()
    }
}

/// The agent's end of the status pipe.
#[derive(Debug)]
pub(crate) struct StatusReceiver {
    pipe: pipe::Receiver,
    /// Received bytes that are not parsed yet.
    buffer: Vec<u8>,
}

impl StatusReceiver {
    /// Waits for the next message. Cancel-safe.
    pub(crate) async fn next(&mut self) -> io::Result<ChildStatus> {
        loop {
            if let Some(status) = self.try_next()? {
                return Ok(status);
            }
            self.pipe.readable().await?;
        }
    }

    /// The next message, if it has arrived already.
    pub(crate) fn try_next(&mut self) -> io::Result<Option<ChildStatus>> {
        let mut chunk = [0; 1024];
        loop {
            match self.pipe.try_read(&mut chunk) {
                Ok(read) => self.buffer.extend(chunk.iter().take(read)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let line: Vec<u8> = self.buffer.drain(..=end).collect();
        serde_json::from_slice(&line).map(Some).map_err(Into::into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn status_messages_are_reassembled_from_their_parts() {
        let root = tempfile::tempdir().unwrap();
        let dir = RunDir::at(root.path().to_owned());
        rustix::fs::mknodat(rustix::fs::CWD, root.path().join("status"), FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)
            .unwrap();
        assert!(dir.status_sender().is_err(), "there is no receiver yet");
        let mut receiver = dir.status_receiver().unwrap();
        let mut sender = dir.status_sender().unwrap();
        let status = ChildStatus::Failed { message: "x".repeat(3000) };
        let line = serde_json::to_vec(&status).unwrap();
        let (first, second) = line.split_at(1500);
        sender.write_all(first).unwrap();
        assert_eq!(receiver.try_next().unwrap(), None);
        sender.write_all(second).unwrap();
        sender.write_all(b"\n").unwrap();
        let fault = ChildStatus::Fault { message: "trap".to_owned() };
        sender.write_all(&[serde_json::to_vec(&fault).unwrap(), b"\n".to_vec()].concat()).unwrap();
        assert_eq!(receiver.next().await.unwrap(), status);
        assert_eq!(receiver.next().await.unwrap(), fault);
    }

    #[test]
    fn a_missing_or_incomplete_exit_reason_is_none() {
        let root = tempfile::tempdir().unwrap();
        let dir = RunDir::at(root.path().to_owned());
        assert_eq!(dir.exit_reason(), None);
        let reason = ExitReason { message: "trap".to_owned(), out_of_memory: true };
        dir.create_exit_reason().unwrap().write_all(&serde_json::to_vec(&reason).unwrap()).unwrap();
        assert_eq!(dir.exit_reason(), Some(reason));
        std::fs::write(root.path().join("end"), "{").unwrap();
        assert_eq!(dir.exit_reason(), None);
    }
}
