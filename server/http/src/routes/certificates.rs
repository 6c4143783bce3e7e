//! Certificates of agents, and tokens with which agents join.

use orch_api::Time;
use orch_api::certificate::{
    AuthorityCertificate, CertifiedAgent, ClientIntroduction, ClientIntroductionRequest, ClusterCertificates,
    JoinTokenCreated, JoinTokenRequest, RevokeRequest,
};
use orch_model::enrolment::{AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent, JoinToken};
use orch_model::{Nanos, NodeId, RaftId, StateIndex, Timestamp};
use orch_state::{Command, State, commands};
use orch_tls::{fingerprint, root_hash, secret_hash};

use crate::Response;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, Scope, Table};
use crate::error::{Error, Kind};
use crate::forward::{Answerer, to_keyring};
use crate::route::{Access, Level, Prerequisite, Route};

const SCOPES: [Scope; 1] = [Scope::Table(Table::Enrolment)];

const DEFAULT_TTL: &str = "1h";

/// The longest time that a join token is valid, in nanoseconds.
const MAX_TTL: i64 = 30 * 24 * 3_600_000_000_000;

const MAX_USES: u32 = 100_000;

/// The longest name of an agent or a node pool in a join token, in bytes.
const MAX_NAME: usize = 256;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/orch/certificates",
            Access::Node(Level::Read),
            "List the certificate authorities, and the agents that have certificates",
            all,
        )
        .needs(Prerequisite::CertificateAuthority).reads::<ClusterCertificates>(),
        Route::put(
            "/v1/orch/certificate-authority/rotate",
            Access::Management,
            "Replace the certificate authority; the agents get new certificates by themselves",
            rotate,
        )
        .needs(Prerequisite::CertificateAuthority).answers::<AuthorityCertificate>(),
        Route::put("/v1/orch/join-token", Access::Management, "Create a token with which agents join", create_token)
            .needs(Prerequisite::CertificateAuthority).takes::<JoinTokenRequest>()
            .answers::<JoinTokenCreated>(),
        Route::put("/v1/orch/approval/{code}", Access::Management, "Admit one client without a join token", approve),
        Route::put(
            "/v1/acl/identity/client-introduction-token",
            Access::Node(Level::Write),
            "Create a token with which clients join, until it expires",
            introduce,
        )
        .needs(Prerequisite::CertificateAuthority).takes::<ClientIntroductionRequest>()
        .answers::<ClientIntroduction>(),
        Route::put(
            "/v1/orch/certificate/{agent_id}/revoke",
            Access::Management,
            "Refuse the connections of an agent: a node, or a server by its ID in Raft, which is also removed from the cluster",
            revoke,
        )
        .takes::<RevokeRequest>(),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    query::object(&call, &SCOPES, |view| {
        let required = match view.certificates_required() {
            CertificatesRequired::None => "none",
            CertificatesRequired::Servers => "servers",
            CertificatesRequired::All => "all",
        };
        Ok(ClusterCertificates {
            authorities: view.certificate_authorities().map(|authority| certificate(authority)).collect(),
            required: required.to_owned(),
            agents: certified_agents(view),
        })
    })
    .await
}

/// The agents that have certificates, servers first.
pub(crate) fn certified_agents(state: &State) -> Vec<CertifiedAgent> {
    let issuer = |agent: &EnrolledAgent| {
        let issuer = state.certificate_authorities().find(|authority| authority.create_index == agent.authority);
        issuer.map(|authority| certificate(authority).fingerprint).unwrap_or_default()
    };
    state.enrolled_agents().map(|agent| certified(agent, issuer(agent))).collect()
}

fn certificate(authority: &CertificateAuthority) -> AuthorityCertificate {
    AuthorityCertificate {
        certificate: authority.certificate.clone(),
        fingerprint: root_hash(&authority.certificate).map(|hash| fingerprint(&hash)).unwrap_or_default(),
        create_time: Time(authority.created_at),
    }
}

fn certified(agent: &EnrolledAgent, authority: String) -> CertifiedAgent {
    let (id, role) = match agent.id {
        AgentId::Server(id) => (id.to_string(), "server"),
        AgentId::Client(id) => (id.to_string(), "client"),
    };
    CertifiedAgent {
        id,
        role: role.to_owned(),
        name: agent.name.clone(),
        revoked: agent.is_revoked,
        enrol_time: Time(agent.enrolled_at),
        authority,
    }
}

/// Refuses a request that would have no effect, because the certificates in use are not those of the cluster.
fn must_issue_certificates(call: &Call, instead: &str) -> Result<(), Error> {
    if call.agent.info.operator_certificates {
        return Err(Error::invalid(format!(
            "the agents use certificates of your own authority (`tls {{ rpc = true }}`): {instead}"
        )));
    }
    Ok(())
}

async fn rotate(call: Call) -> Result<Response, Error> {
    must_issue_certificates(&call, "replace the files and reload the agents")?;
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let control = call.agent.control()?;
    let index = control.rotate_authority().await?;
    let view = control.view(Consistency::Stale).await?;
    let authority = view.certificate_authority().map(|authority| certificate(authority)).unwrap_or_default();
    call.written(&authority, index)
}

