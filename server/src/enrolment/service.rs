//! Issues certificates to agents.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use orch_http::AccessMode;
use orch_model::enrolment::{AgentId, CertificateAuthority, EnrolledAgent};
use orch_model::ids::Secret;
use orch_model::node::secret::hash_of_stored;
use orch_model::{NodeId, RaftId, StateIndex, Timestamp};
use orch_state::commands::EnrolAgent;
use orch_state::{Command, State};
use orch_tls::{
    AgentName, AgentTls, Authority, Enrolled, Enrolment, EnrolmentReply, EnrolmentRequest, Membership, Role,
    granted_hosts, key_hash, secret_hash,
};
use parking_lot::Mutex;
use tracing::{debug, info, warn};

use super::authorities;
use crate::config::Config;
use crate::consensus::{Consensus, ConsensusError, Store};
use crate::data_dir::Identity;
use crate::keyring::Keyring;
use crate::transport::Refusals;

/// Decides who gets a certificate, and signs it.
#[derive(Debug)]
pub struct EnrolmentService {
    pub config: Arc<Config>,
    pub identity: Arc<Identity>,
    pub consensus: Arc<dyn Consensus>,
    pub store: Arc<Store>,
    pub keyring: Arc<Keyring>,
    pub tls: Arc<AgentTls>,
    /// The built-in CA with its decrypted key, cached by its create index.
    pub authority: Mutex<Option<(StateIndex, Arc<Authority>)>>,
    pub refusals: Refusals,
    /// The secret in this server's data directory.
    pub machine_secret: Option<Secret<String>>,
}

/// How an agent without a token has proven that it belongs to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    None,
    /// It has the secret that the servers share.
    Secret,
    /// It can read this server's data directory.
    Machine,
    /// It is this server.
    Own,
}

impl Proof {
    const fn name(self) -> &'static str {
        match self {
            Self::None => "first contact",
            Self::Secret => "shared secret",
            Self::Machine => "same machine",
            Self::Own => "own authority",
        }
    }
}

/// Why an agent gets no certificate.
enum Refusal {
    /// It may get one later, or from another server.
    NotReady(String),
    ForGood(String),
}

impl EnrolmentService {
    /// Answers the agent at the other end of `enrolment`.
    pub async fn serve(&self, mut enrolment: Enrolment, address: SocketAddr) {
        let answered = async {
            let request = enrolment.request().await?;
            let proof = if enrolment.has_secret { Proof::Secret } else { self.proof_of_machine(&request) };
            if request.role == Role::Client {
                self.wait_for_own_certificate().await;
            }
            let reply = self.answer(&request, &enrolment.public_key, proof, Some(address.ip())).await;
            match &reply {
                EnrolmentReply::Refused { reason } if self.refusals.is_news(address.ip(), reason) => {
                    warn!(peer = %address, role = %request.role, id = request.id, name = request.name, reason, "enrolment refused");
                }
                EnrolmentReply::Refused { .. } | EnrolmentReply::NotReady { .. } | EnrolmentReply::Enrolled(_) => {}
            }
            enrolment.reply(&reply).await
        };
        if let Err(error) = answered.await {
            debug!(peer = %address, %error, "enrolment failed");
        }
    }

    /// A cluster that was secured by command admits new agents only by a token, and an open one has its own rules.
    fn proof_of_machine(&self, request: &EnrolmentRequest) -> Proof {
        let sent = secret_hash(&request.machine_secret);
        let is_known = self.machine_secret.as_ref().is_some_and(|secret| secret_hash(secret.reveal()) == sent);
        let state = self.store.with_unconfirmed();
        let counts = !state.is_closed() && self.config.access_mode(&state) != AccessMode::Open;
        if is_known && counts { Proof::Machine } else { Proof::None }
    }

    /// Waits if this server is about to get its first certificate, which is sooner than the client would ask again.
    async fn wait_for_own_certificate(&self) {
        if !self.tls.has_certificate() && self.consensus.leadership().borrow().is_self {
            // After a timeout, the client is told to come back.
            self.tls.wait_for_first_certificate().await;
        }
    }

    /// Answers a request of the agent that holds the private key of `public_key`. `source` is its address.
    pub async fn answer(
        &self,
        request: &EnrolmentRequest,
        public_key: &[u8],
        proof: Proof,
        source: Option<IpAddr>,
    ) -> EnrolmentReply {
        match self.enrol(request, public_key, proof, source).await {
            Ok(enrolled) => EnrolmentReply::Enrolled(Box::new(enrolled)),
            Err(Refusal::ForGood(reason)) => EnrolmentReply::Refused { reason },
            Err(Refusal::NotReady(reason)) => EnrolmentReply::NotReady { plain_text: false, reason },
        }
    }

