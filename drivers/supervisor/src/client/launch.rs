//! Connecting to the running supervisor, or starting one.

use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use orch_failure::Backoff;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Options;
use super::init;
use crate::error::Error;
use crate::frame_stream::FrameStream;
use crate::protocol::{Hello, Intent, VERSION};
use crate::socket;

/// The time limit for all attempts together.
const DEADLINE: Duration = Duration::from_secs(10);
/// The time limit for a supervisor's greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between attempts doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// Connects to a supervisor of our protocol version, and starts or upgrades one if necessary.
pub(super) async fn establish(options: &Options) -> Result<FrameStream, Error> {
    let deadline = Instant::now() + DEADLINE;
    let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    let mut upgrade_requested = false;
    loop {
        let reason = match socket::connect(&options.socket, &options.node_mark) {
            Ok(stream) => match greet(options, stream).await {
                Ok(Greeting::Ours(connection)) => return Ok(connection),
                Ok(Greeting::Other(theirs)) if Instant::now() >= deadline => {
                    return Err(Error::Version { ours: VERSION, theirs });
                }
                Ok(Greeting::Other(_)) => {
                    if !upgrade_requested {
                        upgrade_requested = true;
                        request_upgrade(options).await?;
                    }
                    io::Error::other("the supervisor is being upgraded")
                }
                Err(GreetError::Permanent(error)) => return Err(error),
                Err(GreetError::Transient(error)) => error,
            },
            Err(error) if is_absent(&error) => {
                let result = timeout_at(deadline, launch(options)).await;
                result.unwrap_or_else(|_| {
                    Err(Error::Launch { exe: options.exe.clone(), source: io::ErrorKind::TimedOut.into() })
                })?;
                error
            }
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(Error::Connect { socket: options.socket.clone(), source: reason });
        }
        sleep(backoff.next_delay()).await;
    }
}

/// Whether nothing listens: the socket file is missing, or left over from a supervisor that has ended.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

enum Greeting {
    Ours(FrameStream),
    /// The protocol version of another release.
    Other(u16),
}

enum GreetError {
    /// The supervisor went away. Another attempt may find its successor.
    Transient(io::Error),
    Permanent(Error),
}

impl From<io::Error> for GreetError {
    fn from(error: io::Error) -> Self {
        Self::Transient(error)
    }
}

async fn greet(options: &Options, stream: UnixStream) -> Result<Greeting, GreetError> {
    let uid = socket::peer_uid(&stream)?;
    if uid != socket::own_uid() {
        return Err(GreetError::Permanent(Error::Foreign { socket: options.socket.clone(), uid }));
    }
    let mut connection = FrameStream::new(stream)?;
    connection.push(&Hello { version: VERSION, intent: Intent::Talk }.encode(), Vec::new())?;
    let (body, _) = timeout(GREETING_TIMEOUT, connection.next()).await.map_err(io::Error::from)??;
    let Some(hello) = Hello::decode(&body) else {
        let message = format!("the process at {} is not a supervisor", options.socket.display());
        return Err(GreetError::Permanent(Error::Protocol(message)));
    };
    Ok(if hello.version == VERSION { Greeting::Ours(connection) } else { Greeting::Other(hello.version) })
}

/// Asks the supervisor to replace itself with the program in `options`, and waits until it hangs up.
pub(super) async fn request_upgrade(options: &Options) -> Result<(), Error> {
    let failed = |source| Error::Connect { socket: options.socket.clone(), source };
    let stream = socket::connect(&options.socket, &options.node_mark).map_err(failed)?;
    let mut connection = FrameStream::new(stream).map_err(failed)?;
    let hello = Hello { version: VERSION, intent: Intent::Upgrade { exe: options.exe.clone() } };
    connection.push(&hello.encode(), Vec::new()).map_err(failed)?;
    // The version in the next greeting will show whether the upgrade worked.
    while let Ok(Ok(_)) = timeout(GREETING_TIMEOUT, connection.next()).await {}
    Ok(())
}

/// Starts a supervisor. Returns when it listens, or when another supervisor holds the lock.
async fn launch(options: &Options) -> Result<(), Error> {
    let failed = |source| Error::Launch { exe: options.exe.clone(), source };
    if init::is_reachable() {
        let args = options.supervisor_args();
        let started = tokio::task::spawn_blocking(move || init::start_supervisor(&args)).await;
        return started.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(|source| Error::Init { source });
    }
    let mut command = tokio::process::Command::new(&options.exe);
    command.args(&options.args).args(options.supervisor_args().to_args());
    command.stdin(std::process::Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(failed)?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let message = if text.trim().is_empty() { output.status.to_string() } else { text.trim().to_owned() };
    Err(Error::LaunchRefused { exe: options.exe.clone(), message })
}
