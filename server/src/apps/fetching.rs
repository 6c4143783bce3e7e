//! Looks at a repository, and stores each new commit or the reason why it is refused.

use std::sync::Arc;
use std::time::Duration;

use orch_model::gitops::GitSource;
use orch_state::Table;
use orch_state::commands::{AdvanceSource, SourceStep};
use tokio::time::Instant;
use tracing::{info, warn};

use super::SourceRunner;
use super::writing::RETRY_AFTER;
use crate::consensus::ConsensusError;

/// A source that fails waits for up to so many intervals, but not longer than the pause below or than one interval.
const MAX_BACKOFF_FACTOR: u32 = 8;
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const MAX_ERROR_BYTES: usize = 4096;

struct Fetcher<'a> {
    runner: &'a SourceRunner,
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

pub(super) async fn run(runner: &SourceRunner) {
    let mut fetcher = Fetcher { runner, failures: 0, refused: None };
    loop {
        let source = runner.read().await.1;
        if let Err(error) = fetcher.round(&source).await {
            warn!(source = %source.key, %error, "cannot store the result of a fetch");
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        }
        tokio::select! {
            () = tokio::time::sleep(backoff(&source, fetcher.failures)) => {}
            () = wait_for_request(runner, &source) => {}
        }
    }
}

/// With jitter, so that sources which a new leader starts together drift apart.
fn backoff(source: &GitSource, failures: u32) -> Duration {
    let interval = source.settings.interval.to_std();
    let pause = (interval * 2_u32.saturating_pow(failures).min(MAX_BACKOFF_FACTOR)).min(MAX_BACKOFF.max(interval));
    pause.mul_f64(rand::random_range(0.9..=1.0))
}

async fn wait_for_request(runner: &SourceRunner, before: &GitSource) {
    loop {
        let (state, source) = runner.read().await;
        if source.requested > before.requested {
            return;
        }
        let seen = state.highest_scope_index();
        drop(state);
        runner.server.node.store().changed(&[runner.scope(Table::Sources)], seen).await;
    }
}

impl Fetcher<'_> {
    async fn round(&mut self, source: &Arc<GitSource>) -> Result<(), ConsensusError> {
        let commit = match self.runner.server.repositories.look_up(source, self.failures > 0).await {
            Ok(commit) => commit,
            Err(error) => {
                self.failures += 1;
                return self.report(source, source.commit.clone(), error).await;
            }
        };
        self.failures = 0;
        if source.has_rendered(&commit) {
            return self.report(source, commit, String::new()).await;
        }
        let earlier = self.refused.take().filter(|refused| refused.id == commit && source.fetched >= source.requested);
        let refused = match earlier {
            Some(refused) if Instant::now() < refused.retry_at => refused,
            earlier => {
                let Err(error) = self.store(source).await? else { return Ok(()) };
                let attempts = earlier.map_or(1, |earlier| earlier.attempts + 1);
                RefusedCommit { id: commit, error, attempts, retry_at: Instant::now() + backoff(source, attempts) }
            }
        };
        let report = self.report(source, refused.id.clone(), refused.error.clone());
        let reported = report.await;
        self.refused = Some(refused);
        reported
    }

    /// The inner error is the reason why the commit is refused.
    async fn store(&self, source: &Arc<GitSource>) -> Result<Result<(), String>, ConsensusError> {
        let repositories = Arc::clone(&self.runner.server.repositories);
        let commit = match repositories.render(source, &source.settings.reference).await {
            Ok(commit) => commit,
            Err(error) => return Ok(Err(error)),
        };
        let id = commit.id.clone();
        let state = self.runner.server.node.store().snapshot();
        let checked = Arc::clone(source);
        let accept = move || orch_apps::accept(&state, repositories.cluster(&state), &checked, &commit);
        let steps = match tokio::task::spawn_blocking(accept).await {
            Ok(Ok(steps)) => steps,
            Ok(Err(error)) => return Ok(Err(error)),
            Err(panic) => return Ok(Err(format!("the check of the commit has failed: {panic}"))),
        };
        for step in steps {
            match self.runner.propose(AdvanceSource::new(source, step)).await {
                Err(ConsensusError::TooLarge(message)) => return Ok(Err(format!("a job is too large: {message}"))),
                proposed => proposed?,
            }
        }
        info!(source = %source.key, commit = id, "commit accepted");
        Ok(Ok(()))
    }

    /// Writes nothing if the state says it already.
    async fn report(&self, source: &GitSource, commit: String, mut error: String) -> Result<(), ConsensusError> {
        error.truncate(error.floor_char_boundary(MAX_ERROR_BYTES));
        if (&source.commit, &source.error) == (&commit, &error) && source.fetched >= source.requested {
            return Ok(());
        }
        if !error.is_empty() && source.error.is_empty() {
            warn!(source = %source.key, commit, error, "source failed");
        }
        self.runner.propose(AdvanceSource::new(source, SourceStep::Report { commit, error })).await
    }
}
