//! Servers in memory: the real state, to which commands are applied at once, without a log.

use std::collections::BTreeMap;
use std::io::{Seek, SeekFrom, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_api::operator::{AutopilotHealth, HeldNode};
use orch_api::volume::HostVolumeDeleteResponse;
use orch_api::{AgentMember, BrakeStatus, PartHealth, RaftConfiguration, RaftServer, TransferLeadership};
use orch_http::control::{
    AclBootstrapFiles, Backup, Backups, CheckedReceiver, ClusterSecurity, DeleteHostVolume, DryRun, Forwarding,
    HostVolumeWritten, JobPlanning, Joined, KeyManagement, LeadershipTarget, NotifierReceivers, Operations,
    PutHostVolume, ServerMembership, StateAccess, VolumeManagement, rejected,
};
use orch_http::{Body, Consistency, ControlPlane, Error, Request, Response, Scope, Table, View};
use orch_model::acl::AclToken;
use orch_model::allocation::{AllocUpdate, ClientStatus, TaskRunState, TaskState};
use orch_model::apps::{App, Rendering};
use orch_model::enrolment::CertificateAuthority;
use orch_model::evaluation::{DesiredUpdates, Explanation, NearMiss, Unplaced};
use orch_model::ids::{PlanId, Secret};
use orch_model::keyring::{RootKeyState, Sealed};
use orch_model::node::NodeDescription;
use orch_model::notify::{Notifier, NotifierFormat};
use orch_model::plan::{Placement, Plan, PlanResult};
use orch_model::region::RegionDescription;
use orch_model::seed::Seed;
use orch_model::volume::VolumeState;
use orch_model::{
    AllocId, ClusterId, EvalId, HostVolume, Job, JobKey, NodeId, RaftId, RootKeyId, StateIndex, Timestamp, testing,
};
use orch_node_api::AccessMode;
use orch_node_api::calls::NodeTransport;
use orch_scheduler::SimulatedDrain;
use orch_scheduler::simulation::{Scenario, Simulation};
use orch_state::commands::{
    ApplyPlans, ChangeRootKeys, CreateAuthority, DeleteHostVolume as DeleteCommand, DeleteStep, DrainRequest,
    FormCluster, FormerKey, PutHostVolume as PutCommand, RegisterJob, RegisterNode, UpdateAllocs,
};
use orch_state::{Command, Committed, Entry, RULES, Rejection, Reply, State, apply};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tower::ServiceExt as _;
use uuid::Uuid;

use super::fake_node::ask;

/// When the first entry was stamped, in nanoseconds: the first second of 2030. Each later entry is a second younger.
const EPOCH: i64 = 1_893_456_000_000_000_000;

/// The secret of node 1.
pub const NODE_SECRET: &str = "5f0c7a1e-9b3d-4c55-8f0a-2d7b1c6e4a90";

/// The token in the server's file.
pub const OWNER_TOKEN: &str = "0e1f3c52-7a44-4b1d-9c60-5d2e8f7a6b31";

/// A control plane whose writes are applied at once.
pub struct Servers {
    /// Shared with the followers.
    state: Arc<watch::Sender<Arc<State>>>,
    /// Where the leader is, if this is a follower. It lacks the keys, as one does that has just joined.
    leader: Option<SocketAddr>,
    pub knows_leader: Mutex<bool>,
    /// Whether this server has restarted, and does not know how far its log is committed.
    pub is_behind: Mutex<bool>,
    /// The mode until the cluster is secured.
    pub access_mode: Mutex<AccessMode>,
    /// Whether the root key and the CA appear as soon as a request waits for them.
    creates_on_demand: bool,
    /// Number of waits that have ended.
    pub woken: Mutex<usize>,
    /// Requests to the servers beside their state.
    asked: Mutex<Vec<String>>,
    /// Where the agents of nodes are; one that is not here is answered for.
    pub agents: Mutex<BTreeMap<NodeId, SocketAddr>>,
    /// Answers in place of all nodes, without sockets.
    pub all_nodes: Mutex<Option<axum::Router>>,
    /// What the operator of the server has put on its disk.
    pub bootstrap_files: Mutex<AclBootstrapFiles>,
}

impl Servers {
    /// Servers that have formed their cluster, with node 1.
    pub fn new() -> Arc<Self> {
        Self::with_rules(RULES)
    }

    /// The same, while the oldest server knows only these rules.
    pub fn with_rules(version: u16) -> Arc<Self> {
        let servers = Self::serving(Arc::new(watch::Sender::new(Arc::default())), None);
        servers.form(version);
        let node = testing::node(1);
        let node_id = node.clone().build().id;
        let secret_id = Secret::new(NODE_SECRET.to_owned());
        let description = Arc::new(NodeDescription { secret_id, ..node.description() });
        servers.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 1 }));
        Arc::new(servers)
    }

    /// Servers that have just elected their first leader, which creates nothing by itself.
    pub fn just_elected() -> Arc<Self> {
        Arc::new(Self { creates_on_demand: false, ..Self::serving(Arc::new(watch::Sender::new(Arc::default())), None) })
    }

    pub fn form(&self, version: u16) {
        let cluster_id = ClusterId::from_uuid(Uuid::from_u128(99));
        self.write(Command::FormCluster(FormCluster { cluster_id, version }));
    }

    /// Creates the root key and the CA. Returns the CA.
    pub fn create_authority(&self) -> CertificateAuthority {
        let authority = CertificateAuthority {
            certificate: "root".into(),
            key: self.seal(b"", b"").unwrap(),
            predecessors: Vec::new(),
            created_at: Timestamp(0),
            create_index: StateIndex(0),
        };
        self.write(Command::CreateAuthority(CreateAuthority { authority: authority.clone() }));
        authority
    }

    /// Another server with the same state. `leader` is where the agents' API of this one listens.
    pub fn follower(&self, leader: SocketAddr) -> Arc<Self> {
        Arc::new(Self::serving(Arc::clone(&self.state), Some(leader)))
    }

    /// Another cluster that starts with the current state of this one.
    pub fn fork(&self) -> Arc<Self> {
        Arc::new(Self::serving(Arc::new(watch::Sender::new(self.state())), None))
    }

    fn serving(state: Arc<watch::Sender<Arc<State>>>, leader: Option<SocketAddr>) -> Self {
        Self {
            state,
            leader,
            knows_leader: Mutex::new(true),
            is_behind: Mutex::new(false),
            access_mode: Mutex::new(AccessMode::Open),
            creates_on_demand: true,
            woken: Mutex::new(0),
            asked: Mutex::default(),
            agents: Mutex::default(),
            all_nodes: Mutex::default(),
            bootstrap_files: Mutex::default(),
        }
    }

    pub fn state(&self) -> Arc<State> {
        self.state.borrow().clone()
    }

    pub fn set_state(&self, state: Arc<State>) {
        self.state.send_replace(state);
    }

    fn apply(&self, command: Command) -> Result<Committed, Rejection> {
        let mut state = State::clone(&self.state());
        let index = state.last_index().0 + 1;
        let stamp = Timestamp(EPOCH + i64::try_from(index - 1).unwrap() * 1_000_000_000);
        let reply = apply(&mut state, index, &Entry::new(RULES, stamp, command)).reply;
        if let Reply::Rejected(rejection) = reply {
            return Err(rejection);
        }
        self.state.send_replace(Arc::new(state));
        Ok(Committed { index: StateIndex(index), reply })
    }

    /// Applies a command that the state must not reject.
    pub fn write(&self, command: Command) -> Committed {
        self.apply(command).unwrap()
    }

    /// Writes a version of a job; its evaluation has the id `eval`.
    pub fn register(&self, job: Job, eval: u32) -> Arc<Job> {
        let key = job.key();
        self.write(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id(eval)))));
        self.state().job(&key).unwrap().clone()
    }

    /// An empty plan for the current version of a job, made for evaluation `eval`.
    pub fn plan(&self, job: &JobKey, eval: u32) -> Plan {
        let state = self.state();
        let row = state.job_row(job).unwrap();
        Plan::new(PlanId::from_uuid(Uuid::new_v4()), eval_id(eval), row.job.version_key(), row.placed_index)
    }

    /// Commits a plan, all of which must fit.
    pub fn commit(&self, plan: Plan) {
        let committed = self.write(Command::ApplyPlans(ApplyPlans { plans: vec![plan] }));
        let Reply::Plans(results) = committed.reply else { panic!("{committed:?}") };
        assert!(matches!(&results[..], [PlanResult::Committed { refused, .. }] if refused.is_empty()), "{results:?}");
    }

    /// Places allocations with these numbers as ids on node 1, as instances with the same numbers.
    pub fn place(&self, job: &str, eval: u32, numbers: &[u32]) {
        let placements = numbers.iter().map(|number| placement(*number)).collect();
        self.commit(Plan { placements, ..self.plan(&JobKey::new(&"default".into(), &job.into()), eval) });
    }

    /// Has the client of node 1 report an allocation.
    pub fn report(&self, number: u32, client_status: ClientStatus, health: Option<bool>) {
        let state = if client_status.is_terminal() { TaskRunState::Dead } else { TaskRunState::Running };
        let tasks = Arc::from([TaskState { state, ..TaskState::default() }]);
        let update = AllocUpdate { id: alloc_id(number), client_status, tasks, health, services: None };
        let updates = vec![(testing::node(1).build().id, update)];
        self.write(Command::UpdateAllocs(UpdateAllocs { updates, seed: u64::from(number) }));
    }

    fn put_volume(&self, volume: HostVolume) -> Result<Committed, Rejection> {
        self.apply(Command::PutHostVolume(Box::new(PutCommand { volume })))
    }

    /// Makes a dynamic host volume.
    pub fn make_volume(&self, volume: HostVolume) -> Result<Committed, Rejection> {
        self.put_volume(HostVolume { state: VolumeState::Pending, ..volume.clone() })?;
        self.put_volume(HostVolume { state: VolumeState::Ready, ..volume })
    }
}

