use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use orch_driver::{Error, LogSpec};
use tokio_util::task::AbortOnDropHandle;

use crate::config::OutputConfig;
use crate::task::Task;

/// Writes one stream of a task to its first log file. Files are not rotated.
#[derive(Debug)]
pub(crate) struct LogWriter {
    dir: PathBuf,
    name: String,
    output: OutputConfig,
}

impl LogWriter {
    /// `None` if the stream has no output.
    pub(crate) fn new(logs: &LogSpec, task: &str, stream: &str, output: &OutputConfig) -> Option<Self> {
        let silent = logs.disabled || output.text.is_empty();
        (!silent).then(|| Self { dir: logs.dir.clone(), name: format!("{task}.{stream}.0"), output: output.clone() })
    }

    /// Writes the output once.
    pub(crate) async fn write(&self) -> Result<(), Error> {
        let dir = self.dir.clone();
        let name = self.name.clone();
        let text = self.output.text.clone();
        let append = move || {
            let mut log = orch_host::logs::LogDir::open(&dir)?.file_or_new(
                &name,
                std::fs::OpenOptions::new().append(true),
                0o644,
            )?;
            log.write_all(text.as_bytes())
        };
        let written =
            tokio::task::spawn_blocking(append).await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        written.map_err(|error| {
            Error::failed(format!("cannot write the log file {}", self.dir.join(&self.name).display()), error)
        })
    }

    /// Writes the output repeatedly until `task` ends; `None` if it is written only once. Stops at the first error.
    pub(crate) fn repeat(self, task: Arc<Task>) -> Option<AbortOnDropHandle<()>> {
        if self.output.repeat == 0 {
            return None;
        }
        let repeat = async move {
            for _ in 0..self.output.repeat {
                tokio::time::sleep(self.output.every).await;
                if self.write().await.is_err() {
                    return;
                }
            }
        };
        let until_end = async move {
            tokio::select! {
                biased;
                _status = task.ended() => {}
                () = repeat => {}
            }
        };
        Some(AbortOnDropHandle::new(tokio::spawn(until_end)))
    }
}
