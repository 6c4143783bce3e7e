//! Proxy processes that outlive the agent: how it starts and reaches them, and how they give up its privileges.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{Uid, User, setgid, setgroups, setuid};
use tokio::net::UnixStream;

/// The user that the process becomes once it listens.
const USER: &str = "nobody";

/// Attempts to connect to a proxy that has just been started, with the pause between them.
const START_ATTEMPTS: u32 = 200;
const START_DELAY: Duration = Duration::from_millis(10);

/// Starts the process of the proxy.
#[async_trait]
pub trait Launcher: Send + Sync {
    /// Starts a process for this configuration, unless it runs. Returns the path of its socket, which
    /// no other process has.
    ///
    /// # Errors
    /// The reason why it cannot be started.
    async fn ensure_running(&self, config: &str) -> Result<PathBuf, String>;

    /// Stops the processes with other configurations, or all. They finish their requests.
    ///
    /// # Errors
    /// The reason why one cannot be stopped.
    async fn stop_others(&self, config: Option<&str>) -> Result<(), String>;
}

/// Connects to the proxy, which may be starting.
pub async fn connect(socket: &Path) -> Result<UnixStream, String> {
    let mut attempts = 0;
    loop {
        match UnixStream::connect(socket).await {
            Ok(stream) => return Ok(stream),
            Err(_) if attempts < START_ATTEMPTS => tokio::time::sleep(START_DELAY).await,
            Err(error) => {
                let dir = socket.parent().unwrap_or(socket).display();
                return Err(format!("cannot connect to it: {error}; the reason may be in its log in {dir}"));
            }
        }
        attempts += 1;
    }
}

/// Opens the socket for the agent, and becomes an unprivileged user. Must be called before any thread exists.
pub fn settle(socket: &Path) -> Result<StdUnixListener, String> {
    // Each connection takes two descriptors, and the limit that processes begin with is low.
    let raised =
        getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, most)| setrlimit(Resource::RLIMIT_NOFILE, most, most));
    raised.map_err(|error| format!("cannot raise the limit of open files: {error}"))?;
    let control = listen(socket).map_err(|error| format!("cannot listen on {}: {error}", socket.display()))?;
    drop_privileges().map_err(|error| format!("cannot become the user {USER}: {error}"))?;
    Ok(control)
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

fn drop_privileges() -> nix::Result<()> {
    if !Uid::effective().is_root() {
        return Ok(());
    }
    let Some(user) = User::from_name(USER)? else { return Ok(()) };
    setgroups(&[])?;
    setgid(user.gid)?;
    setuid(user.uid)
}