pub fn alloc_id(number: u32) -> AllocId {
    AllocId::from_uuid(Uuid::from_u128(number.into()))
}

pub fn eval_id(number: u32) -> EvalId {
    EvalId::from_uuid(Uuid::from_u128(number.into()))
}

/// A placement on node 1 that takes what an instance of the usual test job asks for, but no port.
pub fn placement(number: u32) -> Placement {
    let like = testing::alloc(u128::from(number), &Arc::default());
    Placement {
        alloc_id: like.id,
        group: 0,
        index: number,
        node_id: like.node_id,
        usage: like.usage,
        ports: like.ports,
        cores: like.cores,
        devices: like.devices,
        previous: None,
        deployment: None,
        preempts: Vec::new(),
        canary: false,
        version_of: None,
        serving_version: None,
        reschedules: Arc::default(),
        oversubscribed: false,
        scores: Arc::default(),
    }
}

impl ControlPlane for Servers {}

/// Each commit has the job `from-git`.
#[async_trait]
impl orch_http::control::SourceRepositories for Servers {
    fn has_git(&self) -> bool {
        true
    }

    fn allowed_urls(&self) -> &[String] {
        static URLS: std::sync::LazyLock<[String; 1]> =
            std::sync::LazyLock::new(|| ["https://git.example.com/shop".to_owned()]);
        &*URLS
    }

