//! The trial of a new agent binary: the previous binary watches it as its parent process.
//!
//! The new agent's standard input is a socket. The agent writes a byte there twice a second, and stops when the socket
//! is closed. Binaries of different versions speak this protocol with each other, so it never changes.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream as BlockingStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use anyhow::Context as _;
use orch_driver_upgrade::TrialFailure;
use rustix::process::{Pid, kill_process, kill_process_group};
use sd_notify::NotifyState;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, sleep_until};

use crate::signals::{Signal, Signals};
use crate::systemd::notify;

const CONNECTED: u8 = b'c';
const DISCONNECTED: u8 = b'd';
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Silence after which an agent that had started counts as hung. Servers give up its node soon after.
const SILENCE: Duration = Duration::from_secs(5);
/// Time with a server after which a binary is confirmed.
const PROOF_TIME: Duration = Duration::from_secs(10);
/// Time for the new agent to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How a trial has ended. The new agent has exited in each case.
#[derive(Debug)]
pub(crate) enum TrialEnd {
    Decided(Result<(), TrialFailure>),
    /// A signal has stopped the agent. The trial begins again at the next start.
    Stopped,
}

/// Runs the new agent until it is confirmed or has failed. The agent has `timeout` to reach a server.
pub(crate) fn watch(command: &mut Command, timeout: Duration) -> anyhow::Result<TrialEnd> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the async runtime")?.block_on(async {
        let mut signals = Signals::install().context("cannot handle signals")?;
        let (ours, theirs) = BlockingStream::pair().context("cannot create a socket")?;
        let mut reports = asynchronous(ours).context("cannot create a socket")?;
        // The service manager listens only to this process.
        let mut child = match command.stdin(OwnedFd::from(theirs)).env_remove("NOTIFY_SOCKET").process_group(0).spawn()
        {
            Ok(child) => child,
            Err(error) => return Ok(TrialEnd::Decided(Err(TrialFailure::Crashed(format!("it cannot run: {error}"))))),
        };
        notify(&[NotifyState::Ready]);
        let pid = Pid::from_child(&child);
        let end = tokio::select! {
            // First, because service managers may signal both processes.
            biased;
            () = forward_signals(&mut signals, pid) => {
                drop(exited(&mut child).await);
                return Ok(TrialEnd::Stopped);
            }
            status = exited(&mut child) => Err(TrialFailure::Crashed(format!("it ended with {}", status?))),
            result = judge(&mut reports, timeout) => result,
        };
        drop(reports);
        let patience = if end == Err(TrialFailure::Hung) { Duration::ZERO } else { STOP_TIMEOUT };
        if tokio::time::timeout(patience, exited(&mut child)).await.is_err() {
            child.kill().and_then(|()| child.wait()).context("cannot kill the new agent")?;
        }
        if end.is_err() {
            // Kills the agent's helper processes. The supervisor of tasks has a session of its own.
            let _none_is_left = kill_process_group(pid, rustix::process::Signal::KILL);
        }
        Ok(TrialEnd::Decided(end))
    })
}

async fn judge(reports: &mut UnixStream, timeout: Duration) -> Result<(), TrialFailure> {
    let mut proof = TrialProgress::begin(Instant::now(), timeout);
    let mut deadline = Instant::now() + timeout;
    loop {
        let report = tokio::select! {
            // After the end of the stream the process exits, or hangs.
            Ok(report) = reports.read_u8() => report,
            () = sleep_until(deadline) => return Err(TrialFailure::Hung),
        };
        deadline = Instant::now() + SILENCE;
        if let Some(verdict) = proof.step(Instant::now(), report) {
            return verdict;
        }
    }
}

/// Adds up the time that the new agent has had a server. A link that breaks meanwhile only delays the verdict.
struct TrialProgress {
    timeout: Duration,
    /// When the trial fails without a further connection, and why.
    gives_up: (Instant, TrialFailure),
    /// The time of the last report, if the agent had a server then.
    connected_at: Option<Instant>,
    connected_for: Duration,
}

impl TrialProgress {
    fn begin(now: Instant, timeout: Duration) -> Self {
        Self {
            timeout,
            gives_up: (now + timeout, TrialFailure::NoServer),
            connected_at: None,
            connected_for: Duration::ZERO,
        }
    }

    fn step(&mut self, now: Instant, report: u8) -> Option<Result<(), TrialFailure>> {
        if report != CONNECTED {
            self.connected_at = None;
            let (deadline, failure) = &self.gives_up;
            return (now >= *deadline).then(|| Err(failure.clone()));
        }
        // A connection that lasts for one report only is no progress, or the trial might never end.
        self.connected_for += now - self.connected_at.replace(now)?;
        self.gives_up = (now + self.timeout, TrialFailure::LostServer);
        (self.connected_for >= PROOF_TIME).then_some(Ok(()))
    }
}

/// Forwards signals, and returns after a signal that stops the agent.
async fn forward_signals(signals: &mut Signals, agent: Pid) {
    loop {
        let signal = signals.next().await;
        let raw = match signal {
            Signal::Interrupt => rustix::process::Signal::INT,
            Signal::Terminate => rustix::process::Signal::TERM,
            Signal::Hangup => rustix::process::Signal::HUP,
        };
        let _has_exited = kill_process(agent, raw);
        if signal != Signal::Hangup {
            return;
        }
    }
}

async fn exited(child: &mut Child) -> io::Result<ExitStatus> {
    loop {
        match child.try_wait()? {
            Some(status) => return Ok(status),
            None => sleep(EXIT_POLL_INTERVAL).await,
        }
    }
}

/// The new agent's side: reports until the watchdog ends the trial.
pub(crate) async fn report(is_connected: impl Fn() -> bool) -> io::Result<()> {
    let mut watchdog = asynchronous(io::stdin().as_fd().try_clone_to_owned()?.into())?;
    loop {
        watchdog.write_u8(if is_connected() { CONNECTED } else { DISCONNECTED }).await?;
        if tokio::time::timeout(REPORT_INTERVAL, watchdog.read_u8()).await.is_ok() {
            return Ok(());
        }
    }
}

fn asynchronous(stream: BlockingStream) -> io::Result<UnixStream> {
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after one report a second, with a timeout of 5 s.
    fn verdict(reports: &str) -> Option<Result<(), TrialFailure>> {
        let begun = Instant::now();
        let mut proof = TrialProgress::begin(begun, Duration::from_secs(5));
        (1..).zip(reports.bytes()).find_map(|(second, report)| proof.step(begun + Duration::from_secs(second), report))
    }

    #[test]
    fn short_outages_only_delay_the_confirmation() {
        assert_eq!(verdict("ddccccccddddccccc"), None);
        assert_eq!(verdict("ddccccccddddcccccc"), Some(Ok(())));
    }

    #[test]
    fn a_lost_server_is_told_from_one_that_was_never_reached() {
        assert_eq!(verdict("dcdcd"), Some(Err(TrialFailure::NoServer)));
        assert_eq!(verdict("dccddddd"), Some(Err(TrialFailure::LostServer)));
    }

    #[test]
    fn the_children_of_a_failed_agent_are_killed() {
        let (output, writer) = io::pipe().unwrap();
        let end = watch(Command::new("sh").args(["-c", "(sleep 60; echo alive) & exit 3"]).stdout(writer), PROOF_TIME);
        assert!(matches!(end, Ok(TrialEnd::Decided(Err(_)))), "{end:?}");
        assert_eq!(io::read_to_string(output).unwrap(), "");
    }
}
