//! The interface between the HTTP API and the agent's process, for debugging.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use orch_api::agent::HostData;
use tokio::io::AsyncRead;

/// Where an agent's past messages are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PastLog {
    /// In its `log_file`.
    File,
    /// In systemd's journal.
    Journal {
        /// Name of the agent's service.
        unit: String,
        /// Age of the oldest message.
        since: Duration,
        /// Whether new messages follow.
        follow: bool,
    },
}

/// An open [`PastLog`].
#[allow(missing_debug_implementations, reason = "a reader has nothing to show")]
pub struct PastLogReader {
    /// The text.
    pub lines: Pin<Box<dyn AsyncRead + Send>>,
    /// The program that prints the text. It is killed when this is dropped.
    pub program: Option<tokio::process::Child>,
}

/// The process of this agent, and its machine.
#[async_trait]
pub trait Diagnostics: Send + Sync {
    /// Facts about the machine, without secrets.
    async fn host(&self) -> io::Result<HostData>;

    /// The arguments of the process, without secrets.
    fn command_line(&self) -> Vec<String>;

    /// Records a profile in the format of `pprof`. `ResourceBusy` while another is being recorded.
    async fn cpu_profile(&self, duration: Duration) -> io::Result<Vec<u8>>;

    /// Opens a log. `NotFound` if the agent has no such log.
    async fn past_log(&self, log: PastLog) -> io::Result<PastLogReader>;
}