    async fn render_commit(&self, source: &App, reference: &str) -> Result<orch_model::apps::RenderedCommit, Error> {
        let job = Job { namespace: source.key.namespace.clone(), ..testing::job("from-git", 1) };
        let renderings = vec![Arc::new(Rendering { job, ..Rendering::default() })];
        Ok(orch_model::apps::RenderedCommit { id: reference.to_owned(), renderings, ..Default::default() })
    }
}

#[async_trait]
impl orch_http::control::RegionAccess for Servers {
    fn authoritative_region(&self) -> Option<&str> {
        None
    }
    fn region_root(&self) -> Option<[u8; 32]> {
        Some([7; 32])
    }
    async fn join_region(&self, _: Vec<String>, _: orch_tls::JoinToken) -> Result<String, Error> {
        Ok("east".into())
    }
    async fn region_http(&self, region: &RegionDescription, request: Request) -> Result<Response, Error> {
        Ok(Response::new(format!("{} answers {}", region.name, request.uri()).into()))
    }
}

#[async_trait]
impl StateAccess for Servers {
    async fn ensure_caught_up(&self) -> Result<(), Error> {
        if *self.is_behind.lock() { Err(Error::behind()) } else { Ok(()) }
    }
    async fn view(&self, consistency: Consistency) -> Result<View, Error> {
        if consistency == Consistency::Linearizable && !*self.knows_leader.lock() {
            return Err(Error::no_leader());
        }
        Ok(View { state: self.state(), known_leader: *self.knows_leader.lock(), last_contact: Duration::ZERO })
    }
    async fn wait(&self, scopes: &[Scope], after: StateIndex, deadline: Instant) {
        if self.creates_on_demand && scopes == [Scope::Table(Table::RootKeys), Scope::Table(Table::Enrolment)] {
            self.create_authority();
        }
        let mut changes = self.state.subscribe();
        let newer = |state: &Arc<State>| scopes.iter().any(|scope| state.scope_index(scope) > after);
        let came = tokio::time::timeout_at(deadline, changes.wait_for(newer)).await;
        drop(came);
        *self.woken.lock() += 1;
    }
    async fn propose(&self, command: Command) -> Result<Committed, Error> {
        self.apply(command).map_err(|rejection| rejected(&rejection))
    }
}

