//! `orch top`: jobs, allocations and nodes, live in the terminal.

mod board;
mod rows;

use std::ffi::OsString;
use std::io::{self, ErrorKind, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use self::board::{Board, Effect, Key};
use self::rows::{Row, View};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::interactive::raw_mode::{self, RawMode};
use crate::terminal;

const REFRESH: Duration = Duration::from_secs(1);

/// The terminal's alternate screen, without cursor and wrapping. Dropping this restores the main screen.
struct FullScreen {
    _raw: RawMode,
}

impl FullScreen {
    fn enter() -> anyhow::Result<Self> {
        let screen = Self { _raw: RawMode::enter()? };
        terminal::raw("\u{1b}[?1049h\u{1b}[?25l\u{1b}[?7l");
        Ok(screen)
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        terminal::raw("\u{1b}[?7h\u{1b}[?25h\u{1b}[?1049l");
    }
}

pub(crate) async fn run(context: &Context) -> CommandResult {
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    ensure!(has_terminal, "`orch top` needs a terminal: `orch job status` prints a list once");
    let mut board = Board::new(View::Jobs);
    board.update(Ok(board.view.read(&context.client).await?));
    // Registered only to learn when input is ready. The terminal stays blocking, as other commands expect it.
    let keyboard = io::stdin().as_fd().try_clone_to_owned().and_then(Receiver::from_owned_fd_unchecked);
    let keyboard = keyboard.context("cannot read the terminal")?;
    // Ctrl+C ends a command that has the terminal, and must not end `orch top` too.
    let _interrupts = signal(SignalKind::interrupt()).context("cannot handle signals")?;
    while let Some(words) = show(context, &mut board, &keyboard).await? {
        if !hand_over(&words, &keyboard).await? {
            terminal::out("\nPress a key to go back.");
            let raw = RawMode::enter()?;
            keys(&keyboard).await?;
            drop(raw);
            terminal::line("");
        }
    }
    Ok(SUCCESS)
}

/// Shows the board until the user quits, or chooses a command.
async fn show(context: &Context, board: &mut Board, keyboard: &Receiver) -> anyhow::Result<Option<Vec<String>>> {
    let mut resized = signal(SignalKind::window_change()).context("cannot handle signals")?;
    let mut terminated = signal(SignalKind::terminate()).context("cannot handle signals")?;
    let _screen = FullScreen::enter()?;
    let mut reading = Box::pin(read(context, board.view.clone(), Duration::ZERO));
    loop {
        let size =
            raw_mode::size().and_then(|size| usize::try_from(size.height).ok().zip(usize::try_from(size.width).ok()));
        let (height, width) = size.unwrap_or((24, usize::MAX));
        let lines: Vec<_> =
            board.render(height, width, context.style).iter().map(|line| terminal::escaped(line)).collect();
        terminal::raw(format!("\u{1b}[H{}\u{1b}[K", lines.join("\u{1b}[K\r\n")));
        tokio::select! {
            rows = &mut reading => {
                board.update(rows);
                reading.set(read(context, board.view.clone(), REFRESH));
            }
            keys = keys(keyboard) => for key in keys? {
                match board.press(key) {
                    Some(Effect::Read) => reading.set(read(context, board.view.clone(), Duration::ZERO)),
                    Some(Effect::Run(words)) => return Ok(Some(words)),
                    Some(Effect::Quit) => return Ok(None),
                    None => {}
                }
            },
            _ = resized.recv() => {}
            _ = terminated.recv() => return Ok(None),
        }
    }
}

async fn read(context: &Context, view: View, after: Duration) -> Result<Vec<Row>, String> {
    tokio::time::sleep(after).await;
    view.read(&context.client).await.map_err(|error| terminal::describe(&error.into()))
}

/// Reads only what has arrived: a waiting read would take a key from the command that gets the terminal next.
async fn keys(keyboard: &Receiver) -> anyhow::Result<Vec<Key>> {
    let mut input = [0; 256];
    loop {
        keyboard.readable().await.context("cannot read the terminal")?;
        let read = keyboard.try_io(|| match rustix::io::ioctl_fionread(keyboard)? {
            0 => Err(ErrorKind::WouldBlock.into()),
            _ => Ok(rustix::io::read(keyboard, &mut input[..])?),
        });
        match read {
            Ok(length) => return Ok(Key::parse(&String::from_utf8_lossy(&input[..length]))),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error).context("cannot read the terminal"),
        }
    }
}

/// Runs a command of orch with this command's general options. Returns whether the user has ended the command, and so
/// has seen its output.
async fn hand_over(words: &[String], keyboard: &Receiver) -> anyhow::Result<bool> {
    let program = std::env::current_exe().context("cannot find the orch binary")?;
    let options = general_options(std::env::args_os().skip(1).collect());
    let mut command = Command::new(program);
    command.args(options).args(words);
    if words.iter().any(|word| word == "-f") {
        return follow_log(&mut command, keyboard).await;
    }
    terminal::line("");
    let succeeded = command.status().await.context("cannot run orch")?.success();
    Ok(succeeded && words.get(1).is_some_and(|verb| verb == "exec"))
}

/// Shows a log until it ends or the user leaves it. Returns whether the user has left.
async fn follow_log(command: &mut Command, keyboard: &Receiver) -> anyhow::Result<bool> {
    let mut interrupts = signal(SignalKind::interrupt()).context("cannot handle signals")?;
    let _keys = RawMode::for_keys()?;
    terminal::line("==> q or Esc goes back");
    let mut child = command.stdin(Stdio::null()).kill_on_drop(true).spawn().context("cannot run orch")?;
    loop {
        tokio::select! {
            biased;
            _ = interrupts.recv() => break,
            pressed = keys(keyboard) => {
                if pressed?.iter().any(|key| matches!(key, Key::Escape | Key::Letter('q'))) {
                    break;
                }
            }
            _ = child.wait() => return Ok(false),
        }
    }
    child.kill().await.context("cannot end the log")?;
    Ok(true)
}

/// The arguments without the command's name. `top` may also be the value of a flag.
fn general_options(mut arguments: Vec<OsString>) -> Vec<OsString> {
    const SWITCHES: [&str; 4] = ["no-color", "force-color", "tls-skip-verify", "insecure"];
    let takes_value =
        |flag: &str| flag.starts_with('-') && !flag.contains('=') && !SWITCHES.contains(&flag.trim_start_matches('-'));
    let is_name =
        |at: &usize| arguments[*at] == "top" && (*at == 0 || !takes_value(&arguments[*at - 1].to_string_lossy()));
    if let Some(at) = (0..arguments.len()).find(is_name) {
        arguments.remove(at);
    }
    arguments
}
