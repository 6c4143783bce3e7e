//! Brings this server into a cluster: forms a new one, or joins an existing one.
//!
//! New servers ask each other for their status. When the expected number of servers all report the same set, the one
//! with the lowest Raft id requests a promise from each, and initialises the cluster once all have promised. Two
//! overlapping sets can never both get all promises. A server that finds an existing cluster asks its leader to join.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_model::document;
use orch_model::ids::ClusterId;
use orch_proto::v1::peers_client::PeersClient;
use orch_proto::v1::{BlankPeer, JoinRequest, PromiseRequest, StatusReply, StatusRequest};
use orch_state::OLDEST_RULES;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tracing::{debug, info, warn};
use uuid::Uuid;

use super::discovery::{Discovery, MAX_CALLERS, STATUS_TIMEOUT, send_status_request};
use super::formation::{different_expectations, first_commands, should_form, unexpected_number};
use crate::config::Config;
use crate::consensus::{Consensus, Member, RaftNode};
use crate::data_dir::{Formation, Identity, rejoin};
use crate::transport::channels::{Channels, Purpose};

/// Longest pause between steps of forming a cluster.
const FORMATION_RETRY: Duration = Duration::from_millis(100);

/// Time after startup until missing servers are reported as a problem.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

const NEEDS_SECRET: &str = "servers that form a cluster together must prove to each other who they are: give all the same \
                            `encrypt` in their `server` blocks, from `openssl rand -base64 32`. To join a cluster that exists, \
                            set ORCH_JOIN_TOKEN to a token of `orch node join-token -server`";

/// Keeps this server in a cluster.
#[derive(Debug)]
pub struct ClusterMembership {
    pub config: Arc<Config>,
    pub identity: Arc<Identity>,
    pub node: Arc<RaftNode>,
    pub channels: Arc<Channels>,
    pub discovery: Arc<Discovery>,
    /// Whether this server rejoins its cluster under a new Raft id.
    pub is_rejoining: bool,
    /// Why a server did not respond last.
    pub failure: Mutex<Option<String>>,
}

/// Progress towards membership.
enum JoinStep {
    Joined,
    RetryAfter(Duration),
}

