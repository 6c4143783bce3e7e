//! The supervisor process: two threads, no async runtime.
//!
//! - `daemon` starts the process and creates its socket; `init` does so in process 1 of a container; `upgrade` replaces
//!   the program.
//! - `supervisor` is the event loop of the main thread, which forks, reaps and replies, and never touches a disk.
//!   `requests` handles the agent's requests, `tasks` has the state of tasks, and `killing` ends them.
//! - `spawn` leads from fork to exec. `slots` makes that cheap, `network` and `sandbox` set up the namespaces of a task,
//!   and `reaper` is its process 1.
//! - `pump` is the second thread, which writes `log_file`s.

mod connection;
mod daemon;
mod descriptor;
mod init;
mod killing;
mod log_file;
mod network;
mod peek;
mod pump;
mod reaper;
mod requests;
mod run_error;
mod sandbox;
mod slots;
mod spawn;
mod supervisor;
mod tasks;
mod upgrade;

pub use daemon::run_supervisor;
pub use init::{AgentCommand, run_as_init};
pub use run_error::RunError;
