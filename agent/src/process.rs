//! The process of an agent: how it was started, and why it starts again.

use orch_host::limits::OriginalLimits;

use crate::edition::Edition;
use crate::launch::Launch;

/// Why an agent starts itself anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restart {
    /// A new binary awaits its trial.
    Upgrade,
    /// Another machine runs with the node's identity.
    NewIdentity,
}

/// Facts about the process that the parts of an agent need.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) edition: Edition,
    pub(crate) launch: Launch,
    pub(crate) limits: OriginalLimits,
}