#[async_trait]
impl KeyManagement for Servers {
    async fn needs_keys_of_leader(&self) -> bool {
        self.leader.is_some()
    }
    async fn wait_for_keys(&self) {}
    async fn new_recovery_key(&self, _: bool) -> Result<Secret<String>, Error> {
        Ok(Secret::new("orch-recovery-1".into()))
    }
    async fn recover_keys(&self, recovery_key: Secret<String>) -> Result<Vec<String>, Error> {
        Ok(vec![recovery_key.reveal().clone()])
    }
    // An encryption for tests: a nonce, then context and secret, with all bits flipped.
    fn seal(&self, context: &[u8], plain: &[u8]) -> Result<Sealed, Error> {
        let key_id = match self.state().active_root_key() {
            Some(key) => key.id,
            None => {
                let key = testing::root_key(RootKeyId::from_uuid(Uuid::from_u128(1)), RootKeyState::Active);
                let former = FormerKey { id: None, rekey: false };
                self.write(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former }));
                RootKeyId::from_uuid(Uuid::from_u128(1))
            }
        };
        let bytes = Uuid::new_v4().as_bytes().iter().chain(context).chain(plain).map(|byte| !byte).collect();
        Ok(Sealed { key_id, bytes })
    }
    fn open(&self, context: &[u8], sealed: &Sealed) -> Result<Vec<u8>, Error> {
        let plain: Vec<_> = sealed.bytes.iter().skip(16).map(|byte| !byte).collect();
        let secret = plain.strip_prefix(context).ok_or_else(|| Error::internal("this is another record's secret"))?;
        Ok(secret.to_vec())
    }
    async fn rotate_root_key(&self, rekey: bool, _: Option<Timestamp>) -> Result<(RootKeyId, StateIndex), Error> {
        let former = FormerKey { id: self.state().active_root_key().map(|key| key.id), rekey };
        let key = testing::root_key(RootKeyId::from_uuid(Uuid::new_v4()), RootKeyState::Active);
        let id = key.id;
        let added = self.propose(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former })).await?;
        Ok((id, added.index))
    }
}

#[async_trait]
impl ClusterSecurity for Servers {
    async fn rotate_authority(&self) -> Result<StateIndex, Error> {
        Err(Error::no_leader())
    }
    async fn close_cluster(&self, _: AclToken) -> Result<StateIndex, Error> {
        Err(Error::no_leader())
    }
    fn access_mode(&self) -> AccessMode {
        if self.state().is_closed() { AccessMode::Secured } else { *self.access_mode.lock() }
    }
    fn has_held_owner_token(&self, hash: &orch_model::acl::SecretHash) -> bool {
        *hash == orch_http::hash_of_token(OWNER_TOKEN)
    }
    async fn owner_token(&self) -> Result<Secret<String>, Error> {
        Ok(Secret::new(OWNER_TOKEN.to_owned()))
    }
    fn ingress_pools(&self) -> &[String] {
        &[]
    }
    fn acl_bootstrap_files(&self) -> AclBootstrapFiles {
        self.bootstrap_files.lock().clone()
    }
}

