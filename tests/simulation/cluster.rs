//! The simulated cluster: an event queue, three servers with one log, clients and an unreliable network, in one thread.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::ids::{ClusterId, RaftId};
use orch_model::node::NodeStatus;
use orch_model::plan::{Plan, PlanResult};
use orch_model::seed::Seed;
use orch_model::{
    AllocId, Allocation, DeploymentId, EvalId, Job, JobKey, Namespace, Nanos, NodeId, StateIndex, Timestamp, testing,
};
use orch_server::clock::AwakeTime;
use orch_server::config::GcConfig;
use orch_server::leader::gc;
use orch_server::leader::scheduling::queues::Ending;
use orch_server::sessions::SilentSession;
use orch_state::commands::*;
use orch_state::{Applied, Command, Entry, ProposalId, RULES, Reply, State, apply, snapshot};

use crate::coverage::Coverage;
use crate::invariants::{self, Ledger};
use crate::jobs::{self, TaskBehaviour};
use crate::leader::{Leader, LeaderTask, Now, WorkerStep};
use crate::node::{AllocRun, Client, Content, Mount, Phase, VolumeCopy, is_migration};
use crate::scenario::{Action, Feature, Scenario, Step};
use crate::trace::{Trace, node_name, summary};

pub(crate) use apps::{CONFIRMED, SERVICE, is_of_store};
pub(crate) use backlogs::BACKLOG_JOBS;
pub(crate) use controllers::Controllers;
use csi::Storage;
use events::{Damage, Event, Proposer, TaskChange};
pub(crate) use regions::REGIONS;
pub(crate) use sources::Repository;

mod apps;
mod backlogs;
mod backups;
mod controllers;
mod csi;
mod deployments;
mod endurance;
mod events;
mod faults;
mod host_volumes;
mod hosts;
mod leadership;
mod log;
mod mesh;
mod notifiers;
mod operator;
mod regions;
mod runners;
mod sessions;
mod settling;
mod sources;
mod variables;
mod volume_moves;

const TENANTS: [&str; 2] = ["default", "other"];

/// Time after which clients leave a server that does not respond.
const SERVER_TIMEOUT_MS: u64 = 9_000;

