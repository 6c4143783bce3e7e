//! `orch alloc …`.

mod checks;
pub(crate) mod exec;
pub(crate) mod follow;
pub(crate) mod fs;
mod hold;
pub(crate) mod logs;
mod pause;
mod port_forward;
mod restart;
mod signal;
pub(crate) mod status;
mod stop;
pub(crate) mod target;
mod why;

use clap::Subcommand;

use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum AllocCommand {
    /// Show the status of an allocation, or list all
    #[command(aliases = ["list", "ls"])]
    Status(status::AllocStatusArgs),
    /// Explain the state of an allocation, and the choice of its node
    Why(why::AllocWhyArgs),
    /// Show the results of health checks
    Checks(checks::AllocChecksArgs),
    /// Show the logs of a task
    Logs(logs::AllocLogsArgs),
    /// List and show files of an allocation
    Fs(fs::AllocFsArgs),
    /// Stop an allocation; the scheduler replaces it
    Stop(stop::AllocStopArgs),
    /// Restart tasks of an allocation on the same node
    Restart(restart::AllocRestartArgs),
    /// Hold off restarts and updates of tasks for a while
    Hold(hold::AllocHoldArgs),
    /// Pause or run a task regardless of its schedule
    Pause(pause::AllocPauseArgs),
    /// Send a signal to tasks of an allocation
    Signal(signal::AllocSignalArgs),
    /// Run a command inside a task
    Exec(exec::AllocExecArgs),
    /// Forward local ports to an allocation until interrupted
    PortForward(port_forward::AllocPortForwardArgs),
}

pub(crate) async fn run(context: &Context, command: AllocCommand) -> CommandResult {
    match command {
        AllocCommand::Status(args) => status::run(context, args).await,
        AllocCommand::Why(args) => why::run(context, args).await,
        AllocCommand::Checks(args) => checks::run(context, args).await,
        AllocCommand::Logs(args) => logs::run(context, args).await,
        AllocCommand::Fs(args) => fs::run(context, args).await,
        AllocCommand::Stop(args) => stop::run(context, args).await,
        AllocCommand::Restart(args) => restart::run(context, args).await,
        AllocCommand::Hold(args) => hold::run(context, args).await,
        AllocCommand::Pause(args) => pause::run(context, args).await,
        AllocCommand::Signal(args) => signal::run(context, args).await,
        AllocCommand::Exec(args) => exec::run(context, args).await,
        AllocCommand::PortForward(args) => port_forward::run(context, args).await,
    }
}
