//! Model of a client machine: its allocations, their disks, and its host volumes.
//!
//! It keeps the books as the client's event loop does, and takes its decisions from `orch_client_rules`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_client_rules::succession::{self, KEPT_FOR};
use orch_client_rules::{LocalAlloc, LocalAllocs, offline, reports};
use orch_model::allocation::{
    AllocServices, AllocUpdate, ClientStatus, EventKind, ServiceKey, ServiceReport, ServiceStatus, TaskEvent,
    TaskRunState, TaskState,
};
use orch_model::csi::VolumeKey;
use orch_model::node::{NodeDescription, NodeVolume};
use orch_model::{AllocId, Allocation, DeploymentId, HostVolume, HostVolumeId, NodeId, StateIndex, Timestamp, testing};
use orch_state::State;

/// The client's `offline_restart_delay`.
const RESTART_DELAY: Duration = Duration::from_secs(10);

/// The content of a disk or a volume: the number of the last write to it, or 0.
pub(crate) type Content = u64;

#[derive(Debug, Default)]
pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) node_id: NodeId,
    /// Whether the machine is running.
    pub(crate) is_up: bool,
    /// Whether the machine is lost for good.
    pub(crate) is_lost: bool,
    /// Whether the client cannot reach the servers.
    pub(crate) is_partitioned: bool,
    pub(crate) has_full_disk: bool,
    /// Server and epoch of the current session.
    pub(crate) session: Option<(usize, u64)>,
    /// Whether a request for a session is in flight.
    pub(crate) is_connecting: bool,
    /// The index of the state that it has last received in this session; `None` before the inventory.
    pub(crate) received: Option<StateIndex>,
    /// The session of the batch of updates that is in flight. The next batch waits for its outcome.
    pub(crate) reporting_in: Option<(usize, u64)>,
    /// Whether a new description is in flight.
    pub(crate) is_describing: bool,
    pub(crate) last_contact: Timestamp,
    pub(crate) runs: BTreeMap<AllocId, AllocRun>,
    /// Updates that the servers have not acknowledged.
    pub(crate) unacked: BTreeMap<AllocId, AllocUpdate>,
    pub(crate) volumes: BTreeMap<HostVolumeId, VolumeCopy>,
    /// Deleted volumes.
    pub(crate) trash: BTreeMap<HostVolumeId, VolumeCopy>,
}

/// The directory of a host volume.
#[derive(Debug, Clone)]
pub(crate) struct VolumeCopy {
    pub(crate) volume: HostVolume,
    /// The move that has brought it here, or 0.
    pub(crate) move_id: StateIndex,
    pub(crate) content: Content,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mount {
    Host(HostVolumeId),
    Csi { key: VolumeKey, epoch: StateIndex, disk: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// After a reboot, it waits for a server, or until this time.
    Held(Option<Timestamp>),
    /// For its predecessor to end.
    Waiting,
    /// The disk of this allocation, from another node.
    Downloading(AllocId),
    Mounting,
    Starting,
    Running,
    Stopping,
    Ended,
}

/// An allocation on its node.
#[derive(Debug)]
pub(crate) struct AllocRun {
    pub(crate) alloc: Arc<Allocation>,
    pub(crate) phase: Phase,
    /// Changes with the phase, which cancels the events of the former one.
    pub(crate) turn: u64,
    pub(crate) status: ClientStatus,
    pub(crate) tasks: Arc<[TaskState]>,
    pub(crate) disk: Content,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) removed: bool,
    pub(crate) collected: bool,
    kept_until: Option<Timestamp>,
    pub(crate) fails_checks: bool,
    /// The deployment for which its health is being checked.
    pub(crate) checked_for: Option<DeploymentId>,
    /// The deployment that has got its health.
    judged_for: Option<DeploymentId>,
}

impl AllocRun {
    /// The status of its services; `None` if it has none.
    fn services(&self) -> Option<Arc<AllocServices>> {
        let group = self.alloc.task_group().filter(|group| group.has_services())?;
        let status = if self.fails_checks { ServiceStatus::Critical } else { ServiceStatus::Passing };
        let reports = group.services.iter().map(|service| ServiceReport {
            key: ServiceKey::of(None, service),
            status,
            ..ServiceReport::default()
        });
        Some(Arc::new(AllocServices { services: reports.collect(), ..AllocServices::default() }))
    }

    fn new(alloc: Arc<Allocation>) -> Self {
        Self {
            phase: if alloc.is_client_terminal() { Phase::Ended } else { Phase::Waiting },
            turn: 0,
            fails_checks: false,
            status: if alloc.is_client_terminal() { alloc.client_status } else { ClientStatus::Pending },
            tasks: if alloc.is_client_terminal() {
                Arc::clone(&alloc.tasks)
            } else {
                Arc::from([TaskState::default()])
            },
            alloc,
            disk: 0,
            mounts: Vec::new(),
            removed: false,
            collected: false,
            kept_until: None,
            checked_for: None,
            judged_for: None,
        }
    }

