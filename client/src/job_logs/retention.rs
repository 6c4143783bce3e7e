//! Deletes archived logs that are too old, or whose job was purged.
//!
//! The node asks the servers about its jobs instead of being told of purges, so it does not matter how long it was away.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_api::job_logs::{LoggedJob, PurgeCheck};
use tokio::task::spawn_blocking;
use tracing::debug;

use crate::context::Context;
use crate::session::{ServerError, ServerLink};

/// Longest time between two checks.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of the jobs in one request. Servers accept 128 KiB without a token.
const REQUEST_BYTES: usize = 64 << 10;

/// The jobs that the servers have said are not purged, and the newest purge at that time.
#[derive(Debug, Default)]
struct CheckedJobs {
    jobs: BTreeSet<LoggedJob>,
    last_purge: u64,
}

/// Checks the archive periodically and with each new session, until the future is dropped.
pub(crate) async fn enforce(context: Arc<Context>) {
    let mut connected = context.servers.connected.clone();
    let mut checked = CheckedJobs::default();
    loop {
        let is_connected = connected.borrow_and_update().is_some();
        let archive = Arc::clone(&context.log_archive);
        let now = context.clock.proven(context.config.log_retention.max_age.into());
        let jobs = spawn_blocking(move || {
            archive.enforce_budget(now);
            archive.jobs()
        });
        if let Ok(jobs) = jobs.await
            && is_connected
            && !jobs.is_empty()
        {
            let purged = match checked.find_purged(&context.servers, &jobs).await {
                Ok(purged) => purged,
                Err(error) => {
                    debug!(%error, "cannot ask the servers which jobs were purged");
                    BTreeSet::new()
                }
            };
            let archive = Arc::clone(&context.log_archive);
            let _cannot_fail = spawn_blocking(move || archive.purge(&purged)).await;
        }
        tokio::select! {
            () = tokio::time::sleep(context.config.gc.interval.min(MAX_INTERVAL)) => {}
            Ok(()) = connected.changed() => {}
        }
    }
}

impl CheckedJobs {
    /// Asks about new jobs, and about all of them if any job was purged since the last time.
    async fn find_purged(
        &mut self,
        servers: &ServerLink,
        jobs: &BTreeSet<LoggedJob>,
    ) -> Result<BTreeSet<LoggedJob>, ServerError> {
        let last_purge = ask(servers, Vec::new()).await?.last_purge;
        let unchecked = jobs.iter().filter(|job| last_purge != self.last_purge || !self.jobs.contains(*job));
        let mut purged = BTreeSet::new();
        for batch in batches(unchecked.cloned().collect()) {
            purged.extend(ask(servers, batch).await?.jobs);
        }
        *self = Self { jobs: jobs.difference(&purged).cloned().collect(), last_purge };
        Ok(purged)
    }
}

fn batches(jobs: Vec<LoggedJob>) -> Vec<Vec<LoggedJob>> {
    let mut batches = Vec::<Vec<LoggedJob>>::new();
    let mut room = 0;
    for job in jobs {
        let bytes = serde_json::to_vec(&job).map_or(0, |json| json.len());
        if bytes >= room {
            batches.push(Vec::new());
            room = REQUEST_BYTES;
        }
        room = room.saturating_sub(bytes);
        if let Some(batch) = batches.last_mut() {
            batch.push(job);
        }
    }
    batches
}

async fn ask(servers: &ServerLink, jobs: Vec<LoggedJob>) -> Result<PurgeCheck, ServerError> {
    let failed = |error: serde_json::Error| ServerError::Failed(error.to_string());
    let body = serde_json::to_vec(&PurgeCheck { jobs, last_purge: 0 }).map_err(failed)?;
    // The answer repeats jobs, and may escape more of their characters.
    let answer = servers.put_own("purges", body, 8 * REQUEST_BYTES, TIMEOUT).await?;
    serde_json::from_slice(&answer).map_err(failed)
}
