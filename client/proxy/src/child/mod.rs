//! The ingress and the relay run as children of the supervisor, so that their connections outlive the agent.
//!
//! [`ChildKeeper`] is the agent's side, and [`main`] the child's. The command line of a child is its mode, a file with its
//! configuration in JSON, and the path of the socket where the agent connects.

mod faults;
mod keeper;
mod process;

pub use self::faults::ChildFaults;
pub use self::keeper::{ChildKeeper, Launched, Launcher};
pub use self::process::{drop_privileges, log_to_stderr, main};
