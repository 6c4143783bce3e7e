//! Timeouts and retries.

use std::time::Duration;

use orch_failure::Backoff;

use crate::failure::{Failure, FailureKind};
use crate::protocol::FetchSpec;

const MAX_BACKOFF: Duration = Duration::from_secs(10);

pub(super) async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::time::timeout(limit, work)
        .await
        .unwrap_or_else(|_| Err(Failure::new(FailureKind::TooSlow { limit }, String::new())))
}

/// Retries transient failures with exponential backoff, up to the configured number of attempts.
pub(super) async fn with_retries<T, F>(spec: &FetchSpec, mut attempt: impl FnMut() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let max_attempts = spec.limits.attempts.max(1);
    let mut backoff = Backoff::new(spec.limits.backoff, MAX_BACKOFF);
    for _ in 1..max_attempts {
        match attempt().await {
            Err(failure) if failure.kind == FailureKind::Transient => {}
            result => return result,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    let tries = if max_attempts == 1 { String::new() } else { format!(" (tried {max_attempts} times)") };
    attempt().await.map_err(|failure| match failure.kind {
        FailureKind::Transient => Failure::new(FailureKind::Transient, format!("{}{tries}", failure.reason)),
        _other => failure,
    })
}