async fn create_token(mut call: Call) -> Result<Response, Error> {
    must_issue_certificates(
        &call,
        "a new agent needs one, too (`orch tls cert create`), and a client perhaps a token of `orch node intro create`",
    )?;
    let request: JoinTokenRequest = call.json_if_any().await?.unwrap_or_default();
    let ttl = token_lifetime(&request.ttl)?;
    if request.server && !request.client && !request.node_pool.is_empty() {
        return Err(Error::invalid("servers belong to no node pool: leave NodePool out"));
    }
    if request.uses > MAX_USES {
        return Err(Error::invalid(format!("Uses must be at most {MAX_USES}")));
    }
    let admits_both = request.server && request.client;
    let (token, expires_at, index) = issue(&call, request, ttl).await?;
    call.written(&JoinTokenCreated { token, expiration_time: Time(expires_at), admits_both }, index)
}

/// Parses the `TTL` of a request for a join token.
pub(super) fn token_lifetime(text: &str) -> Result<Nanos, Error> {
    let ttl = if text.is_empty() { DEFAULT_TTL } else { text }.parse::<Nanos>().ok();
    let ttl = ttl.filter(|ttl| (1..=MAX_TTL).contains(&ttl.0));
    ttl.ok_or_else(|| Error::invalid("TTL must be a duration between 1ns and 720h, such as 1h"))
}

/// Admits the client whose secret has the hash `code`, by a join token with that secret.
async fn approve(call: Call, code: String) -> Result<Response, Error> {
    must_issue_certificates(&call, "a new agent needs one, too (`orch tls cert create`)")?;
    let mut secret = [0; 32];
    hex::decode_to_slice(&code, &mut secret).map_err(|_| {
        Error::invalid("the code has 64 hexadecimal digits: the servers log it when they refuse a client")
    })?;
    let token = JoinToken {
        secret,
        for_servers: false,
        node_pool: String::new(),
        agent_name: String::new(),
        uses: 1,
        client_uses: None,
        // The machine may be switched off for long.
        expires_at: Timestamp(now().0.saturating_add(MAX_TTL)),
    };
    call.write_plain(Command::CreateJoinToken(commands::CreateJoinToken { token })).await
}

async fn introduce(mut call: Call) -> Result<Response, Error> {
    let request: ClientIntroductionRequest = call.json_if_any().await?.unwrap_or_default();
    let (default, max) = call.agent.info.introduction_ttl;
    let ttl = if request.ttl.0 == Nanos::ZERO { Nanos::from(default) } else { request.ttl.0 };
    if !(Nanos(1)..=Nanos::from(max)).contains(&ttl) {
        return Err(Error::invalid(format!(
            "TTL is {ttl}: `client_introduction` permits at most {}",
            Nanos::from(max)
        )));
    }
    let request = JoinTokenRequest {
        uses: MAX_USES,
        node_pool: request.node_pool,
        agent_name: request.node_name,
        ..JoinTokenRequest::default()
    };
    let (jwt, _, index) = issue(&call, request, ttl).await?;
    call.written(&ClientIntroduction { jwt }, index)
}

/// Makes a join token. Returns its text, its end, and the index of its creation.
async fn issue(call: &Call, request: JoinTokenRequest, ttl: Nanos) -> Result<(String, Timestamp, StateIndex), Error> {
    if request.agent_name.len().max(request.node_pool.len()) > MAX_NAME {
        return Err(Error::invalid(format!("the name of an agent or a node pool has at most {MAX_NAME} bytes")));
    }
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let authority = view.certificate_authority().ok_or_else(|| {
        Error::new(Kind::Unavailable, "the cluster has no certificate authority yet: try again in a few seconds")
    })?;
    let token = orch_tls::JoinToken::generate(&authority.certificate);
    let token = token.ok_or_else(|| Error::internal("the certificate authority is damaged".to_owned()))?;
    let expires_at = Timestamp(now().0.saturating_add(ttl.0));
    let record = JoinToken {
        secret: secret_hash(token.secret()),
        for_servers: request.server,
        node_pool: request.node_pool,
        agent_name: request.agent_name,
        uses: request.uses.max(1),
        client_uses: (request.server && request.client).then_some(request.uses.max(1)),
        expires_at,
    };
    let index = call.propose(Command::CreateJoinToken(commands::CreateJoinToken { token: record })).await?.index;
    Ok((token.reveal(), expires_at, index))
}

async fn revoke(mut call: Call, agent: String) -> Result<Response, Error> {
    must_issue_certificates(&call, "replace the authority to refuse one of them")?;
    let request: RevokeRequest = call.json_if_any().await?.unwrap_or_default();
    let node = agent.parse::<NodeId>().map(AgentId::Client).ok();
    let server = || u64::from_str_radix(&agent, 16).map(|id| AgentId::Server(RaftId(id))).ok();
    let id =
        node.or_else(server).ok_or_else(|| Error::invalid(format!("{agent:?} is not the ID of a node or server")))?;
    if let AgentId::Server(id) = id {
        if request.undo {
            return Err(Error::invalid(
                "a server that was revoked is no member any more: it joins again with a token of `orch node join-token \
                 -server`",
            ));
        }
        // As a member it would still get every change of the state.
        let control = call.agent.control()?;
        let members = control.raft_configuration(Consistency::Linearizable).await?.servers;
        if members.iter().any(|member| member.id == id.to_string()) {
            control.remove_peer(&id.to_string()).await?;
        }
    }
    call.write_plain(Command::RevokeAgent(commands::RevokeAgent { id, is_revoked: !request.undo })).await
}