    async fn enrol(
        &self,
        request: &EnrolmentRequest,
        public_key: &[u8],
        proof: Proof,
        source: Option<IpAddr>,
    ) -> Result<Enrolled, Refusal> {
        if request.region != self.config.region {
            return Err(Refusal::ForGood(format!(
                "this cluster belongs to region {:?}, the agent to {:?}",
                self.config.region, request.region
            )));
        }
        if !self.tls.uses_built_in_ca() {
            return Err(Refusal::ForGood(
                "this cluster has certificates of its operator: get one, and set `tls { rpc = true }` with its files"
                    .into(),
            ));
        }
        let id = parse_id(request).ok_or_else(|| Refusal::ForGood("the id of the agent is not valid".into()))?;
        let cluster_id = self.identity.cluster_id();
        let cluster_id = cluster_id.ok_or_else(|| Refusal::NotReady("this server belongs to no cluster yet".into()))?;
        let (stored, authority) = self.authority()?;
        if request.role == Role::Client && !self.tls.has_certificate() {
            return Err(Refusal::NotReady("this server has no certificate itself yet".into()));
        }
        self.ensure_recorded(request, id, key_hash(public_key), proof, stored.create_index).await?;
        let name = AgentName { role: request.role, region: request.region.clone(), id: Some(request.id.clone()) };
        let chain = authority.issue_for_hosts(&name, &granted_hosts(request.role, &request.hosts, source), public_key);
        let chain = chain.map_err(|error| Refusal::ForGood(error.to_string()))? + &authorities::intermediates(&stored);
        let roots = authorities::roots(&self.store.with_unconfirmed());
        let key_encryption_keys = match request.role {
            Role::Server => self.keyring.key_encryption_keys().iter().map(|key| key.to_text().to_string()).collect(),
            Role::Client => Vec::new(),
        };
        Ok(Enrolled {
            cluster_id: cluster_id.to_string(),
            membership: Membership { chain, roots },
            key_encryption_keys,
        })
    }

    /// Records this server without signing a certificate. Returns whether it is recorded.
    pub async fn record_self(&self, request: &EnrolmentRequest) -> bool {
        let authority = self.store.with_unconfirmed().certificate_authority().map(|stored| stored.create_index);
        let Some(authority) = authority else { return false };
        let id = AgentId::Server(self.identity.raft_id());
        self.ensure_recorded(request, id, self.tls.key_hash(), Proof::Own, authority).await.is_ok()
    }

    /// Records that the agent has a certificate of `authority`. Needs no leader if the state says so already.
    async fn ensure_recorded(
        &self,
        request: &EnrolmentRequest,
        id: AgentId,
        key: [u8; 32],
        proof: Proof,
        authority: StateIndex,
    ) -> Result<(), Refusal> {
        let state = self.store.with_unconfirmed();
        match state.enrolled_agent(id).filter(|known| known.key == key && !known.is_revoked) {
            Some(known) if known.authority >= authority => Ok(()),
            Some(known) => {
                let renewed = EnrolledAgent { authority, ..(**known).clone() };
                self.record(EnrolAgent { agent: renewed, replaces_key: false, join_token: None }).await
            }
            None => self.admit(request, id, key, proof, &state, authority).await,
        }
    }

    /// The CA that signs certificates: its stored record, and the CA with its decrypted key.
    fn authority(&self) -> Result<(Arc<CertificateAuthority>, Arc<Authority>), Refusal> {
        let state = self.store.with_unconfirmed();
        let stored = state.certificate_authority();
        let stored = stored.ok_or_else(|| Refusal::NotReady("the cluster issues no certificates yet".into()))?;
        let mut opened = self.authority.lock();
        if let Some((index, authority)) = &*opened
            && *index == stored.create_index
        {
            return Ok((Arc::clone(stored), Arc::clone(authority)));
        }
        let authority = authorities::open(&self.keyring, &stored.certificate, &stored.key);
        let authority = Arc::new(authority.map_err(|error| Refusal::NotReady(error.to_string()))?);
        *opened = Some((stored.create_index, Arc::clone(&authority)));
        Ok((Arc::clone(stored), authority))
    }

