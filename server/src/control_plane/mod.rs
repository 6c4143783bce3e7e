//! [`ServerControlPlane`]: what the HTTP API can do with the servers.
//!
//! Requests that only the leader can answer are forwarded to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_api::{AgentMember, BrakeStatus, PartHealth, RaftConfiguration, RaftServer, TransferLeadership};
use orch_http::control::{
    AclBootstrapFiles, Backup, DeleteHostVolume, DryRun, HostVolumeWritten, Joined, LeadershipTarget, PutHostVolume,
    rejected,
};
use orch_http::{Body, Consistency, ControlPlane, Kind, Request, Response, View};
use orch_model::acl::AclToken;
use orch_model::evaluation::Unplaced;
use orch_model::ids::Secret;
use orch_model::keyring::Sealed;
use orch_model::seed::Seed;
use orch_model::{Job, JobKey, NodeId, RaftId, RootKeyId, StateIndex, Timestamp};
use orch_proto::v1::peers_client::PeersClient;
use orch_state::{Command, Committed, Scope, State};
use uuid::Uuid;

use crate::cluster::{Discovery, request_status};
use crate::config::Config;
use crate::consensus::{Consensus, ConsensusError, LeaderContact, MemberStatus, RaftNode};
use crate::data_dir::Identity;
use crate::keyring::Keyring;
use crate::leader::TaskRuns;
use crate::leader::failure_detection::brake::{BrakeRequest, BrakeRequests};
use crate::leader::gc::{self, Collector};
use crate::sessions::Sessions;
use crate::transport::channels::{Channels, Purpose};
use crate::transport::{byte_stream, http_tunnel};

mod acl;
mod backups;
mod certificates;
mod dry_run;
mod keyring;
mod operators;
mod volumes;
mod write_limit;

pub use self::write_limit::WriteLimit;

/// Time for another server to respond before `server members` shows it as failed.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The most passes of `system gc`. Each pass can make further objects collectable.
const MAX_GC_PASSES: usize = 10;

/// Implements [`ControlPlane`] on this server.
#[derive(Debug)]
pub struct ServerControlPlane {
    pub config: Arc<Config>,
    pub identity: Arc<Identity>,
    pub node: Arc<RaftNode>,
    pub keyring: Arc<Keyring>,
    pub sessions: Arc<Sessions>,
    pub channels: Arc<Channels>,
    pub discovery: Arc<Discovery>,
    /// Operator requests to the brake of the failure detector.
    pub brake: Arc<BrakeRequests>,
    /// Empty unless this server leads.
    pub task_runs: Arc<TaskRuns>,
    pub write_limit: WriteLimit,
}

type HttpResult<T> = Result<T, orch_http::Error>;

fn to_http_error(error: ConsensusError) -> orch_http::Error {
    match error {
        ConsensusError::NoLeader => orch_http::Error::no_leader(),
        ConsensusError::Rejected(rejection) => rejected(&rejection),
        ConsensusError::Busy(message) => orch_http::Error::new(Kind::TooMany, message),
        ConsensusError::TooLarge(message) => orch_http::Error::new(Kind::Invalid, message),
        ConsensusError::OutcomeUnknown => orch_http::Error::outcome_unknown(error.to_string()),
        ConsensusError::Stopped(_) => orch_http::Error::new(Kind::Unavailable, error.to_string()),
        ConsensusError::Internal(message) => orch_http::Error::internal(message),
    }
}

/// A random seed, from which ids and random choices are derived reproducibly.
fn random_seed() -> u64 {
    Uuid::new_v4().as_u64_pair().0
}

impl ServerControlPlane {
    fn find_member(&self, found: impl Fn(&MemberStatus) -> bool) -> Option<MemberStatus> {
        self.node.members().into_iter().find(found)
    }

    /// Sends a request to the HTTP API of another server.
    async fn forward(&self, addr: &str, request: Request) -> HttpResult<Response> {
        let unavailable =
            |reason: String| orch_http::Error::new(Kind::Unavailable, format!("the server at {addr} {reason}"));
        let channel = self.channels.to(addr, Purpose::General).map_err(|error| unavailable(error.to_string()))?;
        let (sender, outbound) = byte_stream::channel();
        let inbound = PeersClient::new(channel)
            .tunnel(outbound)
            .await
            .map_err(|status| unavailable(format!("does not respond: {}", status.message())))?
            .into_inner();
        let connection = byte_stream::connection(inbound, sender);
        http_tunnel::send(connection, request)
            .await
            .map_err(|error| unavailable(format!("closed the connection: {error}")))
    }

