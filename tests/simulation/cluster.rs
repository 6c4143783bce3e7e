//! The simulated cluster: an event queue, three servers with one log, clients and an unreliable network, in one thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::ids::{ClusterId, RaftId};
use orch_model::node::{Eligibility, NodeStatus};
use orch_model::operator::{Algorithm, SchedulerConfig};
use orch_model::plan::{Plan, PlanResult};
use orch_model::seed::Seed;
use orch_model::{AllocId, DeploymentId, EvalId, JobKey, NodeId, Timestamp, testing};
use orch_server::clock::AwakeTime;
use orch_server::config::GcConfig;
use orch_server::leader::gc;
use orch_server::sessions::SilentSession;
use orch_state::commands::*;
use orch_state::{Command, Entry, ProposalId, RULES, Reply, State, apply, snapshot};

use crate::client::{AllocAction, Client, is_migration};
use crate::coverage::Coverage;
use crate::invariants::{self, ClientContacts, Registrations, SucceededSteps, TerminalAllocs};
use crate::leader::{Leader, Now, WorkerStep};
use crate::trace::{Trace, summary};
use crate::workload::{self, Fault, RolloutAction, TaskBehaviour, UserAction, Workload};

pub(crate) use controllers::Controllers;
use events::{Damage, Event, Proposer};

mod controllers;
mod deployments;
mod events;
mod faults;
mod leadership;
mod log;
mod sessions;

/// Number of phases with faults, each followed by a recovery.
const ROUNDS: u32 = 2;

/// Length of a phase with faults.
const FAULTS_MS: u64 = 180_000;

/// Maximum time to settle after the faults.
const SETTLE_MS: u64 = 3_600_000;

/// Time in which the settled cluster must stay settled. Longer than the retention times of the garbage collector.
const SETTLED_MS: u64 = 300_000;

/// Time after which clients leave a server that does not respond.
const SERVER_TIMEOUT_MS: u64 = 9_000;

/// Wall-clock time at the start, in nanoseconds since 1970.
const START_TIME: i64 = 1_700_000_000_000_000_000;

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) state: State,
    pub(crate) leader: Leader,
    pub(crate) clients: Vec<Client>,
    pub(crate) terminal_allocs: TerminalAllocs,
    pub(crate) registrations: Registrations,
    pub(crate) client_contacts: ClientContacts,
    pub(crate) trace: Trace,
    pub(crate) coverage: Coverage,
    succeeded_steps: SucceededSteps,
    workload: Workload,
    /// Requests a second to each autoscaled service.
    requests: u64,
    /// Source of all randomness. Reordering its draws changes the runs of all seeds.
    seed: Seed,
    start: Instant,
    /// Virtual time since the start. The times below are on the same scale.
    now_ms: u64,
    /// Queue of events by time, then by order of insertion.
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    last_index: u64,
    /// Number of proposals so far.
    proposals: u64,
    applied_ids: BTreeSet<ProposalId>,
    servers: Vec<Server>,
    leader_server: usize,
    /// Plans that wait to be committed, with the term and token of their worker.
    plans: Vec<(u64, u64, Plan)>,
    /// Latest session report of each server, until the failure detector reads it.
    session_reports: BTreeMap<RaftId, Vec<SilentSession>>,
    /// Whether faults are injected and users act. Otherwise, the cluster can settle.
    injects_faults: bool,
    /// Until then, most proposals fail.
    no_quorum_until: u64,
    /// Until then, the failure detector does not run.
    detector_paused_until: u64,
    /// Until then, messages take seconds.
    overloaded_until: u64,
    /// Time of the next event for the timer of the deployment watcher.
    watcher_timer: Option<u64>,
    /// Number of successive expirations of that timer without an action.
    idle_watcher_timers: u32,
}

