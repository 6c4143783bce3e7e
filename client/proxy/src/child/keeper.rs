//! The agent's side of a child process: starts it, connects to it, and replaces it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::Serialize;
use tokio::net::UnixStream;
use tracing::{info, warn};

use super::ChildFaults;

/// Pause after a child has failed.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Pause after each further failure in a row.
const FAILURE_DELAY: Duration = Duration::from_secs(2);

/// Attempts to connect to a child that has just been started, with the pause between them.
const START_ATTEMPTS: u32 = 200;
const START_DELAY: Duration = Duration::from_millis(10);

/// A child that runs, as far as its supervisor knows.
#[derive(Debug)]
pub struct Launched {
    /// Where the agent connects. No two children have the same path.
    pub socket: PathBuf,
    /// Whether it has just been started.
    pub is_new: bool,
}

impl Launched {
    /// Describes a failure to reach the process.
    pub fn unreachable(&self, error: &std::io::Error) -> String {
        let dir = self.socket.parent().unwrap_or(&self.socket).display();
        format!("cannot connect to it: {error}; the reason may be in its log in {dir}")
    }
}

/// Starts and stops children of one kind.
#[async_trait]
pub trait Launcher: std::fmt::Debug + Send + Sync {
    /// Starts a process for this configuration, unless it runs.
    ///
    /// # Errors
    /// The reason why it cannot be started.
    async fn ensure_running(&self, config: &str) -> Result<Launched, String>;

    /// Stops the processes with other configurations, or all. They finish their requests.
    ///
    /// # Errors
    /// The reason why one cannot be stopped.
    async fn stop_others(&self, config: Option<&str>) -> Result<(), String>;
}

/// Keeps the child of one configuration running. Dropping the keeper leaves the child alone.
#[derive(Debug)]
pub struct ChildKeeper<'a> {
    launcher: &'a dyn Launcher,
    /// Names the child in log lines.
    name: &'static str,
    /// The configuration as JSON, or why it cannot be written so.
    config: Result<String, String>,
    is_failing: bool,
    faults: Arc<ChildFaults>,
}

impl<'a> ChildKeeper<'a> {
    pub fn new(
        launcher: &'a dyn Launcher,
        name: &'static str,
        config: &impl Serialize,
        faults: Arc<ChildFaults>,
    ) -> Self {
        let config = serde_json::to_string(config).map_err(|error| error.to_string());
        Self { launcher, name, config, is_failing: false, faults }
    }

    /// Connects to the child, which is started if need be.
    pub async fn connect(&self) -> Result<(UnixStream, Launched), String> {
        let config = self.config.as_deref()?;
        let mut launched = self.launcher.ensure_running(config).await?;
        let mut attempts = 0;
        loop {
            match UnixStream::connect(&launched.socket).await {
                Ok(stream) => return Ok((stream, launched)),
                Err(_) if attempts < START_ATTEMPTS => tokio::time::sleep(START_DELAY).await,
                Err(error) => return Err(launched.unreachable(&error)),
            }
            attempts += 1;
            if !launched.is_new {
                // The socket of a killed process closes before its supervisor learns of the end.
                launched = self.launcher.ensure_running(config).await?;
            }
        }
    }

    /// Stops the children of other configurations and versions. Call it once the current child serves their ports.
    pub async fn stop_predecessors(&self) -> Result<(), String> {
        self.launcher.stop_others(Some(self.config.as_deref()?)).await
    }

    /// Whether the child has failed since it last worked.
    pub const fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Logs the first failure of an outage, and waits until the next start is due.
    pub async fn pause_after(&mut self, error: &str) {
        let is_first = !std::mem::replace(&mut self.is_failing, true);
        if is_first {
            warn!(error, "{} does not work", self.name);
        } else {
            self.faults.report_failure(error);
        }
        tokio::time::sleep(if is_first { RETRY_DELAY } else { FAILURE_DELAY }).await;
    }

    /// Ends an outage.
    pub fn mark_working(&mut self) {
        if std::mem::take(&mut self.is_failing) {
            info!("{} works again", self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Takes a dead process for running at first. The one that it starts never listens either.
    #[derive(Debug, Default)]
    struct LateLauncher {
        calls: AtomicU32,
    }

    #[async_trait]
    impl Launcher for LateLauncher {
        async fn ensure_running(&self, _: &str) -> Result<Launched, String> {
            Ok(Launched {
                socket: "/nonexistent/proxy.sock".into(),
                is_new: self.calls.fetch_add(1, Ordering::Relaxed) >= 2,
            })
        }

        async fn stop_others(&self, _: Option<&str>) -> Result<(), String> {
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_killed_proxy_is_started_again_as_soon_as_its_end_is_known_and_only_once() {
        let launcher = LateLauncher::default();
        assert!(ChildKeeper::new(&launcher, "the proxy", &(), Arc::default()).connect().await.is_err());
        assert_eq!(launcher.calls.into_inner(), 3);
    }
}
