//! Saving and restoring backups of the state.

use async_trait::async_trait;

use super::{Backup, Consistency};
use crate::Body;
use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait Backups {
    /// Creates a backup of the state.
    async fn save_snapshot(&self, consistency: Consistency) -> Result<Backup, Error>;

    /// Replaces the state by the backup in the body.
    ///
    /// Errors: `Invalid` for an incomplete or damaged backup; `Unavailable` while some servers do not support the command.
    async fn restore_snapshot(&self, backup: Body) -> Result<(), Error>;
}
