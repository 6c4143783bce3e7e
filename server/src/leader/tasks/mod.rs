//! Periodic tasks of the leader: one file per task, listed in [`all`].

mod acl_tokens;
mod certificates;
mod dead_servers;
mod digest;
mod drains;
mod garbage;
mod inspection;
mod launches;
mod members;
mod resealing;
mod root_keys;
mod service_certificates;
mod variable_locks;
mod variable_rollouts;
mod wrapping;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::Timestamp;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::LeaderContext;
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::metrics;

/// Creates every task for a new leader.
pub(super) fn all() -> Vec<Box<dyn Task>> {
    vec![
        Box::new(drains::DrainNodes),
        Box::new(launches::LaunchJobs::default()),
        Box::new(garbage::CollectGarbage),
        Box::new(certificates::MaintainCertificates::default()),
        Box::new(acl_tokens::DeleteExpiredTokens),
        Box::new(members::MaintainMembers::default()),
        Box::new(root_keys::MaintainRootKeys::default()),
        Box::new(wrapping::WrapRootKeys::default()),
        Box::new(resealing::ResealSecrets::default()),
        Box::new(variable_locks::ExpireVariableLocks),
        Box::new(variable_rollouts::RollOutChangedVariables::default()),
        Box::new(service_certificates::IssueServiceCertificates::default()),
        Box::new(digest::CompareDigests::default()),
        Box::new(inspection::InspectState::default()),
    ]
}

/// A periodic task. It is dropped when leadership is lost.
#[async_trait]
pub(super) trait Task: Send {
    /// Name in metrics and `agent-info`, in snake case.
    fn name(&self) -> &'static str;

    /// Pause until the next run.
    fn interval(&self, context: &LeaderContext) -> Duration;

    /// One run. It is cancelled at any `.await` when leadership is lost.
    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError>;
}

/// Repeats a task until `ended`.
pub(super) async fn repeat(mut task: Box<dyn Task>, context: LeaderContext, ended: CancellationToken) {
    let name = task.name();
    let mut is_failing = false;
    let runs = async {
        loop {
            let (started, began) = (wall_clock(), Instant::now());
            let error = task.run(&context).await.err();
            let took = began.elapsed();
            metrics::leader_task(name, took, error.is_some());
            match &error {
                Some(error) if !is_failing => warn!(task = name, %error, "leader task failed: retrying"),
                None if is_failing => info!(task = name, "leader task succeeds again"),
                Some(_) | None => {}
            }
            is_failing = error.is_some();
            let interval = task.interval(&context);
            let error = error.map(|error| error.to_string());
            context.task_runs.put(name, TaskRun { interval, started, took, error });
            tokio::time::sleep(interval).await;
        }
    };
    tokio::select! {
        () = ended.cancelled() => {}
        () = runs => {}
    }
}

#[derive(Debug, Clone)]
struct TaskRun {
    interval: Duration,
    started: Timestamp,
    took: Duration,
    error: Option<String>,
}

/// The last run of each task. Empty unless this server leads.
#[derive(Debug, Default)]
pub struct TaskRuns(Mutex<BTreeMap<&'static str, TaskRun>>);

impl TaskRuns {
    fn put(&self, task: &'static str, run: TaskRun) {
        self.0.lock().insert(task, run);
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Statistics for `agent-info`, one group per task.
    pub fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let runs = self.0.lock();
        runs.iter().map(|(task, run)| (format!("leader_task.{task}"), run.stats())).collect()
    }
}

impl TaskRun {
    fn stats(&self) -> BTreeMap<String, String> {
        let Self { interval, started, took, error } = self;
        BTreeMap::from([
            ("interval".to_owned(), format!("{interval:?}")),
            ("last_start".to_owned(), orch_api::Time(*started).text().unwrap_or_default()),
            ("last_duration".to_owned(), format!("{took:.1?}")),
            ("last_error".to_owned(), error.clone().unwrap_or_default()),
        ])
    }
}
