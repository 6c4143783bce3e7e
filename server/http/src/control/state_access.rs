//! Reading the replicated state, waiting for changes, and proposing commands.

use async_trait::async_trait;
use orch_model::StateIndex;
use orch_state::{Command, Committed};
use tokio::time::Instant;

use super::{Consistency, Scope, View};
use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait StateAccess {
    /// Fails while this server's state may be older than one that it has shown, as after a power failure. Such a state may
    /// not say that requests need a token.
    ///
    /// Errors: `Unavailable`, after a few seconds of waiting for a leader.
    async fn ensure_caught_up(&self) -> Result<(), Error>;

    /// Takes a snapshot of the state.
    ///
    /// Errors: `NotLeader` for a linearizable read without a leader.
    async fn view(&self, consistency: Consistency) -> Result<View, Error>;

    /// Waits until the index of one of `scopes` exceeds `after`, but no longer than until `deadline`.
    ///
    /// It misses no change between the caller's last view and the call, because it compares the indexes after it has
    /// registered for changes. It also returns when a backup has been restored, or the server shuts down.
    async fn wait(&self, scopes: &[Scope], after: StateIndex, deadline: Instant);

    /// Proposes a command to the leader, and returns once this server's own state contains the result.
    ///
    /// The command is applied at most once, also if the leader is lost meanwhile. If the state rejects it, the error has
    /// the matching kind. Other errors are `NotLeader`, `Unavailable` and `TooMany`.
    async fn propose(&self, command: Command) -> Result<Committed, Error>;
}
