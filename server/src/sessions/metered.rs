//! Tells the proxies of clients which services to meter, which of them sleep, and what share their canaries get.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::allocation::{ClientStatus, EventKind, TaskRunState};
use orch_model::deployment::DeploymentStatus;
use orch_model::job::{ReschedulePolicy, TaskGroup};
use orch_model::load::{MeteredService, OnDemand, ServiceOwner, fixed_services};
use orch_model::scaling::Policy;
use orch_model::{Allocation, JobKey, document};
use orch_state::{JobRow, Scope, State, Table};
use tokio::sync::{Notify, watch};
use tracing::error;

use crate::config::AutoscalerConfig;
use crate::consensus::Store;

/// Shortest pause between two updates of the list.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// The pause as a multiple of the time of an update, which bounds its share of a core.
const PAUSE_FACTOR: u32 = 200;
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The encoded list of metered services, which is kept current while a client follows it.
#[derive(Debug, Default)]
pub struct MeteredFeed {
    /// `None` while it is not kept.
    list: watch::Sender<Option<Arc<[u8]>>>,
    subscribed: Notify,
}

impl MeteredFeed {
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<[u8]>>> {
        let mut receiver = self.list.subscribe();
        receiver.mark_changed();
        self.subscribed.notify_one();
        receiver
    }

    /// Runs until the future is dropped. If the autoscaler is off, only canaries are metered.
    pub async fn run(&self, store: &Store, autoscaler: &AutoscalerConfig) {
        // Every change of a job's allocations or deployments replaces its row.
        let mut known: BTreeMap<JobKey, (Arc<JobRow>, Vec<MeteredService>)> = BTreeMap::new();
        loop {
            if self.list.receiver_count() == 0 {
                self.list.send_replace(None);
                known.clear();
                self.subscribed.notified().await;
                continue;
            }
            let state = store.snapshot();
            let began = Instant::now();
            let mut former = std::mem::take(&mut known);
            let mut is_changed = self.list.borrow().is_none();
            for row in state.metered_jobs() {
                let services = match former.remove(&row.job.key()) {
                    Some((old, services)) if Arc::ptr_eq(&old, row) => services,
                    old => {
                        let services = services_of(&state, row, autoscaler);
                        is_changed |= old.map(|(_, services)| services).unwrap_or_default() != services;
                        services
                    }
                };
                known.insert(row.job.key(), (Arc::clone(row), services));
            }
            if is_changed || !former.is_empty() {
                self.publish(&known.values().flat_map(|(_, services)| services).collect::<Vec<_>>());
            }
            let seen = state.highest_scope_index();
            drop(state);
            let tables: &[_] = if known.is_empty() {
                &[Table::Jobs]
            } else {
                &[Table::Jobs, Table::Allocs, Table::Evals, Table::Deployments]
            };
            tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE)).await;
            store.changed(&tables.iter().copied().map(Scope::Table).collect::<Vec<_>>(), seen).await;
        }
    }

    fn publish(&self, services: &[&MeteredService]) {
        match document::encode(&services) {
            Ok(list) => drop(self.list.send_replace(Some(list.into()))),
            Err(error) => error!(%error, "cannot encode the metered services for clients"),
        }
    }
}

fn services_of(state: &State, row: &JobRow, autoscaler: &AutoscalerConfig) -> Vec<MeteredService> {
    let job = &row.job;
    let mut found = Vec::new();
    for group in &job.task_groups {
        let scaling = group.scaling.as_ref().filter(|scaling| !autoscaler.is_off && scaling.is_automatic());
        // Also if it reads no traffic: an instance that it removes finishes its requests.
        let policy = scaling.and_then(|scaling| Policy::parse(scaling).ok()?);
        let canary_share = canary_share(state, row, group);
        if policy.is_none() && canary_share.is_none() {
            continue;
        }
        let sleeps = policy.is_some_and(|policy| policy.idle_after.is_some() && !policy.is_dry_run);
        let failure = sleeps.then(|| start_failure(state, row, group, autoscaler)).flatten();
        found.extend(fixed_services(job, group).into_iter().map(|(name, tags)| MeteredService {
            namespace: job.namespace.to_string(),
            name,
            owner: Some(ServiceOwner::new(job.id.as_str(), &group.name)),
            on_demand: sleeps.then(|| OnDemand {
                tags,
                job_create_index: job.create_index.0,
                failure: failure.clone(),
            }),
            canary_share,
        }));
    }
    found
}

