//! Proxy processes that outlive the agent: how it starts and reaches them, and how they give up its privileges.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::UnixStream;

/// Attempts to connect to a proxy that has just been started, with the pause between them.
const START_ATTEMPTS: u32 = 200;
const START_DELAY: Duration = Duration::from_millis(10);

/// A process of the proxy that runs, as far as its supervisor knows.
#[derive(Debug)]
pub struct Launched {
    /// No other process has this one.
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

/// Starts the process of the proxy.
#[async_trait]
pub trait Launcher: Send + Sync {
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

/// Connects to the proxy with this configuration, which is started if need be.
pub async fn connect(launcher: &dyn Launcher, config: &str) -> Result<UnixStream, String> {
    reach(launcher, config).await.map(|(stream, _)| stream)
}

/// The same, and returns the process too.
pub async fn reach(launcher: &dyn Launcher, config: &str) -> Result<(UnixStream, Launched), String> {
    let mut launched = launcher.ensure_running(config).await?;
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
            launched = launcher.ensure_running(config).await?;
        }
    }
}

/// Opens the socket for the agent, and becomes an unprivileged user. Must be called before any thread exists.
pub fn settle(socket: &Path) -> Result<StdUnixListener, String> {
    let control = open_control(socket)?;
    become_unprivileged()?;
    Ok(control)
}

/// The first half of [`settle`].
pub fn open_control(socket: &Path) -> Result<StdUnixListener, String> {
    // Each connection takes two descriptors, and the limit that processes begin with is low.
    let raised =
        getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, most)| setrlimit(Resource::RLIMIT_NOFILE, most, most));
    raised.map_err(|error| format!("cannot raise the limit of open files: {error}"))?;
    orch_host::limits::grow_descriptor_table();
    listen(socket).map_err(|error| format!("cannot listen on {}: {error}", socket.display()))
}

/// The second half of [`settle`].
pub fn become_unprivileged() -> Result<(), String> {
    orch_host::confine::become_nobody().map_err(|error| format!("cannot become the user nobody: {}", error.errno))
}

/// Only the agent's user can connect.
fn listen(socket: &Path) -> std::io::Result<StdUnixListener> {
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let control = StdUnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
    control.set_nonblocking(true)?;
    Ok(control)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Takes a dead process for running at first. The one that it starts never listens either.
    #[derive(Default)]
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
        assert!(connect(&launcher, "").await.is_err());
        assert_eq!(launcher.calls.into_inner(), 3);
    }
}