    /// Records an agent that may have a certificate.
    async fn admit(
        &self,
        request: &EnrolmentRequest,
        id: AgentId,
        key: [u8; 32],
        proof: Proof,
        state: &State,
        authority: StateIndex,
    ) -> Result<(), Refusal> {
        // An approval is a join token whose secret is that of the node.
        let approval = secret_hash(&request.node_secret);
        let is_approved = matches!(id, AgentId::Client(_)) && state.join_token(&approval).is_some();
        // The client of an agent that joins by a token for its server alone needs none.
        let is_local = proof == Proof::Machine && !self.config.requires_introduction;
        let has_valid_token = state
            .join_token(&secret_hash(&request.join_token))
            .is_some_and(|token| token.client_uses.is_some() || token.for_servers == (request.role == Role::Server));
        let has_token = (!request.join_token.is_empty() && (has_valid_token || !is_local)) || is_approved;
        // The barrier would wait for a member's certificate, because the leader uses its own already.
        let is_member = matches!(id, AgentId::Server(raft_id) if self.is_member(raft_id));
        if proof == Proof::None && !has_token && !is_member && self.config.access_mode(state) == AccessMode::Open {
            // A server that lags may not know that the cluster has stopped being open.
            self.consensus.read_barrier().await.map_err(|error| Refusal::NotReady(error.to_string()))?;
        }
        let is_open = self.config.access_mode(&self.store.with_unconfirmed()) == AccessMode::Open;
        let refusal = |reason: &str| {
            Refusal::ForGood(format!("{reason}, or `orch node approve {}` admits this one", hex::encode(approval)))
        };
        let replaces_key = match id {
            AgentId::Server(raft_id) => {
                if !has_token {
                    self.check_server(raft_id, proof, is_open, state)?;
                }
                matches!(proof, Proof::Secret | Proof::Own)
            }
            // A token admits new nodes. It does not let one node pass for another.
            AgentId::Client(node_id) => {
                let is_proven = proves_node(node_id, &request.node_secret, state)?;
                let needs_token = !(is_open || is_local) || self.config.requires_introduction;
                if needs_token && !is_proven && !has_token {
                    return Err(refusal(
                        "a new client needs a token in ORCH_JOIN_TOKEN to join this cluster: `orch node join-token` makes one",
                    ));
                }
                is_proven
            }
        };
        let agent = EnrolledAgent {
            id,
            name: request.name.clone(),
            key,
            node_pool: request.node_pool.clone(),
            is_revoked: false,
            enrolled_at: Timestamp::default(),
            has_joined: false,
            authority,
            create_index: StateIndex(0),
            modify_index: StateIndex(0),
        };
        let join_token = has_token.then(|| if is_approved { approval } else { secret_hash(&request.join_token) });
        // A node that has proven who it is may still have the token with which it once joined.
        let is_proven_node = matches!(id, AgentId::Client(_)) && replaces_key;
        let admits =
            |secret: &_| state.join_token(secret).is_some_and(|token| token.refuses(&agent, state.now()).is_none());
        let join_token = join_token.filter(|secret| !is_proven_node || admits(secret));
        let is_new_client = matches!(id, AgentId::Client(_)) && state.enrolled_agent(id).is_none();
        match self.record(EnrolAgent { agent, replaces_key, join_token }).await {
            // The token in a disk image expires, or is used up.
            Err(Refusal::ForGood(reason)) if is_new_client => return Err(refusal(&reason)),
            recorded => recorded?,
        }
        let trust = match (is_approved, join_token.is_some()) {
            (true, _) => "approval",
            (false, true) => "join token",
            (false, false) if is_proven_node => "secret of the node",
            (false, false) => proof.name(),
        };
        info!(%id, name = request.name, trust, "agent enrolled");
        Ok(())
    }

    async fn record(&self, command: EnrolAgent) -> Result<(), Refusal> {
        match self.consensus.propose(Command::EnrolAgent(command)).await {
            Ok(_) => Ok(()),
            Err(ConsensusError::Rejected(rejection)) => Err(Refusal::ForGood(rejection.message)),
            Err(error) => Err(Refusal::NotReady(error.to_string())),
        }
    }

    fn is_member(&self, id: RaftId) -> bool {
        self.consensus.members().iter().any(|status| status.id == id)
    }

    /// Whether a server may join without a token.
    ///
    /// It gets the keys of the cluster's secrets. So it must be a member already, or have a proof, or the cluster must be
    /// open and have nothing to protect yet.
    fn check_server(&self, id: RaftId, proof: Proof, is_open: bool, state: &State) -> Result<(), Refusal> {
        let has_nothing_to_protect = is_open && !self.config.has_secret() && !state.has_user_secrets();
        if proof != Proof::None || self.is_member(id) || has_nothing_to_protect {
            return Ok(());
        }
        Err(Refusal::ForGood(if self.config.has_secret() {
            "this server needs the same `server.encrypt` as the others, or a token of `orch node join-token -server`"
                .into()
        } else if !is_open {
            "a new server needs a token in ORCH_JOIN_TOKEN to join this cluster: `orch node join-token -server` makes one"
                .into()
        } else {
            "the cluster holds secrets, so a server needs a token to join: `orch node join-token -server` makes one"
                .into()
        }))
    }
}

/// Checks the secret of a node that the cluster knows. Returns whether it has proven who it is.
fn proves_node(id: NodeId, secret: &str, state: &State) -> Result<bool, Refusal> {
    let Some(node) = state.node(&id) else { return Ok(false) };
    // Comparing hashes takes the same time whatever the secrets have in common.
    if hash_of_stored(&node.described.secret_id) == secret_hash(secret) {
        return Ok(true);
    }
    Err(Refusal::ForGood(format!("node {id} is known with another secret: start it with an empty data directory")))
}

fn parse_id(request: &EnrolmentRequest) -> Option<AgentId> {
    super::agent_id(&AgentName { role: request.role, region: request.region.clone(), id: Some(request.id.clone()) })
}