#[async_trait]
impl JobPlanning for Servers {
    async fn plan_job(&self, job: Arc<Job>) -> Result<DryRun, Error> {
        let state = self.state();
        let failed = Explanation { nodes_evaluated: 3, nodes_filtered: 3, ..Explanation::default() };
        Ok(DryRun {
            index: state.last_index(),
            stored: state.job(&job.key()).cloned(),
            updates: BTreeMap::from([("web".into(), DesiredUpdates { place: 2, ..DesiredUpdates::default() })]),
            failed: BTreeMap::from([("web".into(), failed)]),
            preempted: state.alloc(&alloc_id(1)).cloned().into_iter().collect(),
            created_evals: Vec::new(),
            waits_for: BTreeMap::new(),
        })
    }
    async fn unplaced(&self, _: Arc<State>, jobs: Vec<JobKey>) -> Result<Vec<Vec<Unplaced>>, Error> {
        let explanation = Explanation {
            nodes_evaluated: 3,
            dimension_exhausted: BTreeMap::from([("memory".into(), 3)]),
            ..Explanation::default()
        };
        let near_misses = vec![NearMiss { change: "with 120 MiB less memory".into(), nodes: 2 }];
        let examples = BTreeMap::from([("memory".into(), vec![orch_model::testing::node(1).build().id])]);
        let group = Unplaced { group: "web".into(), count: 2, explanation, near_misses, examples };
        Ok(vec![vec![group]; jobs.len()])
    }
    async fn simulate(&self, state: Arc<State>, scenario: Scenario) -> Result<Simulation, Error> {
        Ok(orch_scheduler::simulation::simulate(&state, scenario, Seed::new(1)).unwrap())
    }
    async fn simulate_drain(
        &self,
        state: Arc<State>,
        node: NodeId,
        drain: DrainRequest,
    ) -> Result<SimulatedDrain, Error> {
        Ok(orch_scheduler::simulate_drain(&state, node, drain, Seed::new(1)))
    }
}

#[async_trait]
impl VolumeManagement for Servers {
    async fn put_host_volume(&self, request: PutHostVolume) -> Result<HostVolumeWritten, Error> {
        let PutHostVolume { mut volume, node, exists: _, is_from_trash: _, awaits_import: _ } = request;
        volume.node_id = node.unwrap_or(testing::node(1).build().id);
        volume.host_path = format!("/volumes/{}", volume.id);
        let id = volume.id;
        let index = self.make_volume(volume).map_err(|rejection| rejected(&rejection))?.index;
        Ok(HostVolumeWritten { volume: self.state().host_volume(&id).unwrap().clone(), index })
    }
    async fn delete_host_volume(&self, request: DeleteHostVolume) -> Result<HostVolumeDeleteResponse, Error> {
        let DeleteHostVolume { id, namespace: _, force, disposal: _ } = request;
        let step = |step| self.apply(Command::DeleteHostVolume(DeleteCommand { id, step }));
        let removed = step(DeleteStep::Begin { force }).and_then(|_| step(DeleteStep::Finish));
        let index = removed.map_err(|rejection| rejected(&rejection))?.index.0;
        Ok(HostVolumeDeleteResponse { index, data: None })
    }
}

#[async_trait]
impl NotifierReceivers for Servers {
    fn check_receiver(&self, url: &str, format: Option<NotifierFormat>, _: bool) -> Result<CheckedReceiver, Error> {
        let origin = url.rsplit_once('/').ok_or_else(|| Error::invalid("this is no URL"))?.0.to_owned();
        Ok(CheckedReceiver { url: url.to_owned(), origin, format: format.unwrap_or_default() })
    }
    fn advertised_http_address(&self) -> &'static str {
        "192.0.2.1:4646"
    }
    async fn send_test(&self, notifier: &Notifier) -> Result<(), String> {
        Err(format!("{} cannot be reached", notifier.settings.origin))
    }
}

#[async_trait]
impl Backups for Servers {
    async fn save_snapshot(&self, _: Consistency) -> Result<Backup, Error> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"a backup").unwrap();
        file.seek(SeekFrom::Start(0)).unwrap();
        Ok(Backup { file, size: 8, sha256: [7; 32], index: StateIndex(42) })
    }
    async fn restore_snapshot(&self, backup: Body) -> Result<(), Error> {
        let bytes = axum::body::to_bytes(backup, 1 << 20).await.unwrap();
        if bytes == "a backup" { Ok(()) } else { Err(Error::invalid("this is not a whole backup")) }
    }
}

