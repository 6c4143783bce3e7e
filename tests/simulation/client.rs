//! Model of a client agent: starts and stops allocations as the servers desire, and repeats its updates until they are
//! acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::{AllocUpdate, ClientStatus, TaskRunState, TaskState};
use orch_model::{AllocId, Allocation, DeploymentId, NodeId, Timestamp};
use orch_state::State;

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) node_id: NodeId,
    /// Whether the machine is running.
    pub(crate) is_up: bool,
    /// Whether the machine is lost for good.
    pub(crate) is_lost: bool,
    /// Whether the client cannot reach the servers.
    pub(crate) is_partitioned: bool,
    /// Server and epoch of the current session.
    pub(crate) session: Option<(usize, u64)>,
    /// Whether a request for a session is in flight.
    pub(crate) is_connecting: bool,
    pub(crate) runs: BTreeMap<AllocId, AllocRun>,
    /// Updates that the servers have not acknowledged.
    pub(crate) unacked: BTreeMap<AllocId, AllocUpdate>,
    health_checks: BTreeMap<AllocId, HealthCheck>,
    next_run: u64,
}

/// A deployment that needs the health of an allocation. It is reported once per deployment.
#[derive(Debug, Clone, Copy)]
struct HealthCheck {
    deployment: DeploymentId,
    is_reported: bool,
}

/// Execution of an allocation. After a crash of the machine, the same allocation has another one.
#[derive(Debug, Clone)]
pub(crate) struct AllocRun {
    pub(crate) number: u64,
    pub(crate) status: ClientStatus,
    started_at: Timestamp,
    is_migration: bool,
}

/// Next step of an allocation, with the number of its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AllocAction {
    Start(u64),
    Stop(u64),
    /// Determine the health of a running allocation that has joined a deployment.
    CheckHealth(u64),
}

impl Client {
    pub(crate) fn new(number: u32, node_id: NodeId) -> Self {
        Self {
            number,
            node_id,
            is_up: true,
            is_lost: false,
            is_partitioned: false,
            session: None,
            is_connecting: false,
            runs: BTreeMap::new(),
            unacked: BTreeMap::new(),
            health_checks: BTreeMap::new(),
            next_run: 0,
        }
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.is_up && !self.is_partitioned
    }

    /// Ends all tasks. Only final states are on disk and survive.
    pub(crate) fn crash(&mut self) {
        self.is_up = false;
        self.session = None;
        self.is_connecting = false;
        self.runs.retain(|_, run| run.status.is_terminal());
        self.unacked.retain(|_, update| update.client_status.is_terminal());
        self.health_checks.retain(|id, _| self.runs.contains_key(id));
    }

    /// Compares the running allocations with those in the state. Returns the actions that make them equal.
    pub(crate) fn reconcile(&mut self, state: &State) -> Vec<(AllocId, AllocAction)> {
        let mut actions = Vec::new();
        let mut known = BTreeSet::new();
        let node_id = self.node_id;
        for alloc in state.allocs_of_node(&node_id) {
            known.insert(alloc.id);
            let run = self.runs.get(&alloc.id).map(|run| (run.number, run.status));
            if alloc.is_terminal() {
                match run {
                    // Without the client's time limit, so that a release that the leader forgets is found.
                    Some((_, ClientStatus::Running))
                        if alloc.transition.finishes_requests && !alloc.is_client_terminal() => {}
                    Some((run, status)) if !status.is_terminal() => actions.push((alloc.id, AllocAction::Stop(run))),
                    _ if alloc.is_client_terminal() => {}
                    // The servers lack its final status. Without a run, it never started or ended with a crash of the
                    // machine.
                    run => {
                        let status = run.map_or(ClientStatus::Complete, |(_, status)| status);
                        self.queue_update(alloc.id, status, Timestamp::NONE, Timestamp::NONE, None);
                    }
                }
            } else if let Some((run, status)) = run {
                if status == ClientStatus::Running && self.add_health_check(alloc) {
                    actions.push((alloc.id, AllocAction::CheckHealth(run)));
                }
            } else if !alloc.predecessors().any(|old| self.is_running_handed_over(state, &old)) {
                self.next_run += 1;
                self.add_health_check(alloc);
                let run = AllocRun {
                    number: self.next_run,
                    status: ClientStatus::Pending,
                    started_at: Timestamp::NONE,
                    is_migration: is_migration(alloc),
                };
                self.runs.insert(alloc.id, run);
                actions.push((alloc.id, AllocAction::Start(self.next_run)));
            }
        }
        for (id, run) in &self.runs {
            if !known.contains(id) && !run.status.is_terminal() {
                actions.push((*id, AllocAction::Stop(run.number)));
            }
        }
        self.runs.retain(|id, run| known.contains(id) || !run.status.is_terminal());
        self.unacked.retain(|id, _| known.contains(id));
        self.health_checks.retain(|id, _| self.runs.contains_key(id));
        actions
    }

