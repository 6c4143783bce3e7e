//! The process between `orch var lock` and its command. It stops the command with everything that it has started.

use std::time::Duration;

use anyhow::{Context as _, bail};
use orch_host::process::descendants;
use rustix::process::{
    Pid, Signal, getpid, getppid, kill_process, set_child_subreaper, set_parent_process_death_signal,
};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::exit::{CommandResult, FAILURE};

/// Ends the command within [`STOP_TIMEOUT`]. The kernel sends it, too, when the holder of the lock is gone.
pub(super) const STOP: Signal = Signal::HUP;

/// Time between the first signal and the end by force. Locks stay taken for longer after their holder's death.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub(crate) struct VarTetheredArgs {
    /// ID of the process that holds the lock
    holder: i32,
    /// The command
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// Runs a command until it ends, or until the holder of the lock is gone. Returns the command's exit code.
pub(super) async fn run(args: VarTetheredArgs) -> CommandResult {
    let mut stop = signal(SignalKind::hangup()).context("cannot handle signals")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle signals")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle signals")?;
    // Processes whose parent has ended stay descendants of this process.
    set_child_subreaper(Some(getpid())).context("cannot watch the command")?;
    set_parent_process_death_signal(Some(STOP)).context("cannot watch the holder of the lock")?;
    if getppid().map(Pid::as_raw_pid) != Some(args.holder) {
        bail!("the process that holds the lock has ended");
    }
    let (name, rest) = args.command.split_first().context("there is no command")?;
    let mut child = Command::new(name).args(rest).spawn().with_context(|| format!("cannot run {name:?}"))?;
    let mut ended = None;
    let mut is_stopping = false;
    let mut kill_at = None;
    loop {
        // Processes that a command leaves behind on purpose keep running, unless the command is stopped.
        if let Some(code) = ended
            && (!is_stopping || running().is_empty())
        {
            return Ok(code);
        }
        tokio::select! {
            status = child.wait(), if ended.is_none() => {
                let code = status.context("cannot wait for the command")?.code();
                ended = Some(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILURE));
            }
            _ = interrupt.recv() => send(Signal::INT),
            _ = terminate.recv() => {
                is_stopping = true;
                send(Signal::TERM);
            }
            _ = stop.recv() => {
                is_stopping = true;
                kill_at.get_or_insert_with(|| Instant::now() + STOP_TIMEOUT);
                send(Signal::TERM);
            }
            () = tokio::time::sleep(CHECK_INTERVAL), if is_stopping => {
                if kill_at.is_some_and(|at| at <= Instant::now()) {
                    send(Signal::KILL);
                }
            }
        }
    }
}

/// The processes of the command.
fn running() -> Vec<Pid> {
    let found = descendants(getpid().as_raw_pid()).unwrap_or_default();
    found.iter().filter(|process| !process.is_dead()).filter_map(|process| Pid::from_raw(process.pid)).collect()
}

fn send(signal: Signal) {
    for process in running() {
        // The process may have ended meanwhile.
        kill_process(process, signal).ok();
    }
}
