//! Connects the user's terminal to a command that runs inside a task.

mod escape_sequence;
pub(crate) mod raw_mode;

use std::io::{self, ErrorKind, IsTerminal as _, Write};
use std::time::Duration;

use anyhow::{Context as _, bail};
use orch_api::client::{Exec, ExecReader, ExecWriter};
use orch_api::exec::PIECE_BYTES;
use orch_api::{ExecInput, ExecOutput, ExecPiece};
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval};

use crate::exit::{CommandResult, FAILURE, SUCCESS};
use escape_sequence::{EscapeDetector, Filtered};
use raw_mode::RawMode;

/// Interval of empty messages that keep the connection open.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

// Options of commands that run something inside a task.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct InteractiveArgs {
    /// Pass standard input to the command
    #[arg(short = 'i', value_name = "bool", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    input: bool,
    /// Allocate a terminal for the command [default: if this command runs in a terminal]
    #[arg(short = 't', value_name = "bool", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    terminal: Option<bool>,
    /// Short for -i -t
    #[arg(long = "it", alias = "ti", hide = true)]
    both: bool,
    /// At the start of a line, this character and a dot end the session; none turns that off
    #[arg(short = 'e', value_name = "character", default_value = "~")]
    escape: String,
}

/// The options of one session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionOptions {
    input: bool,
    /// Whether the command gets a terminal of its own.
    pub(crate) tty: bool,
    escape: Option<u8>,
}

impl InteractiveArgs {
    /// The options of the session. Fails if the flags contradict each other.
    pub(crate) fn session(&self) -> anyhow::Result<SessionOptions> {
        self.session_at(io::stdin().is_terminal() && io::stdout().is_terminal())
    }

    fn session_at(&self, at_terminal: bool) -> anyhow::Result<SessionOptions> {
        let input = self.input || self.both;
        let tty = if self.both { true } else { self.terminal.unwrap_or(at_terminal && input) };
        if tty && !input {
            bail!("-t needs -i: a terminal cannot be used without input");
        }
        let escape = match self.escape.as_bytes() {
            b"none" => None,
            [one] => Some(*one),
            _ => bail!("-e must be one ASCII character or none, not {:?}", self.escape),
        };
        Ok(SessionOptions { input, tty, escape: escape.filter(|_| tty) })
    }
}

impl SessionOptions {
    /// A session with input and without an escape character. Without `tty`, it has a terminal if this command has one.
    pub(crate) fn with_input(tty: Option<bool>) -> Self {
        let tty = tty.unwrap_or_else(|| io::stdin().is_terminal() && io::stdout().is_terminal());
        Self { input: true, tty, escape: None }
    }

    /// Forwards input and output until the command ends. Returns its exit code.
    pub(crate) async fn run(self, exec: Exec) -> CommandResult {
        let raw = if self.tty && io::stdin().is_terminal() { Some(RawMode::enter()?) } else { None };
        let Exec { input, output } = exec;
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle signals")?;
        let mut terminate = signal(SignalKind::terminate()).context("cannot handle signals")?;
        let ended = tokio::select! {
            ended = copy_output(output) => ended,
            ended = self.copy_input(input) => ended,
            _ = interrupt.recv() => Ok(FAILURE),
            _ = terminate.recv() => Ok(FAILURE),
        };
        drop(raw);
        ended
    }

    /// Forwards input and changes of the terminal's size. Returns only if the user ends the session, not at the end of
    /// the input.
    async fn copy_input(self, mut writer: ExecWriter) -> CommandResult {
        let mut stdin = self.input.then(tokio::io::stdin);
        if stdin.is_none() {
            writer.send(&piece(ExecPiece::end())).await?;
        }
        let mut resized = signal(SignalKind::window_change()).context("cannot handle signals")?;
        self.send_size(&mut writer).await?;
        let mut escape = EscapeDetector::new(self.escape);
        let mut heartbeat = interval(HEARTBEAT_INTERVAL);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            let read = async {
                match &mut stdin {
                    Some(open) => open.read(&mut buffer).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                read = read => {
                    let length = read.context("cannot read standard input")?;
                    if length == 0 {
                        stdin = None;
                        writer.send(&piece(ExecPiece::end())).await?;
                        continue;
                    }
                    let Filtered { forwarded, is_end } = escape.filter(buffer.get(..length).unwrap_or_default());
                    if !forwarded.is_empty() {
                        writer.send(&piece(ExecPiece::data(forwarded))).await?;
                    }
                    if is_end {
                        return Ok(FAILURE);
                    }
                }
                () = window_changed(&mut resized) => self.send_size(&mut writer).await?,
                _ = heartbeat.tick() => writer.send(&ExecInput::default()).await?,
            }
        }
    }

    /// Sends the size of the terminal, if the command has one.
    async fn send_size(self, writer: &mut ExecWriter) -> anyhow::Result<()> {
        if self.tty
            && let Some(tty_size) = raw_mode::size()
        {
            writer.send(&ExecInput { tty_size: Some(tty_size), ..ExecInput::default() }).await?;
        }
        Ok(())
    }
}

fn piece(piece: ExecPiece) -> ExecInput {
    ExecInput { stdin: Some(piece), ..ExecInput::default() }
}

async fn window_changed(resized: &mut Signal) {
    if resized.recv().await.is_none() {
        std::future::pending().await
    }
}

/// Prints the command's output until it ends. Returns its exit code.
async fn copy_output(mut reader: ExecReader) -> CommandResult {
    loop {
        let ExecOutput { stdout, stderr, exited, result } = reader.next().await?;
        let written = stdout
            .map_or(Ok(()), |piece| write(io::stdout().lock(), &piece))
            .and_then(|()| stderr.map_or(Ok(()), |piece| write(io::stderr().lock(), &piece)));
        match written {
            Ok(()) => {}
            // The reader, such as `head`, needs no more output.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(SUCCESS),
            Err(error) => return Err(error).context("cannot print the output of the command"),
        }
        if exited {
            return Ok(exit_code(result.unwrap_or_default().exit_code));
        }
    }
}

fn write(mut to: impl Write, piece: &ExecPiece) -> io::Result<()> {
    to.write_all(&piece.data.0)?;
    to.flush()
}

/// The command's exit code, or 1 if it does not fit into the exit code of a process.
fn exit_code(code: i32) -> u8 {
    u8::try_from(code).unwrap_or(FAILURE)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: InteractiveArgs,
    }

    #[test]
    fn a_terminal_is_allocated_if_the_user_has_one_and_never_without_input() {
        let session = |flags: &[&str], at_terminal| {
            let line = Line::parse_from([&["exec"], flags].concat());
            line.args.session_at(at_terminal).map(|SessionOptions { input, tty, escape }| (input, tty, escape))
        };
        assert_eq!(session(&[], true).unwrap(), (true, true, Some(b'~')));
        assert_eq!(session(&[], false).unwrap(), (true, false, None));
        assert_eq!(session(&["-i=false"], true).unwrap(), (false, false, None));
        assert_eq!(session(&["-t=false"], true).unwrap(), (true, false, None));
        assert_eq!(session(&["-i", "-t", "-e=^"], false).unwrap(), (true, true, Some(b'^')));
        assert_eq!(session(&["--it", "-e=none"], false).unwrap(), (true, true, None));
        assert!(session(&["-i=false", "-t"], true).is_err());
        assert!(session(&["-e=ab"], true).is_err());
    }

    #[test]
    fn exit_codes_above_255_become_1() {
        assert_eq!([0, 3, 255, 256, -1].map(exit_code), [0, 3, 255, 1, 1]);
    }
}
