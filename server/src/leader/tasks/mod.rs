//! Repeated tasks of the leader: one file per task, listed in [`all`] or [`configured`].
//!
//! A task names the tables whose changes wake it, and the shortest pause between two runs, which bounds its cost on a
//! busy cluster. Its interval is the fallback for what no table shows: deadlines, other servers, a key management
//! service.

mod absent_servers;
mod acl_tokens;
mod autoscaler_faults;
mod backups;
mod certificate_faults;
mod certificates;
mod dead_servers;
mod dependencies;
mod digest;
mod drains;
mod forgotten_volumes;
mod garbage;
mod heartbeats;
mod hosts;
mod inspection;
mod launches;
mod members;
mod mesh;
mod notifications;
mod proposal_ids;
mod region_rollouts;
mod resealing;
mod restored_mounts;
mod root_keys;
mod server_faults;
mod service_certificates;
mod sizes;
mod variable_locks;
mod variable_rollouts;
mod volume_copies;
mod wrapping;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::notify::FaultKind;
use orch_model::{StateIndex, Timestamp};
use orch_node_api::calls::NodeTransport;
use orch_state::commands::ReportFaults;
use orch_state::{Command, Scope, Table};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::LeaderContext;
use crate::clock::wall_clock;
use crate::config::Config;
use crate::consensus::{ConsensusError, Store};
use crate::metrics;
use crate::transport::channels::Channels;

/// Pause of a task that has nothing to do until the state changes.
const IDLE: Duration = Duration::from_secs(60);

/// Pause of a task that has failed, or that waits for something else than a change of the state.
const BUSY: Duration = Duration::from_secs(1);

/// Creates the task that a new leader starts first.
pub(super) fn members() -> Box<dyn Task> {
    Box::new(members::MaintainMembers::default())
}

/// Creates the other tasks of a new leader.
pub(super) fn all(nodes: Arc<dyn NodeTransport>, channels: Arc<Channels>) -> Vec<Box<dyn Task>> {
    vec![
        Box::new(drains::DrainNodes::default()),
        Box::new(launches::LaunchJobs::default()),
        Box::new(dependencies::AdvanceJobs::default()),
        Box::new(region_rollouts::AdvanceRegionRollouts::default()),
        Box::new(restored_mounts::ConfirmRestoredMounts(Arc::clone(&nodes))),
        Box::new(volume_copies::TidyVolumeCopies::new(Arc::clone(&nodes))),
        Box::new(forgotten_volumes::AdoptForgottenVolumes::new(Arc::clone(&nodes))),
        Box::new(sizes::RecommendSizes::new(nodes)),
        Box::new(garbage::CollectGarbage),
        Box::new(proposal_ids::ExpireProposalIds),
        Box::new(certificates::MaintainCertificates::default()),
        Box::new(acl_tokens::DeleteExpiredTokens),
        Box::new(mesh::MaintainMesh::default()),
        Box::new(hosts::SettleHosts),
        Box::new(root_keys::MaintainRootKeys),
        Box::new(wrapping::WrapRootKeys::default()),
        Box::new(resealing::ResealSecrets::default()),
        Box::new(variable_locks::ExpireVariableLocks::default()),
        Box::new(variable_rollouts::RollOutChangedVariables::default()),
        Box::new(service_certificates::IssueServiceCertificates::default()),
        Box::new(certificate_faults::ReportCertificateFaults),
        Box::new(notifications::SendNotifications::default()),
        Box::new(heartbeats::SendHeartbeats::default()),
        Box::new(absent_servers::ReportAbsentServers::default()),
        Box::new(server_faults::ReportServerFaults::new(channels)),
        Box::new(autoscaler_faults::ReportAutoscalerFaults::default()),
        Box::new(digest::CompareDigests::default()),
        Box::new(inspection::InspectState::default()),
    ]
}

/// Creates the tasks that depend on the configuration.
pub(super) fn configured(config: &Config) -> Option<Box<dyn Task>> {
    Some(Box::new(backups::SaveBackups::new(config.backup.clone()?)))
}

