//! The gRPC service for other servers: cluster membership, forwarded proposals, reports of silent sessions, and
//! tunnels.

use std::sync::Arc;
use std::time::Duration;

use orch_model::ids::ClusterId;
use orch_model::{Nanos, NodeId, RaftId, Timestamp, document};
use orch_proto::v1::peers_client::PeersClient;
use orch_proto::v1::peers_server::Peers;
use orch_proto::v1::{
    Bytes, Empty, Envelope, JoinReply, JoinRequest, KeyEncryptionKeysMessage, LeaveRequest, PromiseReply,
    PromiseRequest, ReadIndexReply, SessionDigestReply, SessionDigestRequest, StatusReply, StatusRequest,
};
use orch_state::forwarded::ForwardedProposal;
use orch_tls::Peer;
use tonic::{Request, Response, Status, Streaming};
use tracing::info;
use uuid::Uuid;

use super::clients_service::{ByteStream, tunnel};
use crate::cluster::{Discovery, own_condition};
use crate::config::Config;
use crate::consensus::{Consensus, ConsensusError, Member, MemberStatus, RaftNode, to_forwarded_result};
use crate::data_dir::{Formation, Identity};
use crate::keyring::{KeyEncryptionKey, Keyring};
use crate::leader::timekeeping::Timekeeping;
use crate::sessions::reports::SilenceReports;
use crate::sessions::{SessionContext, SilentSession};
use crate::transport::channels::{Channels, Purpose};
use crate::transport::envelope;

/// How long the old address of a server has to answer.
const COPY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct PeersService {
    pub config: Arc<Config>,
    pub channels: Arc<Channels>,
    pub identity: Arc<Identity>,
    pub node: Arc<RaftNode>,
    pub discovery: Arc<Discovery>,
    pub silence_reports: Arc<SilenceReports>,
    pub timekeeping: Arc<Timekeeping>,
    pub keyring: Arc<Keyring>,
    pub context: Arc<SessionContext>,
}

impl PeersService {
    /// Refuses a member's new address while that member still answers at its old one: the caller is a copy of its disk.
    async fn refuse_copy(&self, known: &MemberStatus, caller: &Member) -> Result<(), Status> {
        let old = &known.member.rpc_addr;
        if *old == caller.rpc_addr {
            return Ok(());
        }
        let Ok(channel) = self.channels.to(old, Purpose::General) else { return Ok(()) };
        let reply =
            tokio::time::timeout(COPY_TIMEOUT, PeersClient::new(channel).status(StatusRequest::default())).await;
        let Ok(Ok(reply)) = reply else { return Ok(()) };
        if reply.get_ref().raft_id != known.id.0 || reply.get_ref().rpc_addr == caller.rpc_addr {
            return Ok(());
        }
        Err(Status::already_exists(format!(
            "this server is a copy of the one that runs at {old}: stop it, empty its data directory, and let it join as a new server"
        )))
    }
}

fn to_status(error: ConsensusError) -> Status {
    match error {
        ConsensusError::NoLeader | ConsensusError::TooNew(_) => Status::unavailable(error.to_string()),
        ConsensusError::Rejected(rejection) => Status::failed_precondition(rejection.message),
        ConsensusError::Busy(message) => Status::resource_exhausted(message),
        ConsensusError::TooLarge(message) => Status::invalid_argument(message),
        ConsensusError::OutcomeUnknown | ConsensusError::Stopped(_) | ConsensusError::Internal(_) => {
            Status::internal(error.to_string())
        }
    }
}

/// Refuses a server that does not support the current rules version: it could not read the log.
fn check_rules(member: &Member, rules: u16) -> Result<(), Status> {
    let supported = member.supported_rules();
    if supported >= rules {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "this cluster uses rules version {rules}, but orch {} on {} supports versions up to {supported}: run a newer orch there",
        member.version, member.name
    )))
}

/// Refuses callers without a certificate, such as holders of the shared secret: they get no keys.
fn check_certificate<T>(request: &Request<T>) -> Result<(), Status> {
    match request.extensions().get() {
        Some(Peer::Member(_)) => Ok(()),
        Some(Peer::Anyone | Peer::SecretHolder | Peer::Foreign(_)) | None => {
            Err(Status::unauthenticated("only servers with a certificate exchange the keys of the cluster"))
        }
    }
}

