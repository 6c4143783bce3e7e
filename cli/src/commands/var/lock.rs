//! `orch var lock`.

use std::io::IsTerminal as _;
use std::process::ExitStatus;

use anyhow::{Context as _, bail};
use orch_api::Variable;
use orch_api::client::{LockOperation, VariableWritten};
use orch_api::variable::VariableLock;
use orch_model::Nanos;
use orch_model::variable::DEFAULT_LOCK_TIME;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use super::spec;
use super::tethered::STOP;
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct VarLockArgs {
    /// Path of the variable; it is created if it does not exist
    path: String,
    /// The command, which is stopped if the lock is lost
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    /// How long the lock is valid if this process dies, from 10s to 24h
    #[arg(long, value_name = "duration", default_value_t = DEFAULT_LOCK_TIME)]
    ttl: Nanos,
    /// How long nobody can acquire the lock after it has expired
    #[arg(long, value_name = "duration", default_value_t = DEFAULT_LOCK_TIME)]
    delay: Nanos,
    /// Run the command in a shell
    #[arg(long, value_name = "bool", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    shell: bool,
    /// Fail at once if someone else holds the lock
    #[arg(long)]
    early_return: bool,
    /// How often a failed request is repeated
    #[arg(long, value_name = "number", default_value_t = 5)]
    max_retry: u32,
    /// Pause between attempts
    #[arg(long, value_name = "duration", default_value = "1s")]
    backoff: Nanos,
    /// Report what happens to the lock on standard error
    #[arg(long)]
    verbose: bool,
}

pub(super) async fn run(context: &Context, args: VarLockArgs) -> CommandResult {
    let (namespace, path) = spec::split_path(&args.path)?;
    let holder = Holder { context: context.in_namespace(&namespace), path, args };
    let Some(lock) = holder.acquire().await? else { return Ok(FAILURE) };
    holder.report("lock acquired");
    let ended = holder.run_command(&lock).await;
    // The lock is released after an error too, so that other callers need not wait for it to expire.
    if let Err(error) = holder.request(&lock, LockOperation::Release).await {
        terminal::err(format!("the lock was not released, and will expire: {}", terminal::describe(&error)));
    }
    holder.report("lock released");
    Ok(if ended?.success() { SUCCESS } else { FAILURE })
}

struct Holder {
    context: Context,
    path: String,
    args: VarLockArgs,
}

impl Holder {
    fn report(&self, message: &str) {
        if self.args.verbose {
            terminal::err(format!("{}: {message}", self.path));
        }
    }

    /// Waits for the lock. `None` if another caller holds it and the caller does not want to wait.
    async fn acquire(&self) -> anyhow::Result<Option<VariableLock>> {
        let wanted = VariableLock { id: String::new(), ttl: self.args.ttl, lock_delay: self.args.delay };
        let mut reported = false;
        loop {
            match self.request(&wanted, LockOperation::Acquire).await? {
                VariableWritten::Done(variable) => {
                    return variable.lock.context("the server returned no lock").map(Some);
                }
                VariableWritten::Conflict(_) if self.args.early_return => {
                    terminal::err(format!("variable {:?} is locked by someone else", self.path));
                    return Ok(None);
                }
                VariableWritten::Conflict(_) => {
                    if !reported {
                        self.report("waiting for the lock, which someone else holds");
                    }
                    reported = true;
                    tokio::time::sleep(self.args.backoff.to_std()).await;
                }
            }
        }
    }

    /// Sends a request about the lock, and repeats it if it fails.
    async fn request(&self, lock: &VariableLock, operation: LockOperation) -> anyhow::Result<VariableWritten> {
        let variable = Variable { path: self.path.clone(), lock: Some(lock.clone()), ..Variable::default() };
        let mut attempts = 0;
        loop {
            match self.context.client.lock_variable(&variable, operation).await {
                Ok(written) => return Ok(written),
                Err(error) if error.is_refusal() || attempts >= self.args.max_retry => return Err(error.into()),
                Err(_) => attempts += 1,
            }
            tokio::time::sleep(self.args.backoff.to_std()).await;
        }
    }

    /// Runs the command and renews the lock until it ends. Stops the command if the lock is lost.
    async fn run_command(&self, lock: &VariableLock) -> anyhow::Result<ExitStatus> {
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle signals")?;
        let mut terminate = signal(SignalKind::terminate()).context("cannot handle signals")?;
        let mut child = self.start()?;
        let pause = self.args.ttl.to_std() * 7 / 10;
        let mut renew_at = Instant::now() + pause;
        loop {
            tokio::select! {
                ended = child.wait() => return ended.context("cannot wait for the command"),
                // A terminal sends it to all its processes.
                _ = interrupt.recv() => if !std::io::stdin().is_terminal() { forward(&child, Signal::INT) },
                _ = terminate.recv() => forward(&child, Signal::TERM),
                renewed = self.renew(lock, renew_at) => match renewed {
                    Ok(()) => renew_at = Instant::now() + pause,
                    Err(error) => {
                        forward(&child, STOP);
                        child.wait().await.context("cannot wait for the command")?;
                        return Err(error.context("the lock was lost, so the command was stopped"));
                    }
                },
            }
        }
    }

    async fn renew(&self, lock: &VariableLock, at: Instant) -> anyhow::Result<()> {
        tokio::time::sleep_until(at).await;
        // Without an answer for the rest of its time to live, the lock has expired.
        let left = self.args.ttl.to_std() * 3 / 10;
        match tokio::time::timeout(left, self.request(lock, LockOperation::Renew)).await {
            Ok(Ok(VariableWritten::Done(_))) => Ok(()),
            Ok(Ok(VariableWritten::Conflict(_))) => bail!("it has expired"),
            Ok(Err(error)) => Err(error),
            Err(_) => bail!("the agent did not answer in time"),
        }
    }

    fn start(&self) -> anyhow::Result<Child> {
        let words = &self.args.command;
        let exe = std::env::current_exe().context("cannot find the path of the orch binary")?;
        let mut command = Command::new(exe);
        command.args(["var", "tethered", &std::process::id().to_string(), "--"]);
        if self.args.shell {
            command.args(["/bin/sh", "-c", &words.join(" ")]);
        } else {
            command.args(words);
        }
        command.spawn().with_context(|| format!("cannot run {:?}", words[0]))
    }
}

/// Passes a signal on to the command, unless that has ended.
fn forward(child: &Child, signal: Signal) {
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid
        && let Err(error) = kill_process(pid, signal)
    {
        terminal::err(format!("cannot send a signal to the command: {error}"));
    }
}
