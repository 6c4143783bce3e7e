//! The other processes that the binary can be: the supervisor, the proxy, a Wasm task and so on.
//!
//! The first argument selects the mode, which is entered before any thread exists:
//!
//! - `supervisor`: the parent of tasks.
//! - `__enter`: the parent of a command that runs inside a task.
//! - `__wasm`: a Wasm task, or its compiler.
//! - `__artifact`: the downloader of artifacts.
//! - `__git`: the process that fetches a source. `__render`, which reads its files, belongs to the commands.
//! - `__ingress`, `__relay`: the proxy and the relay.
//! - `__socket-maker`: the relay's child that enters the networks of allocations.
//! - `__share`: the process that mounts a network share.
//! - `__watchdog`: the process that acts for a dead agent.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context as _;
use orch_supervisor::{AgentCommand, SupervisorArgs, run_as_init, run_supervisor, speak_with_init};

use crate::Edition;

const AGENT: &str = "agent";
/// First argument of the process that supervises the tasks of an agent.
pub(crate) const SUPERVISOR: &str = "supervisor";
/// First argument of an agent that [`run_as_container_init`] started. The descriptor of a socket to process 1 follows,
/// then the agent's own arguments.
const SUPERVISED: &str = "supervised";

/// Runs the helper process that `args` name, and returns its exit code. Returns `None` for a command line of a user;
/// the command line of a supervised agent loses its prefix.
///
/// Helpers fork or drop privileges, so the process must have a single thread.
///
/// # Errors
///
/// If the supervisor or process 1 of a container fails.
pub fn run_helper(args: &mut Vec<OsString>, edition: Edition) -> anyhow::Result<Option<ExitCode>> {
    Ok(Some(match args.first().and_then(|first| first.to_str()) {
        Some(SUPERVISOR) => run_supervisor(SupervisorArgs::parse(args.drain(1..))?)?,
        Some(orch_supervisor::enter::MODE) => orch_supervisor::enter::main(),
        Some(orch_driver_wasm::CHILD) => (edition.wasm.context("this binary was built without Wasm")?.task_main)(),
        Some(orch_fetch::CHILD) => orch_fetch::child_main(),
        Some(orch_fetch::repository::GIT_CHILD) => orch_fetch::repository::git_main(),
        Some(orch_client::watchdog::CHILD) => orch_client::watchdog::child_main(),
        Some(orch_csi::CHILD) => orch_csi::child_main(),
        Some(orch_ingress::CHILD) => orch_ingress::child_main(),
        Some(orch_relay::CHILD) => orch_relay::child_main(),
        Some(orch_relay::SOCKET_MAKER) => orch_relay::socket_maker_main(),
        Some(AGENT) if std::process::id() == 1 => run_as_container_init(std::mem::take(args))?,
        Some(SUPERVISED) => {
            if let Some(fd) = args.get(1).and_then(|fd| fd.to_str()).and_then(|fd| fd.parse().ok()) {
                speak_with_init(fd).context("cannot use the socket to process 1")?;
            }
            args.drain(..args.len().min(2));
            return Ok(None);
        }
        _ => return Ok(None),
    }))
}

/// The arguments with which this agent starts again. The socket to process 1 is not passed on.
pub(crate) fn own_arguments() -> Vec<OsString> {
    let is_supervised = std::env::args_os().nth(1).is_some_and(|first| first == SUPERVISED);
    std::env::args_os().skip(if is_supervised { 3 } else { 1 }).collect()
}

/// Runs the agent as a child of this process, which is process 1 of a container.
///
/// The kernel kills all processes of a container when process 1 ends. With the agent as a child, tasks survive its
/// restart.
fn run_as_container_init(args: Vec<OsString>) -> anyhow::Result<ExitCode> {
    let exe = std::env::current_exe()?;
    Ok(run_as_init(AgentCommand { exe, args, born: SUPERVISED.into() })?)
}