/// The canaries' share of the requests. Between deployments it is the first step's, so that proxies know it in advance.
fn canary_share(state: &State, row: &JobRow, group: &TaskGroup) -> Option<u8> {
    let first = group.canary_analysis()?.shares()?.first().copied()?;
    let deployment = state.latest_deployment(&row.job.key()).filter(|latest| latest.job == row.job.version_key());
    let rollout = deployment.and_then(|deployment| deployment.groups.get(&group.name));
    let analysis = rollout.filter(|rollout| rollout.needs_promotion()).and_then(|rollout| rollout.analysis.as_ref());
    Some(analysis.map_or(first, |analysis| analysis.share()))
}

/// Why no instance of a group is coming. Visitors read it, so it has no names and no messages of drivers.
fn start_failure(state: &State, row: &JobRow, group: &TaskGroup, autoscaler: &AutoscalerConfig) -> Option<String> {
    let key = row.job.key();
    let is_wanted = |alloc: &&Arc<Allocation>| alloc.group_name() == group.name && !alloc.desired.is_stop();
    let mut failure = None;
    for alloc in state.allocs_of_job(&key).filter(is_wanted).filter(|_| group.count > 0) {
        match task_failure(alloc) {
            // The request waits for the serving version, which replaces it.
            Some(_) if is_replaced_by_serving(row, alloc) => {}
            Some(reason) => failure = Some(reason),
            None if alloc.is_client_terminal() => {}
            None => return None,
        }
    }
    let is_queued = group.count > 0 && row.summary.get(&group.name).is_some_and(|summary| summary.queued > 0);
    let deployment = state.latest_deployment(&key).filter(|latest| latest.job == row.job.version_key());
    let gate = row.progress.gate(&group.name);
    let halt = match deployment.filter(|deployment| row.is_halted_by(deployment, group)) {
        Some(paused) if paused.status == DeploymentStatus::Paused => Some("its deployment is paused"),
        Some(_) => Some("its deployment has failed"),
        None if gate.skip().is_some() && state.last_served(&row.job, &group.name).is_none() => {
            Some("a dependency has failed")
        }
        // A scaled pool may get another node while the request is held.
        None => (is_queued && !autoscaler.pools.contains_key(&row.job.node_pool)).then_some("no node has room for it"),
    };
    failure.or(halt.map(str::to_owned))
}

/// Whether an allocation has failed in a version that the group gives up for an older one.
fn is_replaced_by_serving(row: &JobRow, alloc: &Allocation) -> bool {
    let Some(serving) = row.serving.of_group(alloc.group_name()) else { return false };
    let policy = alloc.task_group().and_then(|group| group.reschedule_policy.as_ref());
    alloc.tasks.iter().any(|task| task.failed)
        && serving.version < alloc.job.version
        && !alloc.may_mount_data()
        && policy.is_some_and(ReschedulePolicy::is_enabled)
}

/// How a task of an allocation has failed, unless it runs again.
fn task_failure(alloc: &Allocation) -> Option<String> {
    let is_down = alloc.client_status == ClientStatus::Failed;
    let tasks = alloc.tasks.iter().filter(|task| task.failed || task.state == TaskRunState::Pending);
    let mut events = tasks.flat_map(|task| task.events.iter().rev());
    let reason = events.find_map(|event| match &event.kind {
        EventKind::Terminated(end) if end.has_exceeded_memory() => Some("its task ran out of memory".to_owned()),
        EventKind::Terminated(end) => Some(match (end.signal, end.exit_code) {
            (Some(signal), _) => format!("its task was ended by signal {signal}"),
            (None, Some(code)) => format!("its task exited with code {code}"),
            (None, None) => "its task has ended".to_owned(),
        }),
        EventKind::DriverFailure(_) => Some("its driver could not start the task".to_owned()),
        EventKind::FailedArtifactDownload(_) => Some("an artifact could not be downloaded".to_owned()),
        EventKind::SetupFailure(_) | EventKind::FailedValidation(_) => Some("its task could not be set up".to_owned()),
        _ => None,
    });
    reason.or_else(|| is_down.then(|| "its allocation has failed".to_owned()))
}