    /// Adds a health check if the deployment of `alloc` still needs one. Returns whether it is new.
    fn add_health_check(&mut self, alloc: &Allocation) -> bool {
        let Some(deployment) = alloc.deployment_id.filter(|_| alloc.health.is_none()) else { return false };
        if self.health_checks.get(&alloc.id).is_some_and(|check| check.deployment == deployment) {
            return false;
        }
        self.health_checks.insert(alloc.id, HealthCheck { deployment, is_reported: false });
        true
    }

    /// The deployment that waits for the health of an allocation.
    pub(crate) fn pending_health_check(&self, id: &AllocId) -> Option<DeploymentId> {
        self.health_checks.get(id).filter(|check| !check.is_reported).map(|check| check.deployment)
    }

    /// Reports the health of a run to `deployment`, if that still waits for it. Returns whether there is a new update.
    pub(crate) fn set_health(&mut self, id: AllocId, number: u64, deployment: DeploymentId, is_healthy: bool) -> bool {
        let Some(run) = self.runs.get(&id).filter(|run| run.number == number).cloned() else { return false };
        if run.status != ClientStatus::Running || self.pending_health_check(&id) != Some(deployment) {
            return false;
        }
        self.health_checks.insert(id, HealthCheck { deployment, is_reported: true });
        self.queue_update(id, run.status, run.started_at, Timestamp::NONE, Some(is_healthy));
        true
    }

    /// Whether an allocation still runs here whose resources were handed over to a successor.
    fn is_running_handed_over(&self, state: &State, id: &AllocId) -> bool {
        let is_handed_over = state.alloc(id).is_some_and(|alloc| alloc.handed_over);
        is_handed_over && self.runs.get(id).is_some_and(|run| !run.status.is_terminal())
    }

    /// Changes the status of a run and queues an update. Returns false if the run has ended or is no longer the current
    /// one.
    pub(crate) fn set_status(&mut self, id: AllocId, number: u64, status: ClientStatus, now: Timestamp) -> bool {
        let Some(run) = self.runs.get_mut(&id).filter(|run| run.number == number) else { return false };
        if run.status == status || run.status.is_terminal() {
            return false;
        }
        run.status = status;
        if status == ClientStatus::Running {
            run.started_at = now;
        }
        let (started, finished) = (run.started_at, if status.is_terminal() { now } else { Timestamp::NONE });
        let has_migrated = run.is_migration && status == ClientStatus::Complete;
        // A failure before the health is known makes the allocation unhealthy.
        let health = self.pending_health_check(&id).filter(|_| status == ClientStatus::Failed || has_migrated).map(
            |deployment| {
                self.health_checks.insert(id, HealthCheck { deployment, is_reported: true });
                has_migrated
            },
        );
        self.queue_update(id, status, started, finished, health);
        true
    }

    fn queue_update(
        &mut self,
        id: AllocId,
        client_status: ClientStatus,
        started_at: Timestamp,
        finished_at: Timestamp,
        health: Option<bool>,
    ) {
        let unacked = self.unacked.get(&id);
        if health.is_none() && unacked.is_some_and(|update| update.client_status == client_status) {
            return;
        }
        let health = health.or(unacked.and_then(|update| update.health));
        let state = if client_status.is_terminal() { TaskRunState::Dead } else { TaskRunState::Running };
        let failed = client_status == ClientStatus::Failed;
        let task = TaskState { state, failed, started_at, finished_at, ..TaskState::default() };
        self.unacked.insert(id, AllocUpdate { id, client_status, tasks: Arc::from([task]), health, services: None });
    }

    /// Queues updates of the allocations that the servers have marked as unknown, as after a reconnect.
    pub(crate) fn update_unknown_allocs(&mut self, state: &State) {
        let unknown = state.allocs_of_node(&self.node_id).filter(|alloc| alloc.client_status == ClientStatus::Unknown);
        for id in unknown.map(|alloc| alloc.id).collect::<Vec<_>>() {
            if let Some(AllocRun { status, started_at, .. }) = self.runs.get(&id).cloned() {
                self.queue_update(id, status, started_at, Timestamp::NONE, None);
            }
        }
    }

    /// Removes committed updates from the queue, unless there is a newer one of the same allocation.
    pub(crate) fn acknowledge(&mut self, updates: &[AllocUpdate]) {
        for update in updates {
            if self.unacked.get(&update.id) == Some(update) {
                self.unacked.remove(&update.id);
            }
        }
    }
}

/// Whether an allocation of a service ends by itself. It is healthy once it has.
pub(crate) fn is_migration(alloc: &Allocation) -> bool {
    alloc.task_group().is_some_and(|group| group.ends_on_success())
}