    /// Whether another server responds. Raft knows that only on the leader, and not right after an election.
    async fn responds(&self, status: &MemberStatus) -> bool {
        let addr = self.node.addresses().get(status.id.0).unwrap_or_else(|| status.member.rpc_addr.clone());
        let response = tokio::time::timeout(STATUS_TIMEOUT, request_status(&self.channels, &addr)).await;
        matches!(response, Ok(Ok(reply)) if reply.raft_id == status.id.0)
    }

    fn member(&self, status: &MemberStatus, is_alive: bool) -> AgentMember {
        let (addr, port) = status.member.rpc_addr.rsplit_once(':').unwrap_or((&status.member.rpc_addr, "0"));
        let mut tags = BTreeMap::from([
            ("role".to_owned(), "nomad".to_owned()),
            ("region".to_owned(), status.member.region.clone()),
            ("dc".to_owned(), status.member.datacenter.clone()),
            ("build".to_owned(), status.member.version.clone()),
            ("revision".to_owned(), String::new()),
            ("vsn".to_owned(), "1".to_owned()),
            ("raft_vsn".to_owned(), "3".to_owned()),
            ("id".to_owned(), status.id.to_string()),
            ("rpc_addr".to_owned(), addr.to_owned()),
            ("port".to_owned(), port.to_owned()),
        ]);
        if self.config.bootstrap_expect == 1 {
            tags.insert("bootstrap".to_owned(), "1".to_owned());
        } else {
            tags.insert("expect".to_owned(), self.config.bootstrap_expect.to_string());
        }
        AgentMember {
            name: format!("{}.{}", status.member.name, status.member.region),
            addr: addr.to_owned(),
            port: port.parse().unwrap_or(0),
            tags,
            status: if is_alive { "alive" } else { "failed" }.to_owned(),
            protocol_min: 1,
            protocol_max: 1,
            protocol_cur: 1,
            delegate_min: 1,
            delegate_max: 1,
            delegate_cur: 1,
        }
    }
}

fn raft_server(status: &MemberStatus) -> RaftServer {
    RaftServer {
        id: status.id.to_string(),
        node: format!("{}.{}", status.member.name, status.member.region),
        address: status.member.rpc_addr.clone(),
        leader: status.leader,
        voter: status.voter,
        raft_protocol: "3".into(),
    }
}

#[async_trait]
impl ControlPlane for ServerControlPlane {
    async fn view(&self, consistency: Consistency) -> HttpResult<View> {
        let LeaderContact { known: known_leader, last: last_contact } = match consistency {
            Consistency::Linearizable => {
                self.node.read_barrier().await.map_err(to_http_error)?;
                // The leader has just answered the barrier.
                LeaderContact { known: true, last: Duration::ZERO }
            }
            Consistency::Stale => self.node.leader_contact(),
        };
        Ok(View { state: self.node.store().snapshot(), known_leader, last_contact })
    }

    async fn wait(&self, scopes: &[Scope], after: StateIndex, deadline: tokio::time::Instant) {
        self.node.store().wait(scopes, after, deadline.into_std()).await;
    }

    async fn propose(&self, command: Command) -> HttpResult<Committed> {
        // The scheduler configuration can reject new jobs, which an operator needs most on an overloaded server.
        let is_limited = !matches!(command, Command::SetSchedulerConfig(_));
        let _permit = is_limited.then(|| self.write_limit.acquire()).transpose()?;
        self.node.propose(command).await.map_err(to_http_error)
    }

    async fn needs_keys_of_leader(&self) -> bool {
        self.wait_for_keyring().await;
        if self.leads() {
            // There is no one else to ask.
            self.keyring.wait_for_services(tokio::time::Instant::now() + keyring::DECRYPTION_TIMEOUT).await;
            return false;
        }
        !self.keyring.is_usable()
    }

    async fn wait_for_keys(&self) {
        self.wait_for_keyring().await;
        self.keyring.wait_until_usable(tokio::time::Instant::now() + keyring::DECRYPTION_TIMEOUT).await;
    }