/// Stores the errors of one kind of the leader's work by subject, so that the overview of each server shows them.
pub(super) async fn report_faults(
    context: &LeaderContext,
    kind: FaultKind,
    errors: BTreeMap<String, String>,
) -> Result<(), ConsensusError> {
    let state = context.store.snapshot();
    let report = ReportFaults { kind, errors };
    if report.is_known(&state) {
        return Ok(());
    }
    context.consensus.propose(Command::ReportFaults(Box::new(report))).await.map(drop)
}

/// A task that runs after changes of the state, and at an interval. It is dropped when leadership is lost.
#[async_trait]
pub(super) trait Task: Send {
    /// Name in metrics and `agent-info`, in snake case.
    fn name(&self) -> &'static str;

    /// Longest pause until the next run.
    fn interval(&self, context: &LeaderContext) -> Duration;

    /// The tables whose changes end the pause.
    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[]
    }

    /// Shortest pause between two runs for changes. It bounds the cost of a task whose tables change all the time.
    fn min_pause(&self) -> Duration {
        BUSY
    }

    /// One run. It is cancelled at any `.await` when leadership is lost.
    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError>;
}

/// Least time between two warnings of a task that goes on failing for changing reasons.
const OTHER_CAUSE_AFTER: Duration = Duration::from_secs(60);

/// Repeats a task until `ended`.
pub(super) async fn repeat(mut task: Box<dyn Task>, context: LeaderContext, ended: CancellationToken) {
    let name = task.name();
    let mut logged: Option<(String, Instant)> = None;
    let runs = async {
        loop {
            // Before the run, so that no change during the run is missed.
            let seen = context.store.snapshot().highest_scope_index();
            let started = wall_clock();
            let began = Instant::now();
            let error = task.run(&context).await.err().map(|error| error.to_string());
            let took = began.elapsed();
            metrics::leader_task(name, took, error.is_some());
            match &error {
                Some(error)
                    if logged.as_ref().is_none_or(|(last, at)| last != error && at.elapsed() >= OTHER_CAUSE_AFTER) =>
                {
                    warn!(task = name, %error, "leader task failed: retrying");
                    logged = Some((error.clone(), Instant::now()));
                }
                None if logged.take().is_some() => info!(task = name, "leader task succeeds again"),
                Some(_) | None => {}
            }
            let is_failing = error.is_some();
            let mut interval = task.interval(&context);
            let mut tables = task.wakes_on(&context);
            if is_failing && !tables.is_empty() {
                // The change that the run has failed on does not come again.
                (interval, tables) = (interval.min(BUSY), &[]);
            }
            context.task_runs.put(name, TaskRun { interval, started, took, error });
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = wait_for_change(&context.store, tables, seen, task.min_pause()) => {}
            }
        }
    };
    tokio::select! {
        () = ended.cancelled() => {}
        () = runs => {}
    }
}

/// Waits until one of `tables` is newer than `seen`, and for `min_pause` at least.
async fn wait_for_change(store: &Store, tables: &[Table], seen: StateIndex, min_pause: Duration) {
    if tables.is_empty() {
        return std::future::pending().await;
    }
    if !min_pause.is_zero() {
        tokio::time::sleep(min_pause).await;
    }
    let scopes: Vec<_> = tables.iter().copied().map(Scope::Table).collect();
    store.changed(&scopes, seen).await;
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

#[cfg(test)]
mod tests {
    use orch_state::{Changes, State};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_change_of_its_tables_ends_the_pause_of_a_task() {
        let store = Store::new(State::default(), 0);
        let change = |table| {
            let mut changes = Changes::default();
            changes.scopes.insert(Scope::Table(table));
            store.publish(State::default(), 1, changes);
        };
        let mut pause = Box::pin(wait_for_change(&store, &[Table::Nodes], StateIndex(1), BUSY));
        assert!(tokio::time::timeout(IDLE, &mut pause).await.is_err());
        change(Table::Jobs);
        assert!(tokio::time::timeout(IDLE, &mut pause).await.is_err());
        change(Table::Nodes);
        assert!(tokio::time::timeout(IDLE, &mut pause).await.is_ok());
    }
}
