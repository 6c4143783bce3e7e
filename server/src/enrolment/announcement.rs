//! Tells clients when the CAs of the cluster change, so that they renew their certificates, whether their users
//! need tokens, and which nodes are revoked.

use std::sync::Arc;

use orch_http::AccessMode;
use orch_model::enrolment::AgentId;
use orch_proto::v1::Security;
use orch_state::{State, Table};
use orch_tls::KnownAuthorities;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::authorities;
use crate::config::Config;
use crate::consensus::Store;

/// What all client sessions of this server announce.
#[derive(Debug)]
pub struct SecurityAnnouncement {
    current: watch::Sender<Security>,
    /// Apart from the rest, because only nodes in the mesh get it.
    revoked_nodes: watch::Sender<Vec<String>>,
    config: Arc<Config>,
}

impl SecurityAnnouncement {
    pub fn new(state: &State, config: Arc<Config>) -> Self {
        let current = watch::Sender::new(announced(state, config.access_mode(state)));
        Self { current, revoked_nodes: watch::Sender::new(revoked_nodes(state)), config }
    }

    pub fn access_mode(&self, state: &State) -> AccessMode {
        self.config.access_mode(state)
    }

    /// The present announcement, which counts as unseen, and later ones.
    pub fn subscribe(&self) -> watch::Receiver<Security> {
        let mut receiver = self.current.subscribe();
        receiver.mark_changed();
        receiver
    }

    /// The IDs of the nodes whose certificates are revoked.
    pub fn revoked_nodes(&self) -> watch::Receiver<Vec<String>> {
        self.revoked_nodes.subscribe()
    }

    /// Keeps the announcement up to date, until `shutdown`.
    pub async fn follow(self: Arc<Self>, store: Arc<Store>, shutdown: CancellationToken) {
        let mut changes = store.subscribe();
        let mut seen = None;
        loop {
            let state = store.with_unconfirmed();
            let mode = self.access_mode(&state);
            let now = Some((state.table_index(Table::Enrolment), mode));
            if now != seen {
                seen = now;
                send_if_new(&self.current, announced(&state, mode));
                send_if_new(&self.revoked_nodes, revoked_nodes(&state));
            }
            drop(state);
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = changes.recv() => if matches!(changed, Err(RecvError::Closed)) { return },
            }
        }
    }
}

fn send_if_new<T: PartialEq>(sender: &watch::Sender<T>, next: T) {
    sender.send_if_modified(|current| std::mem::replace(current, next) != *current);
}

fn revoked_nodes(state: &State) -> Vec<String> {
    let revoked = state.enrolled_agents().filter(|agent| agent.is_revoked);
    revoked
        .filter_map(|agent| if let AgentId::Client(node) = agent.id { Some(node.to_string()) } else { None })
        .collect()
}

fn announced(state: &State, mode: AccessMode) -> Security {
    let KnownAuthorities { valid, former } = authorities::list_known(state);
    let bytes = |hashes: Vec<[u8; 32]>| hashes.into_iter().map(Vec::from).collect();
    let (requires_tokens, is_private) = mode.flags();
    Security { authorities: bytes(valid), former_authorities: bytes(former), requires_tokens, is_private }
}
