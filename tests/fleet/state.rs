//! The allocations of a simulated node, and how they react to the servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use orch_model::allocation::{AllocUpdate, ClientStatus, TaskRunState, TaskState};
use orch_model::{AllocId, Allocation, Job, JobVersionKey, StateIndex, Timestamp, document};
use parking_lot::{Mutex, MutexGuard};

/// State of a node, shared by its task and the command loop.
#[derive(Debug, Default)]
pub(crate) struct NodeState {
    allocs: Mutex<Allocations>,
    is_connected: AtomicBool,
}

impl NodeState {
    pub(crate) fn allocs(&self) -> MutexGuard<'_, Allocations> {
        self.allocs.lock()
    }

    pub(crate) fn set_connected(&self, is_connected: bool) {
        self.is_connected.store(is_connected, Ordering::Relaxed);
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed)
    }

    /// Number of running allocations.
    pub(crate) fn running(&self) -> usize {
        self.allocs().running.len()
    }

    /// Adds the numbers of running allocations to `jobs`, by job ID. Returns how many batch allocations have completed.
    pub(crate) fn add_running(&self, jobs: &mut BTreeMap<String, usize>) -> usize {
        let allocs = self.allocs();
        for alloc in allocs.running.iter().filter_map(|id| allocs.by_id.get(id)) {
            *jobs.entry(alloc.job_id.clone()).or_default() += 1;
        }
        allocs.completed
    }
}

/// The allocations of a node, and their jobs.
#[derive(Debug, Default)]
pub(crate) struct Allocations {
    by_id: BTreeMap<AllocId, SimulatedAlloc>,
    /// After a long queue, most allocations have ended.
    running: BTreeSet<AllocId>,
    completed: usize,
    jobs: BTreeMap<JobVersionKey, Arc<Job>>,
}

#[derive(Debug)]
struct SimulatedAlloc {
    modify_index: StateIndex,
    job_id: String,
    is_batch: bool,
    status: ClientStatus,
    tasks: Arc<[TaskState]>,
    /// Reported to the deployment, if there is one.
    is_healthy: Option<bool>,
}

impl Allocations {
    /// Stores a job version that allocations refer to.
    pub(crate) fn add_job(&mut self, document: &[u8]) -> Result<(), document::Error> {
        let job = decode_job(document)?;
        self.jobs.insert(job.version_key(), job);
        Ok(())
    }

    /// Compares with the server's list of the node's allocations: returns those that are missing or outdated here, and
    /// removes those that are not in the list.
    pub(crate) fn reconcile(&mut self, inventory: &BTreeMap<AllocId, StateIndex>) -> Vec<AllocId> {
        self.by_id.retain(|id, _| inventory.contains_key(id));
        self.running.retain(|id| inventory.contains_key(id));
        let is_outdated =
            |id: &AllocId, index: StateIndex| self.by_id.get(id).is_none_or(|alloc| alloc.modify_index < index);
        inventory.iter().filter(|(id, index)| is_outdated(id, **index)).map(|(id, _)| *id).collect()
    }

    /// Starts or stops an allocation as the servers desire, without delay. Returns the update to report, if its status
    /// changed.
    pub(crate) fn apply(&mut self, alloc: &Allocation<JobVersionKey>) -> Option<AllocUpdate> {
        let before = self.by_id.get(&alloc.id).map(|alloc| alloc.status);
        let has_ended = before.is_some_and(ClientStatus::is_terminal) || alloc.client_status.is_terminal();
        let status = match (has_ended, alloc.desired.is_stop()) {
            (true, _) => before.unwrap_or(alloc.client_status),
            (false, true) => ClientStatus::Complete,
            (false, false) => ClientStatus::Running,
        };
        let job = self.jobs.get(&alloc.job);
        let group = job.and_then(|job| job.task_groups.get(usize::from(alloc.group)));
        let simulated = SimulatedAlloc {
            modify_index: alloc.alloc_modify_index,
            job_id: alloc.job.job.job_id.to_string(),
            is_batch: job.is_some_and(|job| job.is_batch()),
            status,
            tasks: task_states(group.map_or(1, |group| group.tasks.len()), status),
            is_healthy: alloc.deployment_id.filter(|_| !status.is_terminal()).map(|_| true),
        };
        let is_news = before != Some(status) || simulated.is_healthy.is_some();
        let update = (is_news && !has_ended).then(|| simulated.update(alloc.id));
        self.by_id.insert(alloc.id, simulated);
        if status == ClientStatus::Running {
            self.running.insert(alloc.id);
        } else {
            self.running.remove(&alloc.id);
        }
        update
    }

    /// Removes an allocation that the servers have garbage-collected.
    pub(crate) fn remove(&mut self, id: &AllocId) {
        self.by_id.remove(id);
        self.running.remove(id);
    }

    /// The running allocations of batch jobs, which complete, or those of services, which fail.
    pub(crate) fn may_end_as(&self, status: ClientStatus) -> impl Iterator<Item = AllocId> {
        let is_batch = status == ClientStatus::Complete;
        self.running
            .iter()
            .copied()
            .filter(move |id| self.by_id.get(id).is_some_and(|alloc| alloc.is_batch == is_batch))
    }

    /// Ends up to `count` running allocations with `status`. Returns the updates to report.
    pub(crate) fn end(&mut self, status: ClientStatus, count: usize) -> Vec<AllocUpdate> {
        let mut updates = Vec::new();
        for id in self.may_end_as(status).take(count).collect::<Vec<_>>() {
            let Some(alloc) = self.by_id.get_mut(&id) else { continue };
            alloc.status = status;
            alloc.tasks = task_states(alloc.tasks.len(), status);
            alloc.is_healthy = alloc.is_healthy.map(|_| false);
            updates.push(alloc.update(id));
            self.running.remove(&id);
            self.completed += usize::from(alloc.is_batch);
        }
        updates
    }

    /// Updates of all allocations, for a new session: updates of the last one may be lost.
    pub(crate) fn updates(&self) -> Vec<AllocUpdate> {
        self.by_id.iter().map(|(id, alloc)| alloc.update(*id)).collect()
    }
}

impl SimulatedAlloc {
    fn update(&self, id: AllocId) -> AllocUpdate {
        AllocUpdate {
            id,
            client_status: self.status,
            tasks: Arc::clone(&self.tasks),
            health: self.is_healthy,
            services: None,
        }
    }
}

/// Decodes a job, or shares the copy of another node: thousands of nodes in this process receive the same jobs.
fn decode_job(document: &[u8]) -> Result<Arc<Job>, document::Error> {
    static DECODED: Mutex<BTreeMap<Vec<u8>, Arc<Job>>> = Mutex::new(BTreeMap::new());
    let mut decoded = DECODED.lock();
    if let Some(job) = decoded.get(document) {
        return Ok(Arc::clone(job));
    }
    let job = Arc::new(document::decode::<Job>(document)?);
    decoded.insert(document.to_vec(), Arc::clone(&job));
    Ok(job)
}

/// States of `count` tasks of an allocation that has just changed to `status`.
fn task_states(count: usize, status: ClientStatus) -> Arc<[TaskState]> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = Timestamp(i64::try_from(now.as_nanos()).unwrap_or(i64::MAX));
    let task = TaskState {
        state: if status.is_terminal() { TaskRunState::Dead } else { TaskRunState::Running },
        failed: status == ClientStatus::Failed,
        started_at: now,
        finished_at: if status.is_terminal() { now } else { Timestamp::NONE },
        ..TaskState::default()
    };
    vec![task; count].into()
}