#[tonic::async_trait]
impl Peers for PeersService {
    type TunnelStream = ByteStream;

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        let StatusRequest { forming_addr } = request.into_inner();
        if !forming_addr.is_empty() && self.identity.cluster_id().is_none() {
            self.discovery.add_caller(forming_addr);
        }
        let condition = Some(own_condition(&self.config).await);
        let leadership = self.node.leadership().borrow().clone();
        let member = self.discovery.own();
        let members = if leadership.is_self { self.node.members() } else { Vec::new() };
        Ok(Response::new(StatusReply {
            raft_id: self.identity.raft_id().0,
            cluster_id: self.identity.cluster_id_text(),
            name: member.name.clone(),
            region: member.region.clone(),
            datacenter: member.datacenter.clone(),
            version: member.version.clone(),
            rpc_addr: member.rpc_addr.clone(),
            http_addr: member.http_addr.clone(),
            bootstrap_expect: self.discovery.bootstrap_expect(),
            blank_peers: self.discovery.blank_peers(),
            leader_addr: leadership.leader_addr.unwrap_or_default(),
            leader_id: leadership.leader.map_or(0, |id| id.0),
            rules: member.rules.into(),
            member_ids: members.into_iter().map(|status| status.id.0).collect(),
            condition,
        }))
    }

    async fn promise_formation(&self, request: Request<PromiseRequest>) -> Result<Response<PromiseReply>, Status> {
        let request = request.into_inner();
        let cluster_id: ClusterId =
            request.cluster_id.parse().map_err(|_| Status::invalid_argument("the cluster id is not a UUID"))?;
        let forming = Formation::from_peers(request.initialiser, &request.members);
        if !forming.members.iter().any(|(id, _)| *id == self.identity.raft_id().0) {
            let reason = "this server is not in the list".to_owned();
            return Ok(Response::new(PromiseReply { promised: false, reason }));
        }
        let identity = Arc::clone(&self.identity);
        let promised = tokio::task::spawn_blocking(move || identity.promise(cluster_id, forming))
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let (promised, reason) = match promised {
            Ok(()) => (true, String::new()),
            Err(error) => (false, error.to_string()),
        };
        Ok(Response::new(PromiseReply { promised, reason }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let request = request.into_inner();
        let member: Member =
            document::decode(&request.member).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let own = self.discovery.own();
        if request.region != own.region {
            return Err(Status::failed_precondition(format!(
                "this cluster belongs to region {:?}, the joining server to {:?}",
                own.region, request.region
            )));
        }
        let cluster_id =
            self.identity.cluster_id().ok_or_else(|| Status::unavailable("this server belongs to no cluster yet"))?;
        check_rules(&member, self.node.store().snapshot().rules().max(orch_state::OLDEST_SHARED_RULES))?;
        info!(raft_id = %RaftId(request.raft_id), name = member.name, addr = member.rpc_addr, "server asks to join the cluster");
        // A member with the same address but another id has lost its log. It must not count as a voter that holds
        // committed entries. But if the asking server is a member, the two may have swapped their addresses.
        let members = self.node.members();
        if let Some(known) = members.iter().find(|known| known.id.0 == request.raft_id) {
            self.refuse_copy(known, &member).await?;
        }
        let is_new = members.iter().all(|known| known.id.0 != request.raft_id);
        let replaced: Vec<_> = members.iter().filter(|old| is_new && old.member.rpc_addr == member.rpc_addr).collect();
        for old in replaced {
            info!(raft_id = %old.id, addr = member.rpc_addr, "removing the old id of a server that joins under a new one");
            self.node.remove(old.id).await.map_err(to_status)?;
        }
        self.node.add_learner(RaftId(request.raft_id), member).await.map_err(to_status)?;
        Ok(Response::new(JoinReply { cluster_id: cluster_id.to_string() }))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        envelope::check_cluster(&self.identity, &request.cluster_id)?;
        info!(raft_id = %RaftId(request.raft_id), "server leaves the cluster");
        self.node.remove(RaftId(request.raft_id)).await.map_err(to_status)?;
        Ok(Response::new(Empty {}))
    }

    async fn propose(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let from = request.get_ref().from;
        let encoded = envelope::open_encoded(&self.identity, request.get_ref())?;
        let proposal =
            ForwardedProposal::decode(encoded).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let result = to_forwarded_result(self.node.propose_forwarded(proposal).await);
        let encoded = result.encode().map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(envelope::seal_encoded(&self.identity, from, encoded)))
    }

    async fn read_index(&self, request: Request<Envelope>) -> Result<Response<ReadIndexReply>, Status> {
        let () = envelope::open(&self.identity, request.get_ref())?;
        let log_index = self.node.read_index().await.map_err(to_status)?;
        Ok(Response::new(ReadIndexReply { log_index }))
    }

    async fn report_load(&self, request: Request<Envelope>) -> Result<Response<Empty>, Status> {
        self.context.load.deliver(envelope::open(&self.identity, request.get_ref())?);
        Ok(Response::new(Empty {}))
    }

    async fn session_digest(
        &self,
        request: Request<SessionDigestRequest>,
    ) -> Result<Response<SessionDigestReply>, Status> {
        let request = request.into_inner();
        envelope::check_cluster(&self.identity, &request.cluster_id)?;
        if !self.node.leadership().borrow().is_self {
            // If this persists, the sender closes its sessions, so that its clients find a server that reaches the
            // leader.
            return Err(Status::unavailable("this server does not lead, or has lost its quorum"));
        }
        let silent = request
            .sessions
            .iter()
            .filter_map(|beat| {
                Some(SilentSession {
                    node_id: NodeId::from_uuid(Uuid::from_slice(&beat.node_id).ok()?),
                    epoch: beat.epoch,
                    silent: Duration::from_millis(u64::from(beat.silent_ms)),
                    allowance: Duration::from_millis(u64::from(beat.allowance_ms)),
                    restarting: beat.restarting,
                    dropped: beat.dropped,
                })
            })
            .collect();
        self.silence_reports.put(RaftId(request.from), silent);
        self.node.follower_reserves.put(RaftId(request.from), request.reserve_left);
        let uptime = Nanos::from(orch_host::clock::uptime());
        if let Some(clock) = request.clock.filter(|clock| clock.term == self.node.leadership().borrow().term) {
            self.timekeeping.put_reading(RaftId(request.from), Timestamp(clock.leader_boot_ns).plus(uptime));
        }
        let time = orch_host::clock::kept().map_or(Timestamp::NONE, Timestamp::from);
        Ok(Response::new(SessionDigestReply { uptime_ns: uptime.0, time_ns: time.0 }))
    }

    async fn key_encryption_keys(&self, request: Request<Empty>) -> Result<Response<KeyEncryptionKeysMessage>, Status> {
        check_certificate(&request)?;
        let keys = self.keyring.key_encryption_keys();
        let keys = keys.iter().map(|key| key.to_text().to_string()).collect();
        Ok(Response::new(KeyEncryptionKeysMessage { keys }))
    }

    async fn store_key_encryption_keys(
        &self,
        request: Request<KeyEncryptionKeysMessage>,
    ) -> Result<Response<Empty>, Status> {
        check_certificate(&request)?;
        let keys: Option<Vec<_>> = request.into_inner().keys.iter().map(|text| KeyEncryptionKey::parse(text)).collect();
        let keys = keys.ok_or_else(|| Status::invalid_argument("a key is malformed"))?;
        let keyring = Arc::clone(&self.keyring);
        let store = move || keys.into_iter().try_for_each(|key| keyring.add_key_encryption_key(key));
        let stored = tokio::task::spawn_blocking(store).await.map_err(|error| Status::internal(error.to_string()))?;
        stored.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(Empty {}))
    }

    async fn tunnel(&self, request: Request<Streaming<Bytes>>) -> Result<Response<ByteStream>, Status> {
        tunnel(&self.context, request, |routers| routers.servers.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_with_too_old_rules_is_refused_with_advice() {
        let member = Member { name: "b.global".into(), version: "0.1.0".into(), rules: 8, ..Member::default() };
        assert!(check_rules(&member, 8).is_ok());
        let refusal = check_rules(&member, 9).unwrap_err();
        assert!(refusal.message().contains("b.global supports versions up to 8: run a newer orch"), "{refusal}");
    }
}
