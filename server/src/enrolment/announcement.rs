//! Tells clients when the CAs of the cluster change, so that they renew their certificates, and whether their users
//! need tokens.

use std::sync::Arc;

use orch_model::StateIndex;
use orch_proto::v1::Security;
use orch_state::{State, Table};
use orch_tls::KnownAuthorities;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::authorities;
use crate::consensus::Store;

/// What all client sessions of this server announce.
#[derive(Debug)]
pub struct SecurityAnnouncement {
    current: watch::Sender<Security>,
    /// Whether access control is on by the configuration of this server.
    requires_tokens: bool,
}

impl SecurityAnnouncement {
    pub fn new(state: &State, requires_tokens: bool) -> Self {
        Self { current: watch::Sender::new(announced(state, requires_tokens)), requires_tokens }
    }

    /// Whether access control is on.
    pub fn requires_tokens(&self) -> bool {
        self.current.borrow().requires_tokens
    }

    /// The present announcement, which counts as unseen, and later ones.
    pub fn subscribe(&self) -> watch::Receiver<Security> {
        let mut receiver = self.current.subscribe();
        receiver.mark_changed();
        receiver
    }

    /// Keeps the announcement up to date, until `shutdown`.
    pub async fn follow(self: Arc<Self>, store: Arc<Store>, shutdown: CancellationToken) {
        let mut changes = store.subscribe();
        let mut seen = StateIndex(0);
        loop {
            let state = store.snapshot();
            let index = state.table_index(Table::Enrolment);
            if index != seen {
                seen = index;
                let next = announced(&state, self.requires_tokens);
                self.current.send_if_modified(|current| {
                    let is_new = *current != next;
                    *current = next;
                    is_new
                });
            }
            drop(state);
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = changes.recv() => if matches!(changed, Err(RecvError::Closed)) { return },
            }
        }
    }
}

fn announced(state: &State, requires_tokens: bool) -> Security {
    let KnownAuthorities { valid, former } = authorities::list_known(state);
    let bytes = |hashes: Vec<[u8; 32]>| hashes.into_iter().map(Vec::from).collect();
    let requires_tokens = requires_tokens || state.is_closed();
    Security { authorities: bytes(valid), former_authorities: bytes(former), requires_tokens }
}
