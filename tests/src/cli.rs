//! Runs commands and captures their output.

use std::ffi::OsStr;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::wait::try_wait_for;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The binary under test.
///
/// # Panics
///
/// If `ORCH_BIN` is unset or not a file.
pub fn binary() -> PathBuf {
    #[expect(clippy::disallowed_methods, reason = "the one setting of the test harness")]
    let path = std::env::var("ORCH_BIN").unwrap_or_default();
    assert!(!path.is_empty(), "ORCH_BIN is unset: set it to the binary under test, as `make test` does");
    let path = PathBuf::from(path);
    assert!(path.is_file(), "ORCH_BIN is not a file: {}", path.display());
    path
}

/// The command line, connected to one agent.
#[derive(Debug, Clone)]
pub struct Cli {
    address: String,
}

/// Result of a command.
#[derive(Debug, Clone)]
pub struct Output {
    /// The exit code; `None` if a signal killed it.
    pub status: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Cli {
    /// For the agent at `address`, `http://ip:port`.
    pub fn new(address: &str) -> Self {
        Self { address: address.to_owned() }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    /// Prepares `orch` with `args`.
    pub fn command<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new(binary());
        command.args(args).env("ORCH_ADDR", &self.address).env("ORCH_CLI_NO_COLOR", "1");
        command
    }

    /// Runs `orch` with `args`.
    #[track_caller]
    pub fn run<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Output {
        output(&mut self.command(args))
    }

    /// Runs `orch` with `args` and returns its standard output. Fails the test unless the exit code is 0.
    #[track_caller]
    pub fn ok<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> String {
        let output = self.run(args);
        assert_eq!(output.status, Some(0), "{output:?}");
        output.stdout
    }

    /// Waits until the output of a command has all these parts, whatever the spaces between its words.
    #[track_caller]
    pub fn wait_shown(&self, command: &[&str], parts: &[&str]) {
        crate::wait_for(
            &format!("`{}` shows {parts:?}", command.join(" ")),
            std::time::Duration::from_secs(60),
            || {
                let output = self.run(command);
                let words = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
                anyhow::ensure!(parts.iter().all(|part| words.contains(part)), "{}{}", output.stdout, output.stderr);
                Ok(())
            },
        );
    }

    #[track_caller]
    pub fn assert_refused(&self, command: &[&str], reason: &str) {
        let output = self.run(command);
        assert!(output.status == Some(1) && output.stderr.contains(reason), "{command:?}: {output:?}");
    }
}

/// Runs `command` and waits for its exit.
///
/// # Panics
///
/// If it takes longer than a minute.
#[track_caller]
pub fn output(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| panic!("running {command:?}: {error}"));
    let stdout = drain(child.stdout.take());
    let stderr = drain(child.stderr.take());
    let status = wait(&mut child, TIMEOUT);
    if status.is_none() {
        // Fails if the process has exited in the meantime.
        let _exited = child.kill();
    }
    let [stdout, stderr] = [stdout, stderr].map(|thread| thread.join().expect("the reader does not panic"));
    let Some(status) = status else {
        panic!("{command:?} did not exit within {TIMEOUT:?}\nstdout: {stdout}\nstderr: {stderr}");
    };
    Output { status: status.code(), stdout, stderr }
}

/// Waits for the exit of `child`; `None` after `timeout`.
pub(crate) fn wait(child: &mut Child, timeout: Duration) -> Option<std::process::ExitStatus> {
    try_wait_for(timeout, || match child.try_wait() {
        Ok(Some(status)) => Ok(status),
        Ok(None) | Err(_) => Err(()),
    })
    .ok()
}

/// Reads a pipe to its end on another thread, so that the child never blocks on a full one.
fn drain(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            // Output before an error is still useful.
            let _incomplete = pipe.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    })
}
