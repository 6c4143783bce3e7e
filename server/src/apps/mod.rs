//! The leader's half of applications. `orch_apps` decides; this fetches, proposes and creates volumes.
//!
//! Each application has a loop, `writing`, that makes its jobs follow the stored revision. A source has a second one,
//! `fetching`, that stores commits. They meet only in the state, so a repository that hangs delays neither healing nor another
//! application.

mod audit;
mod fetching;
mod volumes;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::StateIndex;
use orch_model::apps::{App, AppKey};
use orch_state::commands::AdvanceApp;
use orch_state::{Command, OLDEST_SHARED_RULES, Scope, State, Table};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::consensus::{Consensus as _, ConsensusError};
use crate::control_plane::ServerControlPlane;
use crate::leader::while_leading;

/// One application with one set of settings, in one term.
#[derive(Clone)]
struct AppRunner {
    server: Arc<ServerControlPlane>,
    term: u64,
    key: AppKey,
    configured: StateIndex,
}

/// Follows all applications whenever this server leads, until `shutdown`.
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

/// Keeps a runner for each application that is not paused. New settings end the fetch for the former ones.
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
        for app in state.apps().filter(|app| !app.is_paused) {
            let id = (app.key.clone(), app.configured);
            let runner = former.remove(&id).unwrap_or_else(|| {
                let runner =
                    AppRunner { server: Arc::clone(server), term, key: app.key.clone(), configured: app.configured };
                AbortOnDropHandle::new(tokio::spawn(async move {
                    tokio::join!(fetching::run(&runner), writing::run(&runner))
                }))
            });
            runners.insert(id, runner);
        }
        let seen = state.highest_scope_index();
        drop((state, former));
        store.changed(&[Scope::Table(Table::Apps)], seen).await;
    }
}

impl AppRunner {
    /// The state and the application in it. It waits while that has other settings, or is paused or gone.
    async fn read(&self) -> (Arc<State>, Arc<App>) {
        loop {
            let state = self.server.node.store().snapshot();
            let app = state.app(&self.key).filter(|app| app.configured == self.configured && !app.is_paused);
            if let Some(app) = app.cloned() {
                return (state, app);
            }
            // The supervisor may not see a short pause, and so keeps this runner.
            let seen = state.highest_scope_index();
            drop(state);
            self.server.node.store().changed(&[self.scope(Table::Apps)], seen).await;
        }
    }

    fn scope(&self, table: Table) -> Scope {
        Scope::Namespace(table, self.key.namespace.clone())
    }

    async fn propose(&self, step: AdvanceApp) -> Result<(), ConsensusError> {
        self.server.node.propose_in_term(self.term, Command::AdvanceApp(Box::new(step))).await.map(drop)
    }
}