/// Wall-clock time at the start, in nanoseconds since 1970.
const START_TIME: i64 = 1_700_000_000_000_000_000;

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) state: State,
    pub(crate) leader: Leader,
    pub(crate) clients: Vec<Client>,
    pub(crate) storage: Storage,
    pub(crate) repository: Repository,
    app_files: apps::AppFiles,
    pub(crate) ledger: Ledger,
    pub(crate) trace: Trace,
    pub(crate) coverage: Coverage,
    features: BTreeSet<Feature>,
    /// Position in [`REGIONS`].
    region: usize,
    /// By the second in which they were saved.
    backups: BTreeMap<u64, State>,
    /// Number of writes of tasks so far.
    writes: u64,
    /// Requests a second to each autoscaled service.
    requests: u64,
    /// Source of all randomness. Each step and each event sets it anew, from its own dice.
    seed: Seed,
    /// Seed of the scenario and the region; never drawn from.
    origin: u64,
    start: Instant,
    /// Virtual time since the start. The times below are on the same scale.
    now_ms: u64,
    /// Queue of events by time, then by order of insertion. Each gets its dice from its cause, so a step that shrinking
    /// removes changes only what follows from that step.
    events: BTreeMap<(u64, u64), (Event, Seed)>,
    event_count: u64,
    last_index: u64,
    /// Number of proposals so far.
    proposals: u64,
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
    /// How far the clocks of the servers are ahead.
    clock_offset: Nanos,
    /// Until then, the failure detector does not run.
    detector_paused_until: u64,
    /// Until then, the other region is out of reach.
    cut_off_until: u64,
    /// Time of the last answer of the other region.
    polled_at: u64,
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
    pub(crate) fn new(scenario: &Scenario, region: usize) -> Self {
        let mut seed = Seed::of(uuid::Uuid::from_u128(region as u128 + 1), scenario.seed);
        let start = Instant::now();
        let state = State::default();
        let now = Now { instant: start, wall: Timestamp(START_TIME) };
        let leader = Leader::new(1, &state, now, start);
        let servers = (0..3).map(|_| Server { is_up: true, ..Server::default() }).collect();
        let mut cluster = Self {
            state,
            leader,
            clients: Vec::new(),
            storage: Storage::default(),
            repository: Repository::default(),
            app_files: apps::AppFiles::default(),
            ledger: Ledger::default(),
            trace: Trace::default(),
            coverage: Coverage::default(),
            features: scenario.features.clone(),
            region,
            backups: BTreeMap::new(),
            writes: 0,
            requests: 0,
            origin: seed.next_u64(),
            seed,
            start,
            now_ms: 0,
            events: BTreeMap::new(),
            event_count: 0,
            last_index: 0,
            proposals: 0,
            servers,
            leader_server: 0,
            plans: Vec::new(),
            session_reports: BTreeMap::new(),
            injects_faults: false,
            no_quorum_until: 0,
            clock_offset: Nanos::ZERO,
            detector_paused_until: 0,
            cut_off_until: 0,
            polled_at: 0,
            overloaded_until: 0,
            watcher_timer: None,
            idle_watcher_timers: 0,
        };
        let cluster_id = ClusterId::from_uuid(cluster.seed.uuid());
        cluster.apply(Command::FormCluster(FormCluster { cluster_id, version: RULES }));
        let namespace = orch_model::namespace::NamespaceSpec { name: TENANTS[1].into(), ..Default::default() };
        cluster.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
        cluster.add_root_key();
        if cluster.has(Feature::Mesh) {
            let settings = cluster.random_mesh_settings();
            cluster.apply(Command::MaintainMesh(MaintainMesh { settings }));
        }
        cluster.register_plugin();
        cluster.join_other_region();
        for _ in 0..scenario.nodes {
            cluster.add_client();
        }
        for server in 0..3 {
            cluster.after(0, Event::SendSessionReport(server));
        }
        cluster.after(0, Event::LeaderTick);
        cluster.after(0, Event::ControllerTick);
        cluster.after(60_000, Event::SweepDeployments);
        if cluster.has(Feature::GarbageCollection) {
            cluster.after(20_000, Event::CollectGarbage);
        }
        cluster
    }

    /// Handles all events up to this time.
    pub(crate) fn run_until(&mut self, end_ms: u64) {
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end_ms) {
            let ((at, _), (event, dice)) = next.remove_entry();
            self.now_ms = at;
            self.seed = dice;
            self.handle(event);
        }
        self.now_ms = end_ms;
        self.seed = Seed::new(self.origin ^ end_ms);
    }

    /// Takes a step of the scenario, unless there is no object for it.
    pub(crate) fn take(&mut self, step: &Step) {
        self.seed = Seed::new(step.dice);
        let done = match step.action {
            Action::Fault(fault) => self.inject(fault),
            Action::User(action) => self.act_as_user(action),
            Action::Rollout(action) => self.act_on_rollout(action),
            Action::HostVolume(action) => self.act_on_host_volume(action),
            Action::Csi(action) => self.act_on_csi_volume(action),
            Action::Variable(action) => self.act_on_variable(action),
            Action::MaintainMesh => Some(self.maintain_mesh()),
            Action::ChangeIntentions => self.change_intentions(),
            Action::ChangeService => self.change_service(),
            Action::App(action) => self.act_on_app(action),
            Action::Source(action) => self.act_on_source(action),
            Action::Notifier(action) => Some(self.act_on_notifier(action)),
            Action::Backlog(action) => self.act_on_backlog(action),
            Action::SaveBackup => Some(self.save_backup()),
            Action::RestoreBackup => self.restore_backup(),
            Action::Rehearse(rehearsal) => self.rehearse(rehearsal),
        };
        done.into_iter().for_each(|line| self.tell(line));
    }

    /// Adds a line to the story of the run.
    fn tell(&mut self, line: String) {
        self.note(format!("** {line}"));
        self.trace.story.push((self.now_ms, line));
    }

    fn note(&mut self, line: String) {
        self.trace.add(self.now_ms, line);
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Whether a random failure of this feature happens now.
    fn strikes(&mut self, feature: Feature, percent: u64) -> bool {
        self.injects_faults && self.has(feature) && self.chance(percent)
    }

    /// Whether the network loses a message.
    fn is_lost(&mut self, percent: u64) -> bool {
        self.strikes(Feature::LossyNetwork, percent)
    }

    /// The state, serialized, to compare runs.
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        snapshot::write(&self.state, &mut bytes).unwrap();
        bytes
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            instant: self.start + Duration::from_millis(self.now_ms),
            wall: self.client_time().plus(self.clock_offset),
        }
    }

    /// The right time, which the nodes have.
    fn client_time(&self) -> Timestamp {
        Timestamp(START_TIME + i64::try_from(self.now_ms).unwrap() * 1_000_000)
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now_ms + ms, self.event_count), (event, Seed::new(self.seed.next_u64())));
    }

    /// A random number in `min..=max`.
    fn between(&mut self, min: u64, max: u64) -> u64 {
        min + self.seed.below(max - min + 1)
    }

    /// Returns true with a probability of `percent`.
    fn chance(&mut self, percent: u64) -> bool {
        self.seed.below(100) < percent
    }

    /// One of the items, chosen by its name: the choice stays when shrinking removes other items.
    fn random_item<T: Clone + Debug>(&mut self, items: &[T]) -> Option<T> {
        let salt = self.seed.next_u64();
        items.iter().min_by_key(|item| hash_of_name(item, salt)).cloned()
    }

    /// One of the things that `list` finds in the state.
    fn pick<T: Clone + Debug>(&mut self, list: impl FnOnce(&State) -> Vec<T>) -> Option<T> {
        self.random_item(&list(&self.state))
    }

    fn random_tenant(&mut self) -> Namespace {
        TENANTS[usize::from(self.chance(50) && self.has(Feature::Tenants))].into()
    }

    /// Random delay of a message, in milliseconds.
    fn latency(&mut self) -> u64 {
        let (least, most) = if self.now_ms < self.overloaded_until {
            (500, 8000)
        } else if self.strikes(Feature::LossyNetwork, 5) {
            (100, 4000)
        } else {
            return self.between(1, 30);
        };
        self.leader.is_prompt = false;
        self.between(least, most)
    }

    fn eval_id(&mut self) -> EvalId {
        EvalId::from_uuid(self.seed.uuid())
    }

    fn handle(&mut self, event: Event) {
        // First, so that the dice of the next one do not depend on the work of this one.
        if let Some(interval) = event.interval_ms() {
            self.after(interval, event.clone());
        }
        match event {
            Event::Commit { id, command, proposer } => self.commit(id, command, proposer),
            Event::Answer { command, proposer, outcome } => self.answer(command, proposer, outcome),
            Event::CommitPlans => self.commit_plans(),
            Event::PlanDone { term, token, result } if term == self.leader.term => match result {
                Some((result, placements)) if self.leader.plan_done(token, &result, placements) => {
                    self.run_worker(token);
                }
                Some(_) => self.worker_finished(token, Some(Ending::Logged)),
                None => self.worker_finished(token, None),
            },
            Event::RunWorker { term, token } if term == self.leader.term => self.run_worker(token),
            Event::ProcessChanges => self.process_changes(),
            Event::LeaderTick => self.leader_tick(),
            Event::ControllerTick => self.run_controllers(),
            Event::WatcherTimer { at } if self.watcher_timer == Some(at) => self.watcher_timer_expired(),
            Event::Finish if !self.injects_faults => {
                self.finish();
                self.after(5000, Event::Finish);
            }
            Event::SweepDeployments => self.leader.sweep_deployments(&self.state),
            Event::SendSessionReport(server) => self.send_session_report(server),
            Event::SessionReport { server, silent } => {
                self.session_reports.insert(RaftId(server as u64), silent);
            }
            Event::CollectGarbage => self.collect_garbage(gc::Collector::begin(false)),
            Event::ClientTick(client) => self.client_tick(client),
            Event::SyncClient(client) => self.sync_client(client),
            Event::Task { client, alloc, turn, change } => self.change_tasks(client, alloc, turn, change),
            Event::Repair(damage) => self.repair(damage),
            // Events of an old leader, a replaced timer or the other phase.
            Event::PlanDone { .. } | Event::RunWorker { .. } | Event::WatcherTimer { .. } | Event::Finish => {}
        }
    }
}

fn hash_of_name(item: &dyn Debug, salt: u64) -> u64 {
    format!("{item:?}").bytes().fold(salt, |hash, byte| Seed::new(hash ^ u64::from(byte)).next_u64())
}

/// Whether the servers take a node for gone or silent.
pub(crate) fn is_away(state: &State, node: NodeId) -> bool {
    state.node(&node).is_none_or(|node| matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected))
}