    fn leads(&self) -> bool {
        self.node.leadership().borrow().is_self
    }

    async fn leader_http(&self, request: Request) -> HttpResult<Response> {
        self.forward_to_leader(request).await
    }

    async fn rotate_root_key(&self, rekey: bool, publish_at: Option<Timestamp>) -> HttpResult<(RootKeyId, StateIndex)> {
        self.rotate(rekey, publish_at).await
    }

    async fn rotate_authority(&self) -> HttpResult<StateIndex> {
        self.replace_authority().await
    }

    async fn close_cluster(&self, token: AclToken) -> HttpResult<StateIndex> {
        self.close(token).await
    }

    fn is_closed(&self) -> bool {
        self.node.store().snapshot().is_closed()
    }

    fn ingress_pools(&self) -> &[String] {
        &self.config.ingress_pools
    }

    async fn new_recovery_key(&self, replace: bool) -> HttpResult<Secret<String>> {
        self.create_recovery_key(replace).await
    }

    async fn recover_keys(&self, recovery_key: Secret<String>) -> HttpResult<Vec<String>> {
        self.recover(recovery_key).await
    }

    fn seal(&self, context: &[u8], plain: &[u8]) -> HttpResult<Sealed> {
        self.keyring.seal(context, plain).map_err(keyring::to_http_error)
    }

    fn open(&self, context: &[u8], sealed: &Sealed) -> HttpResult<Vec<u8>> {
        self.keyring.open_sealed(context, sealed).map_err(keyring::to_http_error)
    }

    async fn plan_job(&self, job: Arc<Job>) -> HttpResult<DryRun> {
        self.node.read_barrier().await.map_err(to_http_error)?;
        let state = self.node.store().snapshot();
        tokio::task::spawn_blocking(move || dry_run::run(&state, &job, random_seed()))
            .await
            .map_err(|error| orch_http::Error::internal(error.to_string()))?
            .map_err(|rejection| rejected(&rejection))
    }

    async fn unplaced(&self, state: Arc<State>, job: JobKey) -> HttpResult<Vec<Unplaced>> {
        tokio::task::spawn_blocking(move || {
            orch_scheduler::unplaced(&state, &job, state.now(), Seed::new(random_seed()))
        })
        .await
        .map_err(|error| orch_http::Error::internal(error.to_string()))
    }

    async fn put_host_volume(&self, request: PutHostVolume) -> HttpResult<HostVolumeWritten> {
        self.put_volume(request).await
    }

    async fn delete_host_volume(&self, request: DeleteHostVolume) -> HttpResult<StateIndex> {
        self.delete_volume(request).await
    }

    async fn system_gc(&self) -> HttpResult<()> {
        self.node.read_barrier().await.map_err(to_http_error)?;
        for _ in 0..MAX_GC_PASSES {
            let mut collected = 0;
            let mut collector = Collector::begin(true);
            while !collector.is_idle() {
                let reap = collector.step(&self.node.store().snapshot(), &self.config.gc);
                if !gc::is_empty(&reap) {
                    collected += gc::count(&reap);
                    self.propose(Command::Reap(reap)).await?;
                }
            }
            if collected == 0 {
                break;
            }
        }
        Ok(())
    }

    async fn save_snapshot(&self, consistency: Consistency) -> HttpResult<Backup> {
        self.save(consistency).await
    }

    async fn restore_snapshot(&self, backup: Body) -> HttpResult<()> {
        self.restore(backup).await
    }

    async fn raft_configuration(&self, consistency: Consistency) -> HttpResult<RaftConfiguration> {
        if consistency == Consistency::Linearizable {
            self.node.read_barrier().await.map_err(to_http_error)?;
        }
        Ok(RaftConfiguration {
            servers: self.node.members().iter().map(raft_server).collect(),
            index: self.node.store().snapshot().last_index().0,
        })
    }

    async fn remove_peer(&self, id: &str) -> HttpResult<()> {
        let found = self
            .find_member(|status| status.id.to_string() == id)
            .ok_or_else(|| orch_http::Error::invalid(format!("there is no server with ID {id:?}")))?;
        self.node.remove(found.id).await.map_err(to_http_error)
    }