    pub(crate) const fn local(&self) -> LocalAlloc<'_> {
        let Self { ref alloc, ref tasks, status, removed, collected, .. } = *self;
        LocalAlloc { alloc, tasks, status, has_runner: self.has_runner(), removed, collected }
    }

    pub(crate) const fn has_runner(&self) -> bool {
        !matches!(self.phase, Phase::Held(_) | Phase::Waiting | Phase::Ended)
    }

    pub(crate) const fn has_process(&self) -> bool {
        matches!(self.phase, Phase::Running | Phase::Stopping)
    }

    pub(crate) const fn enter(&mut self, phase: Phase) -> u64 {
        self.phase = phase;
        self.turn += 1;
        self.turn
    }

    pub(crate) fn task(&mut self) -> &mut TaskState {
        &mut Arc::make_mut(&mut self.tasks)[0]
    }

    pub(crate) fn note(&mut self, time: Timestamp, kind: EventKind) {
        self.task().note(TaskEvent::new(time, kind));
    }

    /// The deployment that waits for its health.
    pub(crate) fn on_trial_for(&self) -> Option<DeploymentId> {
        self.alloc.deployment_id.filter(|id| self.alloc.health.is_none() && self.judged_for != Some(*id))
    }
}

impl LocalAllocs for Client {
    fn get(&self, id: AllocId) -> Option<LocalAlloc<'_>> {
        self.runs.get(&id).map(AllocRun::local)
    }

    fn all(&self) -> impl ExactSizeIterator<Item = LocalAlloc<'_>> {
        self.runs.values().map(AllocRun::local)
    }

    /// Here, all records arrive with the inventory.
    fn is_outdated(&self, _: AllocId) -> bool {
        false
    }

    /// These tasks have neither downloads nor holds.
    fn runs_on(&self, _: AllocId) -> bool {
        false
    }

    fn is_kept(&self, id: AllocId) -> bool {
        self.runs.get(&id).is_some_and(|run| run.kept_until.is_some())
    }

    fn has_data(&self, alloc: &Allocation) -> bool {
        self.runs.get(&alloc.id).is_some_and(|run| run.disk > 0)
    }

    /// It decides only the text of an event.
    fn has_trashed_disk(&self, _: &Allocation) -> bool {
        false
    }
}

impl Client {
    pub(crate) fn new(number: u32) -> Self {
        Self { number, node_id: testing::node(number).build().id, is_up: true, ..Self::default() }
    }

    pub(crate) fn description(&self) -> NodeDescription {
        let (class, cpu) = if self.number.is_multiple_of(3) { ("large", 6000) } else { ("small", 3000) };
        let mut description = testing::node(self.number).size(cpu, 4096).csi_plugin().description();
        description.node_class = class.into();
        let full =
            orch_model::node::NodeCondition { kind: orch_model::node::ConditionKind::DiskFull, text: "full".into() };
        description.conditions.extend(self.has_full_disk.then_some(full));
        description.attributes.insert("orch.version".into(), env!("CARGO_PKG_VERSION").into());
        // Admission, which the jobs of sources pass, asks for it.
        description.attributes.insert("orch.features".into(), "depends_on".into());
        description.attributes.insert("plugins.host_volume.mkdir.version".into(), "0.0.1".into());
        description.host_volumes.extend(self.volumes.values().map(|VolumeCopy { volume, .. }| {
            (volume.name.clone(), NodeVolume { path: volume.host_path.clone(), read_only: false, id: Some(volume.id) })
        }));
        description
    }

    pub(crate) const fn is_reachable(&self) -> bool {
        self.is_up && !self.is_partitioned
    }

    pub(crate) fn run(&mut self, id: AllocId) -> &mut AllocRun {
        self.runs.get_mut(&id).unwrap()
    }

    /// Whether an allocation that has not ended asks for the host volume of this name.
    pub(crate) fn uses_volume(&self, name: &str) -> bool {
        self.runs.values().any(|run| run.has_runner() && run.alloc.host_volumes().any(|ask| ask.source == name))
    }

    /// Ends all processes and mounts. Records and files survive.
    pub(crate) fn crash(&mut self) {
        self.is_up = false;
        self.session = None;
        for run in self.runs.values_mut().filter(|run| run.phase != Phase::Ended) {
            run.enter(Phase::Held(None));
            run.mounts.clear();
        }
    }

    pub(crate) fn boot(&mut self, now: Timestamp) {
        if self.is_up || self.is_lost {
            return;
        }
        self.is_up = true;
        for run in self.runs.values_mut().filter(|run| run.phase != Phase::Ended) {
            let delay = offline::restart_delay(&run.alloc, RESTART_DELAY);
            run.enter(Phase::Held(delay.map(|delay| now.plus(delay.into()))));
        }
    }

