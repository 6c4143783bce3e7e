//! After a start, a server must not answer from a state older than one that it has shown: an old state may lack the
//! entry that secures the cluster.
//!
//! It first applies its log as far as the file `applied` says. If that file may be too low, the server is *behind* until a
//! leader has confirmed its state. Meanwhile it refuses the HTTP API. The election needs valid certificates, so those follow
//! the whole log: see [`Store::with_unconfirmed`].

use std::io;
use std::time::Duration;

use openraft::alias::{EntryOf, LogIdOf};
use openraft::entry::{EntryPayload, RaftEntry as _};
use orch_state::apply;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::Consensus as _;
use super::applied_file::{AppliedFile, AppliedRecord, WriterState};
use super::log_store::LogStore;
use super::node::{RETRY_INTERVAL, RaftNode};
use super::state_machine::StateMachine;
use super::store::Store;
use super::types::TypeConfig;

/// How long a request waits for a server that is behind. That covers the election after a restart of all servers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the state of this server may be shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// The server has started without a cluster. Its state may be shown while it is empty.
    New,
    /// The state may be older than one that was shown, or than the cluster's when this server joined.
    Behind,
    Current,
}

/// Applies the entries that are known to be committed. Returns whether the server has shown no later state. Blocks.
pub(super) fn replay_committed(
    log: &LogStore,
    machine: &StateMachine,
    file: &AppliedFile,
    record: &AppliedRecord,
) -> io::Result<bool> {
    let boot_id = orch_host::process::boot_id()?;
    let mut is_exact = record.is_exact(log.last_log_id()?, boot_id);
    if let Some(applied) = record.applied
        && Some(applied) > machine.last_applied()
    {
        if log.contains(applied)? {
            read_in_pieces(log, machine.last_applied(), applied.index + 1, &mut |entries| machine.replay(entries))?;
        } else {
            // The file is of another log, as in a directory that was copied while its server ran.
            is_exact = false;
        }
    }
    let writer = if is_exact { WriterState::Serving { boot_id: boot_id.to_owned() } } else { WriterState::CatchingUp };
    file.begin(AppliedRecord { applied: machine.last_applied(), writer })?;
    Ok(is_exact)
}

/// Applies the rest of the log to a copy of the state, for [`Store::with_unconfirmed`]. Blocks.
pub(super) fn replay_unconfirmed(log: &LogStore, machine: &StateMachine, store: &Store) -> io::Result<()> {
    let Some(last) = log.last_log_id()? else { return Ok(()) };
    let mut state = (*store.snapshot()).clone();
    read_in_pieces(log, machine.last_applied(), last.index + 1, &mut |entries| {
        for entry in entries {
            let EntryPayload::Normal(proposal) = &entry.payload else { continue };
            let command = proposal.entry().map_err(io::Error::other)?;
            // The applier skips an entry that panics, so such an entry must not prevent the start either.
            drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| apply(&mut state, entry.index(), &command))));
        }
        Ok(())
    })?;
    store.set_unconfirmed(state, last.index);
    Ok(())
}

/// Passes the entries between `after` and index `end` to `take`, so few at a time that a long log needs no more memory.
fn read_in_pieces(
    log: &LogStore,
    after: Option<LogIdOf<TypeConfig>>,
    end: u64,
    take: &mut dyn FnMut(Vec<EntryOf<TypeConfig>>) -> io::Result<()>,
) -> io::Result<()> {
    let mut next = after.map_or(0, |id| id.index + 1);
    while next < end {
        let entries = log.piece(next, end)?;
        next += entries.len() as u64;
        take(entries)?;
    }
    Ok(())
}

impl RaftNode {
    /// Waits for a leader to confirm this server's state, unless it is current already.
    pub async fn catch_up(&self, shutdown: CancellationToken) {
        let freshness = *self.freshness.borrow();
        match freshness {
            Freshness::Current => return,
            Freshness::Behind => info!("this server does not know how far its log is committed: waiting for a leader"),
            Freshness::New => {}
        }
        if shutdown.run_until_cancelled(self.wait_for_confirmation()).await.is_none() {
            return;
        }
        if let Err(error) = orch_host::process::boot_id().and_then(|boot_id| self.applied_file.caught_up(boot_id)) {
            warn!(%error, "cannot record that this server has caught up: its next start needs a leader");
        }
        self.store().clear_unconfirmed();
        self.freshness.send_replace(Freshness::Current);
    }

    async fn wait_for_confirmation(&self) {
        let mut leadership = self.leadership.subscribe();
        loop {
            // Fails only without a sender, which this node has.
            drop(leadership.wait_for(|now| now.leader.is_some()).await);
            if self.read_barrier().await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Whether this server's state may be shown. If not, it waits a few seconds for that.
    pub async fn may_show_state(&self) -> bool {
        let freshness = *self.freshness.borrow();
        if freshness == Freshness::Current || (freshness == Freshness::New && self.store().applied() == 0) {
            return true;
        }
        let mut changes = self.freshness.subscribe();
        let current = changes.wait_for(|now| *now == Freshness::Current);
        tokio::time::timeout(CATCH_UP_TIMEOUT, current).await.is_ok()
    }
}