    async fn transfer_leadership(&self, to: LeadershipTarget) -> HttpResult<TransferLeadership> {
        let from = self.find_member(|status| status.leader).ok_or_else(orch_http::Error::no_leader)?;
        let target = match &to {
            LeadershipTarget::Any => self.find_member(|status| status.voter && !status.leader),
            LeadershipTarget::Id(id) => self.find_member(|status| status.voter && status.id.to_string() == *id),
            LeadershipTarget::Address(addr) => {
                self.find_member(|status| status.voter && status.member.rpc_addr == *addr)
            }
        };
        let target = target.ok_or_else(|| orch_http::Error::invalid(format!("no voter matches {to:?}")))?;
        let noop = target.id == from.id;
        if !noop {
            self.node.transfer_leadership(target.id).await.map_err(to_http_error)?;
        }
        Ok(TransferLeadership { from: raft_server(&from), to: raft_server(&target), noop, err: None })
    }

    async fn members(&self) -> HttpResult<Vec<AgentMember>> {
        let members = self.node.members();
        let requests = members.iter().map(async |status| {
            let is_alive = status.id == self.identity.raft_id() || self.responds(status).await;
            self.member(status, is_alive)
        });
        Ok(futures::future::join_all(requests).await)
    }

    async fn force_leave(&self, name: &str) -> HttpResult<()> {
        let id = self.failed_member(name).await?;
        self.node.remove(id).await.map_err(to_http_error)
    }

    async fn join(&self, addresses: Vec<String>) -> HttpResult<Joined> {
        Ok(self.join_servers(addresses).await)
    }

    async fn brake_status(&self) -> HttpResult<BrakeStatus> {
        self.request_brake(BrakeRequest::Status).await
    }

    async fn brake_release(&self) -> HttpResult<BrakeStatus> {
        self.request_brake(BrakeRequest::Release).await
    }

    async fn leader(&self) -> Option<String> {
        let addr = self.node.leadership().borrow().leader_addr.clone();
        addr.filter(|_| self.node.leader_contact().known)
    }

    async fn peers(&self) -> HttpResult<Vec<String>> {
        Ok(self.node.members().into_iter().map(|status| status.member.rpc_addr).collect())
    }

    async fn node_http(&self, node: NodeId, request: Request) -> HttpResult<Response> {
        let no_path = || orch_http::Error::not_found("No path to node");
        if let Some(session) = self.sessions.get(&node) {
            let connection = self.sessions.open_stream(&session).await.ok_or_else(no_path)?;
            return http_tunnel::send(connection, request).await.map_err(|error| {
                orch_http::Error::new(Kind::Unavailable, format!("the node closed the connection: {error}"))
            });
        }
        let state = self.node.store().snapshot();
        let holder = state.node(&node).map(|node| node.session.server).ok_or_else(no_path)?;
        let server = self
            .find_member(|status| status.id == holder)
            .filter(|status| status.id != RaftId(0) && status.member.rpc_addr != self.config.rpc_advertise)
            .ok_or_else(no_path)?;
        self.forward(&server.member.rpc_addr, request).await
    }

    fn acl_bootstrap_files(&self) -> AclBootstrapFiles {
        acl::bootstrap_files(&self.config.data_dir)
    }

    async fn health(&self) -> PartHealth {
        if self.node.leader_contact().known {
            PartHealth { ok: true, message: "ok".into() }
        } else {
            PartHealth { ok: false, message: "No cluster leader".into() }
        }
    }

    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let leadership = self.node.leadership().borrow().clone();
        let nomad = BTreeMap::from([
            ("server".to_owned(), "true".to_owned()),
            ("leader".to_owned(), leadership.is_self.to_string()),
            ("leader_addr".to_owned(), leadership.leader_addr.unwrap_or_default()),
            ("bootstrap".to_owned(), (self.config.bootstrap_expect == 1).to_string()),
            ("sessions".to_owned(), self.sessions.connected().to_string()),
            ("blocking_queries".to_owned(), self.node.store().waiting().to_string()),
            ("membership_problem".to_owned(), self.discovery.problem().unwrap_or_default()),
        ]);
        let mut stats = self.task_runs.stats();
        stats.extend([("nomad".to_owned(), nomad), ("raft".to_owned(), self.node.stats())]);
        stats
    }
}
