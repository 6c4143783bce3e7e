//! The start of a child process.

use std::error::Error;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde::de::DeserializeOwned;

/// Calls `run` with the child's configuration and the socket where the agent connects, and logs its error.
///
/// Must be called before any thread exists. `run` calls [`drop_privileges`] once it has bound its ports.
pub fn main<C: DeserializeOwned>(name: &str, run: fn(C, UnixListener) -> Result<(), Box<dyn Error>>) -> ExitCode {
    log_to_stderr();
    let ended = prepare().and_then(|(config, control)| run(serde_json::from_str(&config)?, control));
    ended
        .inspect_err(|error| tracing::error!(%error, "{name} cannot run"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// The supervisor writes standard error to the child's log.
pub fn log_to_stderr() {
    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).init();
}

/// Changes from root to the user `nobody`.
pub fn drop_privileges() -> Result<(), String> {
    orch_host::confine::become_nobody().map_err(|error| format!("cannot become the user nobody: {}", error.errno))
}

fn prepare() -> Result<(String, UnixListener), Box<dyn Error>> {
    let mut paths = std::env::args_os().skip(2).map(PathBuf::from);
    let file = paths.next().ok_or("its configuration is missing")?;
    let socket = paths.next().ok_or("the path of its socket is missing")?;
    let config = std::fs::read_to_string(&file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    // Each connection takes two descriptors, and the limit that processes begin with is low.
    let raised =
        getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, most)| setrlimit(Resource::RLIMIT_NOFILE, most, most));
    raised.map_err(|error| format!("cannot raise the limit of open files: {error}"))?;
    orch_host::limits::grow_descriptor_table();
    let control = listen(&socket).map_err(|error| format!("cannot listen on {}: {error}", socket.display()))?;
    Ok((config, control))
}

/// Only the agent's user can connect.
fn listen(socket: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let control = UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
    control.set_nonblocking(true)?;
    Ok(control)
}