    /// Takes the servers' records of this node's allocations.
    pub(crate) fn receive(&mut self, state: &State, now: Timestamp) {
        let before = self.received.replace(state.last_index());
        if before == self.received {
            return;
        }
        let is_inventory = before.is_none();
        let node_id = self.node_id;
        for (id, run) in self.runs.iter_mut().filter(|(id, run)| !run.removed && state.alloc(id).is_none()) {
            let is_kept = is_inventory && succession::is_worth_keeping(run.local());
            run.kept_until = is_kept.then(|| now.plus(KEPT_FOR.into()));
            run.removed = true;
            self.unacked.remove(id);
        }
        for alloc in state.allocs_of_node(&node_id) {
            let Some(run) = self.runs.get(&alloc.id) else {
                self.add(alloc);
                continue;
            };
            let is_news = run.removed || run.alloc.alloc_modify_index < alloc.alloc_modify_index;
            if run.removed || is_inventory && alloc.client_status == ClientStatus::Unknown {
                self.repeat_update(alloc.id);
            }
            if is_news {
                self.replace_record(alloc);
            }
        }
        for run in self.runs.values_mut().filter(|run| matches!(run.phase, Phase::Held(_))) {
            run.enter(Phase::Waiting);
        }
    }

    fn add(&mut self, alloc: &Arc<Allocation>) {
        let run = self.runs.entry(alloc.id).or_insert(AllocRun::new(Arc::clone(alloc)));
        if reports::was_collected(alloc) {
            run.tasks = Arc::clone(&alloc.tasks);
            run.task().state = TaskRunState::Dead;
            run.collected = true;
            run.enter(Phase::Ended);
            self.report(alloc.id, ClientStatus::Lost, None);
        }
    }

    fn replace_record(&mut self, alloc: &Arc<Allocation>) {
        let run = self.run(alloc.id);
        let former = std::mem::replace(&mut run.alloc, Arc::clone(alloc));
        run.removed = false;
        run.kept_until = None;
        if former.deployment_id != alloc.deployment_id {
            run.judged_for = None;
            run.checked_for = None;
            self.unacked.entry(alloc.id).and_modify(|update| update.health = None);
        }
    }

    fn repeat_update(&mut self, id: AllocId) {
        let run = &self.runs[&id];
        let client_status = reports::repeated_status(run.local());
        let update =
            AllocUpdate { id, client_status, tasks: Arc::clone(&run.tasks), health: None, services: run.services() };
        self.unacked.entry(id).or_insert(update);
    }

    /// Sets the status of an allocation, and queues an update. `health` counts only while a deployment waits for it.
    pub(crate) fn report(&mut self, id: AllocId, client_status: ClientStatus, health: Option<bool>) {
        let queued = self.unacked.get(&id).and_then(|update| update.health);
        let run = self.run(id);
        run.status = client_status;
        let health = health.filter(|_| run.on_trial_for().is_some());
        if health.is_some() {
            run.judged_for = run.alloc.deployment_id;
        }
        if !run.removed {
            let tasks = Arc::clone(&run.tasks);
            let services = run.services();
            self.unacked.insert(id, AllocUpdate { id, client_status, tasks, health: health.or(queued), services });
        }
    }

    pub(crate) fn next_batch(&self) -> Vec<(NodeId, AllocUpdate)> {
        let may_send = |alloc: &&AllocUpdate| {
            alloc.client_status.is_terminal() || !reports::is_given_up(&self.runs[&alloc.id].alloc)
        };
        self.unacked.values().filter(may_send).map(|update| (self.node_id, update.clone())).collect()
    }

    /// Removes committed updates from the queue, unless there is a newer one of the same allocation.
    pub(crate) fn acknowledge(&mut self, updates: &[AllocUpdate]) {
        self.unacked.retain(|_, queued| !updates.contains(queued));
    }

    /// Removes the directories of removed allocations, unless their disks wait for a successor.
    pub(crate) fn clean_up(&mut self, now: Timestamp) {
        let is_kept =
            |run: &AllocRun| run.kept_until.is_some_and(|end| now < end || succession::has_heir(self, &run.alloc));
        let gone = self.runs.values().filter(|run| run.removed && run.phase == Phase::Ended && !is_kept(run));
        for id in gone.map(|run| run.alloc.id).collect::<Vec<_>>() {
            self.runs.remove(&id);
        }
    }
}

/// Whether an allocation of a service ends by itself. It is healthy once it has.
pub(crate) fn is_migration(alloc: &Allocation) -> bool {
    alloc.task_group().is_some_and(|group| group.ends_on_success())
}