#[derive(Debug, Default)]
struct Server {
    is_up: bool,
    /// Start and end of the latest pause of the process.
    paused: (u64, u64),
    clock: AwakeTime,
    /// Includes sessions that the state assigns to this server, but that were lost when it went down. These count as
    /// silent from when the server first misses them.
    sessions: BTreeMap<NodeId, ServerSession>,
}

/// A client's session as its server knows it.
#[derive(Debug, Clone, Copy)]
struct ServerSession {
    epoch: u64,
    /// Latest sign of life, by the clock of the server.
    last_heard: Duration,
}

impl Server {
    const fn is_running(&self, now_ms: u64) -> bool {
        self.is_up && now_ms >= self.paused.1
    }

    /// Whether clients have given up their sessions with this server.
    const fn is_abandoned(&self, now_ms: u64) -> bool {
        !self.is_up || (now_ms < self.paused.1 && now_ms - self.paused.0 >= SERVER_TIMEOUT_MS)
    }
}

impl Cluster {
    pub(crate) fn new(number: u64, workload: Workload) -> Self {
        let mut seed = Seed::of(EvalId::default().as_uuid(), number);
        let start = Instant::now();
        let state = State::default();
        let now = Now { instant: start, wall: Timestamp(START_TIME) };
        let leader = Leader::new(1, &state, now, start);
        let servers = (0..3).map(|_| Server { is_up: true, ..Server::default() }).collect();
        let nodes = 3 + u32::try_from(seed.below(5)).unwrap();
        let mut cluster = Self {
            state,
            leader,
            clients: Vec::new(),
            terminal_allocs: TerminalAllocs::default(),
            registrations: Registrations::default(),
            client_contacts: ClientContacts::default(),
            trace: Trace::default(),
            coverage: Coverage::default(),
            succeeded_steps: SucceededSteps::default(),
            workload,
            requests: 0,
            seed,
            start,
            now_ms: 0,
            events: BTreeMap::new(),
            event_count: 0,
            last_index: 0,
            proposals: 0,
            applied_ids: BTreeSet::new(),
            servers,
            leader_server: 0,
            plans: Vec::new(),
            session_reports: BTreeMap::new(),
            injects_faults: false,
            no_quorum_until: 0,
            detector_paused_until: 0,
            overloaded_until: 0,
            watcher_timer: None,
            idle_watcher_timers: 0,
        };
        let cluster_id = ClusterId::from_uuid(cluster.seed.uuid());
        cluster.apply(Command::FormCluster(FormCluster { cluster_id, version: RULES }));
        for _ in 0..nodes {
            cluster.add_client();
        }
        for server in 0..3 {
            cluster.after(0, Event::SendSessionReport(server));
        }
        cluster.after(0, Event::LeaderTick);
        if workload == Workload::Steered {
            cluster.after(0, Event::ControllerTick);
        }
        cluster.after(60_000, Event::RetryConflicts);
        cluster.after(20_000, Event::CollectGarbage);
        cluster
    }

    /// Runs the simulation. Panics if an invariant is violated.
    pub(crate) fn run(&mut self) {
        for _ in 0..ROUNDS {
            self.injects_faults = true;
            self.after(500, Event::UserAction);
            self.after(2000, Event::InjectFault);
            self.run_for(FAULTS_MS);
            self.repair_all();
            self.settle();
            // Garbage collection of finished objects must not cause new work.
            self.run_for(SETTLED_MS);
            self.settle();
        }
    }

    fn run_for(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        while self.now_ms < end {
            self.step();
        }
    }

    fn settle(&mut self) {
        let deadline = self.now_ms + SETTLE_MS;
        while let Some(reason) = self.unsettled() {
            assert!(self.now_ms < deadline, "the cluster does not settle: {reason}");
            self.step();
        }
        self.trace.add(&self.time(), "settled");
        invariants::settled(self);
    }

