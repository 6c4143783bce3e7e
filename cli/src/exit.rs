//! Exit codes of the commands.

/// Exit code of a command, or an error that is printed before the command exits with [`FAILURE`].
pub(crate) type CommandResult = anyhow::Result<u8>;

pub(crate) const SUCCESS: u8 = 0;
pub(crate) const FAILURE: u8 = 1;
/// `job plan`: running the job would create or destroy allocations.
pub(crate) const PLAN_HAS_CHANGES: u8 = 1;
/// `job plan` failed. For this command, 1 means [`PLAN_HAS_CHANGES`].
pub(crate) const PLAN_FAILED: u8 = 255;
/// The scheduler could not place all allocations.
pub(crate) const NOT_PLACED: u8 = 2;
/// There is no such command; shells use the same code.
pub(crate) const UNKNOWN_COMMAND: u8 = 127;
/// The job that `job dispatch -wait` has waited for has failed, or was stopped.
pub(crate) const JOB_FAILED: u8 = 2;
/// `intention check` or `mesh check` has found that a call is denied or fails.
pub(crate) const CALL_FAILS: u8 = 2;
/// `migrate` has left something behind.
pub(crate) const NOT_ALL_MIGRATED: u8 = 2;
/// Ctrl-C has ended `compose up`, `compose run` or `kube apply`; shells use the same code.
pub(crate) const INTERRUPTED: u8 = 130;