impl ClusterMembership {
    /// Forms or joins a cluster, then watches over the membership, until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let began = Instant::now();
        let mut leadership = self.node.leadership();
        while let JoinStep::RetryAfter(pause) = self.step(began).await {
            tokio::select! {
                () = shutdown.cancelled() => return,
                // An upgraded server must tell the leader of its rules, or the cluster refuses newer requests.
                Ok(()) = leadership.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
        self.discovery.set_problem(None);
        self.finish_rejoin().await;
        self.watch(shutdown).await;
    }

    async fn finish_rejoin(&self) {
        if !self.is_rejoining {
            return;
        }
        let dir = self.config.data_dir.clone();
        match tokio::task::spawn_blocking(move || rejoin::finish(&dir)).await {
            Ok(Ok(())) => info!("rejoined the cluster: installing the leader's state"),
            Ok(Err(error)) => warn!(%error, "cannot record that this server has rejoined its cluster"),
            Err(error) => warn!(%error, "recording that this server has rejoined its cluster was interrupted"),
        }
    }

    async fn step(&self, began: Instant) -> JoinStep {
        if let Some((cluster_id, formation)) = self.identity.forming() {
            return self.complete_formation(cluster_id, &formation).await;
        }
        if self.identity.cluster_id().is_some() {
            return self.announce().await;
        }
        if self.config.bootstrap_expect == 1 {
            let own = (self.identity.raft_id().0, self.discovery.own().rpc_addr.clone());
            return self.promise_formation(vec![own], Duration::from_millis(100)).await;
        }
        let replies = self.request_all_statuses().await;
        self.discovery.update_blank_peers(&replies);
        if let Some(reply) = replies.iter().find(|reply| !reply.cluster_id.is_empty()) {
            return self.join(reply).await;
        }
        self.try_formation(&replies, began).await
    }

    /// Starts to form a cluster if all expected servers see each other.
    async fn try_formation(&self, replies: &[StatusReply], began: Instant) -> JoinStep {
        let retry = JoinStep::RetryAfter(self.config.retry_interval);
        let expect = self.config.bootstrap_expect as usize;
        if expect == 0 {
            if replies.is_empty() && began.elapsed() >= GRACE_PERIOD {
                let failure = self.failure.lock().clone();
                self.discovery.set_problem(failure.map(|failure| format!("no server to join responds: {failure}")));
            }
            return retry;
        }
        let has_proof = self.config.has_secret() || self.config.uses_external_ca();
        if self.config.access != orch_http::AccessMode::Open && !has_proof {
            // It may still be given a certificate by a cluster that exists.
            if began.elapsed() >= GRACE_PERIOD && self.config.join_token.is_none() {
                self.discovery.set_problem(Some(NEEDS_SECRET.to_owned()));
            }
            return retry;
        }
        let seen = self.discovery.blank_peers();
        if began.elapsed() >= GRACE_PERIOD {
            let problem = different_expectations(expect, replies).or_else(|| unexpected_number(expect, &seen));
            if problem.is_some() {
                self.discovery.set_problem(problem);
            }
        }
        if !should_form(self.identity.raft_id().0, expect, &seen, replies) {
            return retry;
        }
        let members: Vec<_> = seen.iter().map(|peer| (peer.raft_id, peer.rpc_addr.clone())).collect();
        info!(?members, "all expected servers see each other: forming a cluster");
        self.promise_formation(members, self.config.retry_interval).await
    }

    /// Promises to form a new cluster of `members`. The next step completes the formation.
    async fn promise_formation(&self, members: Vec<(u64, String)>, retry_interval: Duration) -> JoinStep {
        let initialiser = members.iter().map(|(id, _)| *id).min().unwrap_or_default();
        let cluster_id = ClusterId::from_uuid(Uuid::new_v4());
        let identity = Arc::clone(&self.identity);
        let promise = move || identity.promise(cluster_id, Formation { initialiser, members });
        match tokio::task::spawn_blocking(promise).await {
            Ok(Ok(())) => JoinStep::RetryAfter(Duration::ZERO),
            Ok(Err(error)) => {
                warn!(%error, "cannot promise to form a cluster");
                JoinStep::RetryAfter(retry_interval)
            }
            Err(_) => JoinStep::RetryAfter(retry_interval),
        }
    }

    /// Completes the formation of a cluster that this server has promised.
    async fn complete_formation(&self, cluster_id: ClusterId, formation: &Formation) -> JoinStep {
        let retry = JoinStep::RetryAfter(FORMATION_RETRY);
        if !matches!(self.node.is_initialised().await, Ok(true)) {
            if formation.initialiser != self.identity.raft_id().0 {
                return retry;
            }
            let Some(members) = self.request_promises(cluster_id, formation).await else { return retry };
            if let Err(error) = self.node.initialise(members).await {
                warn!(%error, "cannot initialise the cluster");
                return retry;
            }
        }
        let mut leadership = self.node.leadership();
        let applied = self.node.store().applied();
        let leads = leadership.borrow_and_update().is_self;
        let is_formed = self.node.store().snapshot().meta().cluster_id.is_some();
        if leads && !is_formed {
            let supported = self.node.members().iter().map(|status| status.member.supported_rules()).min();
            let version = supported.unwrap_or(OLDEST_RULES);
            for command in first_commands(cluster_id, version, self.config.initial_scheduler.clone()) {
                if let Err(error) = self.node.propose(command).await {
                    debug!(%error, "cannot commit the first entries of the cluster yet");
                    break;
                }
            }
        }
        if !is_formed && self.has_moved() {
            // Without its new address, the leader cannot send this server the log, and with it the entry that forms the
            // cluster.
            self.announce().await;
        }
        if !is_formed {
            tokio::select! {
                Ok(()) = leadership.changed() => {}
                _ = self.node.store().wait_applied(applied + 1, Instant::now() + FORMATION_RETRY) => {}
            }
            return JoinStep::RetryAfter(Duration::ZERO);
        }
        match self.record_join(cluster_id).await {
            // A server that the membership does not list was removed meanwhile, and must not ask to join again.
            JoinStep::Joined if self.has_moved() => self.announce().await,
            step => step,
        }
    }

    /// Whether the membership lists this server with another address or description.
    fn has_moved(&self) -> bool {
        let known = self.node.members().into_iter().find(|status| status.id == self.identity.raft_id());
        known.is_some_and(|status| status.member != *self.discovery.own())
    }

    async fn record_join(&self, cluster_id: ClusterId) -> JoinStep {
        let identity = Arc::clone(&self.identity);
        match tokio::task::spawn_blocking(move || identity.record_join(cluster_id)).await {
            Ok(Ok(())) => {
                info!(%cluster_id, "joined cluster");
                JoinStep::Joined
            }
            Ok(Err(error)) => {
                warn!(%error, "cannot record the cluster that this server has joined");
                JoinStep::RetryAfter(Duration::from_secs(1))
            }
            Err(_) => JoinStep::RetryAfter(Duration::from_secs(1)),
        }
    }

    /// Requests a promise from every other server. Returns all members if none refuses.
    async fn request_promises(&self, cluster_id: ClusterId, formation: &Formation) -> Option<BTreeMap<u64, Member>> {
        let own_id = self.identity.raft_id().0;
        let peers: Vec<_> =
            formation.members.iter().map(|(id, addr)| BlankPeer { raft_id: *id, rpc_addr: addr.clone() }).collect();
        let mut members = BTreeMap::from([(own_id, self.discovery.own().clone())]);
        for peer in peers.iter().filter(|peer| peer.raft_id != own_id) {
            let request = PromiseRequest {
                cluster_id: cluster_id.to_string(),
                initialiser: formation.initialiser,
                members: peers.clone(),
            };
            let mut client = self.client(&peer.rpc_addr)?;
            let response = tokio::time::timeout(STATUS_TIMEOUT, client.promise_formation(request)).await;
            let reply = response.ok()?.ok()?.into_inner();
            if !reply.promised {
                warn!(addr = peer.rpc_addr, reason = reply.reason, "server refused to form a cluster with this one");
                return None;
            }
            let status = self.request_status(&peer.rpc_addr).await?;
            members.insert(peer.raft_id, member_of(&status));
        }
        Some(members)
    }

    /// Asks the leader of a cluster to add this server.
    async fn join(&self, reply: &StatusReply) -> JoinStep {
        let retry = JoinStep::RetryAfter(self.config.retry_interval);
        if reply.leader_addr.is_empty() {
            return retry;
        }
        match self.request_join(&reply.leader_addr).await {
            Ok(cluster_id) => self.record_join(cluster_id).await,
            Err(reason) => {
                warn!(addr = reply.leader_addr, reason, "cannot join the cluster");
                retry
            }
        }
    }

    pub(super) async fn request_join(&self, leader: &str) -> Result<ClusterId, String> {
        let own = self.discovery.own();
        let request = JoinRequest {
            raft_id: self.identity.raft_id().0,
            member: document::encode(own).map_err(|error| error.to_string())?,
            region: own.region.clone(),
            version: own.version.clone(),
        };
        let mut client = self.client(leader).ok_or("its address is not valid")?;
        let response = tokio::time::timeout(JOIN_TIMEOUT, client.join(request)).await;
        let reply = response.map_err(|_| "it did not respond in time".to_owned())?;
        if let Some(copy) = reply.as_ref().err().filter(|status| status.code() == tonic::Code::AlreadyExists) {
            self.discovery.set_problem(Some(copy.message().to_owned()));
        }
        let reply = reply.map_err(|status| status.message().to_owned())?.into_inner();
        reply.cluster_id.parse().map_err(|_| "it responded without a cluster id".to_owned())
    }

    /// Updates this server's address and description in the membership, if they have changed.
    async fn announce(&self) -> JoinStep {
        let retry = JoinStep::RetryAfter(self.config.retry_interval);
        let known = self.node.members().into_iter().find(|status| status.id == self.identity.raft_id());
        if known.is_some_and(|status| status.member == *self.discovery.own()) {
            return JoinStep::Joined;
        }
        let leadership = self.node.leadership().borrow().clone();
        if leadership.is_self {
            let own = self.discovery.own().clone();
            return match self.node.add_learner(self.identity.raft_id(), own).await {
                Ok(()) => JoinStep::Joined,
                Err(error) => {
                    debug!(%error, "cannot update the address of this server in the membership yet");
                    retry
                }
            };
        }
        let leader = match leadership.leader_addr {
            Some(addr) => Some(addr),
            None => {
                let replies = self.request_all_statuses().await;
                replies.into_iter().map(|reply| reply.leader_addr).find(|addr| !addr.is_empty())
            }
        };
        let Some(leader) = leader else { return retry };
        match self.request_join(&leader).await {
            Ok(_) => JoinStep::Joined,
            Err(reason) => {
                debug!(addr = leader, reason, "leader did not update the address of this server");
                retry
            }
        }
    }

    /// Requests the status of all other known servers. Servers that do not respond are left out.
    pub(super) async fn request_all_statuses(&self) -> Vec<StatusReply> {
        let own_id = self.identity.raft_id().0;
        let mut addrs = self.discovery.added_addrs();
        addrs.extend(self.config.retry_join.iter().cloned());
        addrs.extend(self.node.addresses().all());
        addrs.remove(&self.discovery.own().rpc_addr);
        let mut responses = self.request_statuses(&addrs).await;
        let others = addrs.len() - responses.iter().filter(|reply| reply.raft_id == own_id).count();
        // Where enough servers are named, only they form the cluster, and further ones join it later.
        if self.is_forming() && others + 1 < self.config.bootstrap_expect as usize {
            let of_others = responses.iter().flat_map(|reply| &reply.blank_peers).map(|peer| peer.rpc_addr.clone());
            let further = of_others.take(MAX_CALLERS).chain(self.discovery.callers());
            let further =
                further.filter(|addr| !addrs.contains(addr) && *addr != self.discovery.own().rpc_addr).collect();
            responses.extend(self.request_statuses(&further).await);
        }
        let own_cluster = self.identity.cluster_id_text();
        let mut replies: BTreeMap<u64, StatusReply> = BTreeMap::new();
        for reply in responses.into_iter().filter(|reply| reply.raft_id != own_id) {
            if reply.cluster_id == own_cluster {
                // Vote requests need the new address before there is a leader that can update the membership.
                self.node.addresses().observe(reply.raft_id, &reply.rpc_addr);
            }
            replies.insert(reply.raft_id, reply);
        }
        replies.into_values().collect()
    }

    async fn request_statuses(&self, addrs: &BTreeSet<String>) -> Vec<StatusReply> {
        let requests = addrs.iter().map(|addr| self.request_status(addr));
        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }

    /// Whether this server waits for others to form a cluster with.
    fn is_forming(&self) -> bool {
        self.config.bootstrap_expect > 1 && self.identity.cluster_id().is_none() && !self.is_rejoining
    }

    async fn request_status(&self, addr: &str) -> Option<StatusReply> {
        let forming_addr = if self.is_forming() { self.discovery.own().rpc_addr.clone() } else { String::new() };
        let status = send_status_request(&self.channels, addr, StatusRequest { forming_addr }).await;
        let failed = |reason: &String| {
            debug!(addr, reason, "server does not respond");
            *self.failure.lock() = Some(format!("{addr}: {reason}"));
        };
        status.inspect_err(failed).ok()
    }

    fn client(&self, addr: &str) -> Option<PeersClient<Channel>> {
        self.channels.to(addr, Purpose::General).map(PeersClient::new).ok()
    }
}

fn member_of(status: &StatusReply) -> Member {
    Member {
        name: status.name.clone(),
        rpc_addr: status.rpc_addr.clone(),
        http_addr: status.http_addr.clone(),
        datacenter: status.datacenter.clone(),
        region: status.region.clone(),
        version: status.version.clone(),
        rules: u16::try_from(status.rules).unwrap_or(u16::MAX),
    }
}
