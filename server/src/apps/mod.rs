//! The leader's half of GitOps. `orch_apps` decides; this fetches, proposes and creates volumes.
//!
//! Each source has two loops of its own, which meet only in the state: `fetching` stores commits, and `writing` makes
//! the jobs follow them. So a repository that hangs delays neither healing nor another source.

mod audit;
mod fetching;
mod volumes;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::StateIndex;
use orch_model::gitops::{GitSource, SourceKey};
use orch_state::commands::AdvanceSource;
use orch_state::{Command, OLDEST_SHARED_RULES, Scope, State, Table};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::consensus::{Consensus as _, ConsensusError};
use crate::control_plane::ServerControlPlane;
use crate::leader::while_leading;

/// One source with one set of settings, in one term.
#[derive(Clone)]
struct SourceRunner {
    server: Arc<ServerControlPlane>,
    term: u64,
    key: SourceKey,
    configured: StateIndex,
}

/// Follows all sources whenever this server leads, until `shutdown`.
pub(crate) async fn run(server: Arc<ServerControlPlane>, shutdown: CancellationToken) {
    let lead = |term, mut leadership: tokio::sync::watch::Receiver<crate::consensus::Leadership>| {
        let server = &server;
        let shutdown = &shutdown;
        async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                _ = leadership.wait_for(|now| !now.is_self || now.term != term) => {}
                () = supervise(server, term) => {}
            }
        }
    };
    while_leading(server.node.leadership(), &shutdown, lead).await;
}

/// Keeps a runner for each source that is not paused. New settings end the fetch for the former ones.
async fn supervise(server: &Arc<ServerControlPlane>, term: u64) {
    let store = server.node.store();
    store.wait_rules(OLDEST_SHARED_RULES).await;
    // Decisions need all that earlier leaders have committed.
    while server.node.read_barrier().await.is_err() {
        tokio::time::sleep(writing::RETRY_AFTER).await;
    }
    let mut runners = BTreeMap::new();
    loop {
        let state = store.snapshot();
        let mut former = std::mem::take(&mut runners);
        for source in state.sources().filter(|source| !source.is_paused) {
            let id = (source.key.clone(), source.configured);
            let runner = former.remove(&id).unwrap_or_else(|| {
                let runner = SourceRunner {
                    server: Arc::clone(server),
                    term,
                    key: source.key.clone(),
                    configured: source.configured,
                };
                AbortOnDropHandle::new(tokio::spawn(async move {
                    tokio::join!(fetching::run(&runner), writing::run(&runner))
                }))
            });
            runners.insert(id, runner);
        }
        let seen = state.highest_scope_index();
        drop((state, former));
        store.changed(&[Scope::Table(Table::Sources)], seen).await;
    }
}

impl SourceRunner {
    /// The state and the source in it. It waits while the source has other settings, or is paused or gone.
    async fn read(&self) -> (Arc<State>, Arc<GitSource>) {
        loop {
            let state = self.server.node.store().snapshot();
            let source =
                state.source(&self.key).filter(|source| source.configured == self.configured && !source.is_paused);
            if let Some(source) = source.cloned() {
                return (state, source);
            }
            // The supervisor may not see a short pause, and so keeps this runner.
            let seen = state.highest_scope_index();
            drop(state);
            self.server.node.store().changed(&[self.scope(Table::Sources)], seen).await;
        }
    }

    fn scope(&self, table: Table) -> Scope {
        Scope::Namespace(table, self.key.namespace.clone())
    }

    async fn propose(&self, step: AdvanceSource) -> Result<(), ConsensusError> {
        self.server.node.propose_in_term(self.term, Command::AdvanceSource(Box::new(step))).await.map(drop)
    }
}