#[async_trait]
impl ServerMembership for Servers {
    async fn raft_configuration(&self, _: Consistency) -> Result<RaftConfiguration, Error> {
        let server = |id: &str, node: &str| RaftServer { id: id.into(), node: node.into(), ..RaftServer::default() };
        let address = self.leader.map(|leader| leader.to_string()).unwrap_or_default();
        let leader = RaftServer { leader: true, address, ..server("1", "one.global") };
        Ok(RaftConfiguration { servers: vec![leader, server("2", "two.global")], index: 1 })
    }
    fn autopilot_health(&self) -> Result<AutopilotHealth, Error> {
        Ok(AutopilotHealth { healthy: false, leader: self.server_id(), ..AutopilotHealth::default() })
    }
    fn configured_autopilot(&self) -> orch_model::operator::AutopilotConfig {
        orch_model::operator::AutopilotConfig::default()
    }
    async fn remove_peer(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }
    async fn transfer_leadership(&self, _: LeadershipTarget) -> Result<TransferLeadership, Error> {
        Ok(TransferLeadership::default())
    }
    async fn members(&self) -> Result<Vec<AgentMember>, Error> {
        Ok(vec![AgentMember { name: "one.global".into(), ..AgentMember::default() }])
    }
    async fn force_leave(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }
    async fn join(&self, addresses: Vec<String>) -> Result<Joined, Error> {
        let (good, bad): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|address| address.starts_with("127."));
        let errors = bad.iter().map(|address| format!("{address} does not answer")).collect();
        Ok(Joined { joined: good.len(), errors })
    }
    async fn leader(&self) -> Option<String> {
        Some("127.0.0.1:4647".into())
    }
    async fn peers(&self) -> Result<Vec<String>, Error> {
        Ok(vec!["127.0.0.1:4647".into()])
    }
}

#[async_trait]
impl Forwarding for Servers {
    fn leads(&self) -> bool {
        self.leader.is_none()
    }
    async fn leader_http(&self, request: Request) -> Result<Response, Error> {
        ask(self.leader.ok_or_else(Error::no_leader)?, request).await
    }
    fn server_id(&self) -> String {
        if self.leads() { "1" } else { "2" }.into()
    }
    async fn server_http(&self, address: &str, request: Request) -> Result<Response, Error> {
        ask(address.parse().map_err(|_| Error::internal("the server does not respond"))?, request).await
    }
}

#[async_trait]
impl NodeTransport for Servers {
    async fn node_http(&self, node: NodeId, request: Request) -> Result<Response, Error> {
        if self.state().node(&node).is_none() {
            return Err(Error::not_found("No path to node"));
        }
        let all_nodes = self.all_nodes.lock().clone();
        if let Some(router) = all_nodes {
            return Ok(router.oneshot(request).await.unwrap());
        }
        let agent = self.agents.lock().get(&node).copied();
        match agent {
            Some(agent) => ask(agent, request).await,
            None => Ok(Response::new(Body::from(format!("node {node} answers {}", request.uri())))),
        }
    }
}

#[async_trait]
impl Operations for Servers {
    fn node_contacts(&self) -> Vec<orch_api::fleet::NodeContact> {
        Vec::new()
    }

    fn schedulers(&self) -> orch_http::control::Schedulers {
        orch_http::control::Schedulers { count: 1, ..Default::default() }
    }

    async fn set_schedulers(&self, _: usize) {}

    async fn system_gc(&self) -> Result<(), Error> {
        Ok(())
    }
    fn autoscaling(&self, _: &orch_model::JobKey) -> Result<Vec<orch_model::scaling::AutoscalingStatus>, Error> {
        Ok(Vec::new())
    }

    fn pool_scaling(&self, _: &str) -> Option<orch_api::scaling::PoolScaling> {
        None
    }

    async fn brake_status(&self) -> Result<BrakeStatus, Error> {
        let released = self.asked.lock().iter().any(|asked| asked == "release");
        let held = HeldNode { id: "a".into(), name: "node-1".into(), since: Timestamp(EPOCH).into() };
        let held = if released { Vec::new() } else { vec![held] };
        Ok(BrakeStatus {
            tokens: 0.5,
            capacity: 5.0,
            refill_period: orch_model::Nanos::from_secs(60),
            hold: orch_model::Nanos::from_secs(300),
            held,
        })
    }
    async fn reset_clock(&self) -> Result<orch_model::Nanos, Error> {
        self.asked.lock().push("reset clock".into());
        Ok(orch_model::Nanos::ZERO)
    }
    async fn brake_release(&self) -> Result<BrakeStatus, Error> {
        self.asked.lock().push("release".into());
        self.brake_status().await
    }
    async fn health(&self) -> PartHealth {
        PartHealth::well()
    }
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        BTreeMap::from([("raft".into(), BTreeMap::from([("state".into(), "Leader".into())]))])
    }
}