    /// The state, serialized, to compare runs.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        snapshot::write(&self.state, &mut bytes).unwrap();
        bytes
    }

    /// Virtual time and latest log index, for messages.
    pub(crate) fn time(&self) -> String {
        format!("{:>9.3}s entry {:>5}", Duration::from_millis(self.now_ms).as_secs_f64(), self.last_index)
    }

    pub(crate) fn now(&self) -> Now {
        let wall = Timestamp(START_TIME + i64::try_from(self.now_ms).unwrap() * 1_000_000);
        Now { instant: self.start + Duration::from_millis(self.now_ms), wall }
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now_ms + ms, self.event_count), event);
    }

    /// A random number in `min..=max`.
    fn between(&mut self, min: u64, max: u64) -> u64 {
        min + self.seed.below(max - min + 1)
    }

    /// Returns true with a probability of `percent`.
    fn chance(&mut self, percent: u64) -> bool {
        self.seed.below(100) < percent
    }

    fn random_item<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        let position = usize::try_from(self.seed.below(items.len() as u64)).unwrap();
        items.get(position).cloned()
    }

    /// Random delay of a message, in milliseconds.
    fn latency(&mut self) -> u64 {
        if self.now_ms < self.overloaded_until {
            return self.between(500, 8000);
        }
        if self.injects_faults && self.chance(5) { self.between(100, 4000) } else { self.between(1, 30) }
    }

    fn eval_id(&mut self) -> EvalId {
        EvalId::from_uuid(self.seed.uuid())
    }

    /// Advances the clock to the next event and handles it.
    fn step(&mut self) {
        let ((at, _), event) = self.events.pop_first().expect("periodic events never end");
        self.now_ms = self.now_ms.max(at);
        self.handle(event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Commit { id, command, proposer } => self.commit(id, command, proposer),
            Event::CommitPlans => self.commit_plans(),
            Event::PlanDone { term, token, result } if term == self.leader.term => match result {
                Some((result, placements)) if self.leader.plan_done(token, &result, placements) => {
                    self.run_worker(token);
                }
                Some(_) => self.worker_finished(token, false),
                None => self.worker_finished(token, true),
            },
            Event::RunWorker { term, token } if term == self.leader.term => self.run_worker(token),
            Event::ProcessChanges => self.process_changes(),
            Event::LeaderTick => {
                self.leader_tick();
                self.after(500, Event::LeaderTick);
            }
            Event::ControllerTick => {
                self.run_controllers();
                self.after(1000, Event::ControllerTick);
            }
            Event::WatcherTimer { at } if self.watcher_timer == Some(at) => self.watcher_timer_expired(),
            Event::WatcherActionDone { term, id, done } if term == self.leader.term => {
                self.watcher_action_done(id, done);
            }
            Event::Finish if !self.injects_faults => {
                self.finish();
                self.after(5000, Event::Finish);
            }
            Event::RetryConflicts => {
                self.leader.retry_conflicts(self.now());
                self.after(60_000, Event::RetryConflicts);
            }
            Event::SendSessionReport(server) => {
                self.send_session_report(server);
                self.after(1000, Event::SendSessionReport(server));
            }
            Event::SessionReport { server, silent } => {
                self.session_reports.insert(RaftId(server as u64), silent);
            }
            Event::CollectGarbage => {
                self.collect_garbage();
                self.after(20_000, Event::CollectGarbage);
            }
            Event::ClientTick(client) => {
                self.client_tick(client);
                self.after(1000, Event::ClientTick(client));
            }
            Event::SyncClient(client) => self.sync_client(client),
            Event::TasksStart { client, alloc, run } => self.tasks_started(client, alloc, run),
            Event::TasksExit { client, alloc, run, status } => {
                let now = self.now().wall;
                if self.clients[client].is_up && self.clients[client].set_status(alloc, run, status, now) {
                    self.send_updates(client);
                    // Its successor may have waited for that.
                    self.after(0, Event::SyncClient(client));
                }
            }
            Event::HealthDetermined { client, alloc, run, deployment, is_healthy } => {
                if self.clients[client].is_up && self.clients[client].set_health(alloc, run, deployment, is_healthy) {
                    self.send_updates(client);
                }
            }
            Event::UpdatesAcked { client, updates } => {
                if self.clients[client].is_reachable() {
                    self.clients[client].acknowledge(&updates);
                }
            }
            Event::SessionOpened { client, server, epoch } => self.session_opened(client, server, epoch),
            Event::InjectFault if self.injects_faults => {
                let fault = Fault::random(&mut self.seed);
                self.inject(fault);
                let pause = self.between(500, 12_000);
                self.after(pause, Event::InjectFault);
            }
            Event::UserAction if self.injects_faults => {
                let action = UserAction::random(&mut self.seed);
                self.act_as_user(action);
                let pause = self.between(50, 4000);
                self.after(pause, Event::UserAction);
            }
            Event::Repair(damage) => self.repair(damage),
            // Events of an old leader, a replaced timer or the other phase.
            Event::PlanDone { .. } | Event::RunWorker { .. } | Event::WatcherActionDone { .. } => {}
            Event::WatcherTimer { .. } | Event::Finish | Event::InjectFault | Event::UserAction => {}
        }
    }

    /// The first reason why the cluster has not settled, or `None` if it has.
    fn unsettled(&self) -> Option<String> {
        let is_periodic = |event: &Event| {
            matches!(
                event,
                Event::LeaderTick
                    | Event::ControllerTick
                    | Event::RetryConflicts
                    | Event::SendSessionReport(_)
                    | Event::SessionReport { .. }
                    | Event::CollectGarbage
                    | Event::ClientTick(_)
                    | Event::WatcherTimer { .. }
                    | Event::Finish
                    | Event::Repair(_)
                    | Event::InjectFault
                    | Event::UserAction
            )
        };
        if let Some(event) = self.events.values().find(|event| !is_periodic(event)) {
            return Some(format!("{event:?}"));
        }
        if let Some(active) =
            self.state.deployments().find(|deployment| deployment.is_active() && !deployment.lacks_room)
        {
            return Some(format!("deployment {} of {} is active: {active:#?}", active.id, active.job_key()));
        }
        if !self.leader.is_idle(self.state.jobs().filter(|row| row.lacks_room).count()) {
            let (broker, watcher) = (self.leader.broker.counts(), self.leader.watcher.counts());
            return Some(format!("counts of the evaluation broker {broker:?}, of the deployment watcher {watcher:?}"));
        }
        if let Some(node) = self.state.nodes().find(|node| node.drain.is_some()) {
            return Some(format!("node {} is being drained: {:?}", node.described.name, node.drain));
        }
        for client in &self.clients {
            let node = self.state.node(&client.node_id);
            let is_settled = match node {
                None => client.is_lost,
                Some(node) if client.is_lost => node.status == NodeStatus::Down,
                Some(node) => node.status == NodeStatus::Ready && client.session.is_some(),
            };
            if !is_settled || (!client.is_lost && !client.unacked.is_empty()) {
                return Some(format!("node {} is {:?}: {client:?}", client.number, node.map(|node| node.status)));
            }
        }
        if self.state.allocs().any(|alloc| alloc.transition.finishes_requests && !alloc.is_client_terminal()) {
            return Some("an allocation finishes its requests".to_owned());
        }
        if self.has_due_gate() {
            return Some("a gate is due".to_owned());
        }
        let mut evals = self.state.evals().filter(|eval| !eval.status.is_terminal());
        // The leader cancels superseded evaluations at its next tick, and retries those with conflicts later.
        let due = evals.find(|eval| eval.status == EvalStatus::Pending || eval.trigger == Trigger::MaxPlanAttempts);
        due.map(|eval| format!("evaluation {} of {} is {}", eval.id, eval.job_id, eval.status))
    }
}
