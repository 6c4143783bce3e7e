//! Waits until a restarted or replaced allocation serves again, as a deployment would.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use orch_api::client::QueryOptions;
use orch_api::why::AllocReadiness;
use orch_model::allocation::{ClientStatus, UNCHECKED_WATCH};
use orch_model::job::TaskGroup;
use orch_model::{Job, Nanos};

use crate::context::Context;
use crate::retry;

/// For a group without `healthy_deadline`.
const DEADLINE: Nanos = Nanos::from_secs(300);

/// The longest time between two requests.
const WAIT: Duration = Duration::from_millis(500);

/// The tasks of the allocation `id` have started. Without a check, they must stay up for some seconds.
pub(super) async fn wait(context: &Context, job: &Job, group: &TaskGroup, id: &str) -> anyhow::Result<()> {
    let update = group.update.clone().unwrap_or_default();
    let deadline = update.healthy_deadline.filter(|deadline| *deadline > Nanos::ZERO).unwrap_or(DEADLINE);
    let watch = if group.has_deciding_check() {
        Nanos::ZERO
    } else {
        job.min_healthy_time_in_update(group).min(UNCHECKED_WATCH)
    };
    let began = Instant::now();
    let mut options = QueryOptions { wait: Some(WAIT), ..QueryOptions::default() };
    let mut first_restarts = None;
    loop {
        let (alloc, meta) = retry::read(async || context.client.allocation(id, &options).await).await?;
        options.index = meta.index;
        let why = retry::read(async || context.allocation_reasons(id).await).await?;
        let restarts: u64 = alloc.task_states.values().map(|task| task.restarts).sum();
        let has_crashed = restarts > *first_restarts.get_or_insert(restarts) && why.cause.is_some();
        if has_crashed || !matches!(alloc.client_status, ClientStatus::Pending | ClientStatus::Running) {
            bail!("{}", why.summary.text);
        }
        let readiness = why.readiness.context("the server does not say whether it is ready: upgrade the servers")?;
        if readiness == AllocReadiness::Ready && began.elapsed() >= watch.to_std() {
            return Ok(());
        }
        ensure!(began.elapsed() < deadline.max(watch).to_std() + WAIT, "after {deadline}: {}", why.summary.text);
    }
}
