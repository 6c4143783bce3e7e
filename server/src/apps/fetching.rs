//! Looks at a repository, and stores each new commit or the reason why it is refused.

use std::sync::Arc;
use std::time::Duration;

use orch_model::apps::App;
use orch_model::gitops::GitSource;
use orch_state::Table;
use orch_state::commands::{AdvanceApp, AppStep};
use tokio::time::Instant;
use tracing::{info, warn};

use super::AppRunner;
use super::writing::RETRY_AFTER;
use crate::consensus::ConsensusError;

/// A source that fails waits for up to so many intervals, but not longer than the pause below or than one interval.
const MAX_BACKOFF_FACTOR: u32 = 8;
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const MAX_ERROR_BYTES: usize = 4096;

struct Fetcher<'a> {
    runner: &'a AppRunner,
    /// Lookups that have failed in a row.
    failures: u32,
    refused: Option<RefusedCommit>,
}

/// It is tried again, because the cause may be in the cluster, such as a missing namespace.
struct RefusedCommit {
    id: String,
    error: String,
    attempts: u32,
    retry_at: Instant,
}

/// Returns at once for an application without a source.
pub(super) async fn run(runner: &AppRunner) {
    let mut fetcher = Fetcher { runner, failures: 0, refused: None };
    loop {
        let app = runner.read().await.1;
        let Some(source) = &app.source else { return };
        if let Err(error) = fetcher.round(&app, source).await {
            warn!(source = %app.key, %error, "cannot store the result of a fetch");
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        }
        tokio::select! {
            () = tokio::time::sleep(backoff(source, fetcher.failures)) => {}
            () = wait_for_request(runner, &app) => {}
        }
    }
}

/// With jitter, so that sources which a new leader starts together drift apart.
fn backoff(source: &GitSource, failures: u32) -> Duration {
    let interval = source.settings.interval.to_std();
    let pause = (interval * 2_u32.saturating_pow(failures).min(MAX_BACKOFF_FACTOR)).min(MAX_BACKOFF.max(interval));
    pause.mul_f64(rand::random_range(0.9..=1.0))
}

async fn wait_for_request(runner: &AppRunner, before: &App) {
    loop {
        let (state, app) = runner.read().await;
        if app.requested > before.requested {
            return;
        }
        let seen = state.highest_scope_index();
        drop(state);
        runner.server.node.store().changed(&[runner.scope(Table::Apps)], seen).await;
    }
}

impl Fetcher<'_> {
    async fn round(&mut self, app: &Arc<App>, source: &GitSource) -> Result<(), ConsensusError> {
        let commit = match self.runner.server.repositories.look_up(app, self.failures > 0).await {
            Ok(commit) => commit,
            Err(error) => {
                self.failures += 1;
                return self.report(app, source, source.commit.clone(), error).await;
            }
        };
        self.failures = 0;
        if app.has_rendered(&commit) {
            return self.report(app, source, commit, String::new()).await;
        }
        let earlier = self.refused.take().filter(|refused| refused.id == commit && !app.awaits_fetch());
        let refused = match earlier {
            Some(refused) if Instant::now() < refused.retry_at => refused,
            earlier => {
                let Err(error) = self.store(app, source).await? else { return Ok(()) };
                let attempts = earlier.map_or(1, |earlier| earlier.attempts + 1);
                RefusedCommit { id: commit, error, attempts, retry_at: Instant::now() + backoff(source, attempts) }
            }
        };
        let report = self.report(app, source, refused.id.clone(), refused.error.clone());
        let reported = report.await;
        self.refused = Some(refused);
        reported
    }

    /// The inner error is the reason why the commit is refused.
    async fn store(&self, app: &Arc<App>, source: &GitSource) -> Result<Result<(), String>, ConsensusError> {
        let repositories = Arc::clone(&self.runner.server.repositories);
        let commit = match repositories.render(app, &source.settings.reference).await {
            Ok(commit) => commit,
            Err(error) => return Ok(Err(error)),
        };
        let id = commit.id.clone();
        let state = self.runner.server.node.store().snapshot();
        let checked = Arc::clone(app);
        let accept = move || orch_apps::accept(&state, repositories.cluster(&state), &checked, &commit);
        let steps = match tokio::task::spawn_blocking(accept).await {
            Ok(Ok(steps)) => steps,
            Ok(Err(error)) => return Ok(Err(error)),
            Err(panic) => return Ok(Err(format!("the check of the commit has failed: {panic}"))),
        };
        for step in steps {
            match self.runner.propose(AdvanceApp::new(app, step)).await {
                Err(ConsensusError::TooLarge(message)) => return Ok(Err(format!("a job is too large: {message}"))),
                proposed => proposed?,
            }
        }
        info!(source = %app.key, commit = id, "commit accepted");
        Ok(Ok(()))
    }

    /// Writes nothing if the state says it already.
    async fn report(
        &self,
        app: &App,
        source: &GitSource,
        commit: String,
        mut error: String,
    ) -> Result<(), ConsensusError> {
        error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
        if (&source.commit, &source.error) == (&commit, &error) && !app.awaits_fetch() {
            return Ok(());
        }
        if !error.is_empty() && source.error.is_empty() {
            warn!(source = %app.key, commit, error, "source failed");
        }
        self.runner.propose(AdvanceApp::new(app, AppStep::Report { commit, error })).await
    }
}
