//! Which agents may use which service of the RPC port.

use std::future::{Ready, ready};
use std::str::FromStr as _;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::Either;
use orch_http::AccessMode;
use orch_model::enrolment::{AgentId, CertificatesRequired};
use orch_model::region::{Region, RegionDescription};
use orch_model::{NodeId, RaftId, StateIndex};
use orch_state::{State, Table};
use orch_tls::{AgentName, ForeignServer, Member, Peer, Role};
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use crate::config::Config;
use crate::consensus::Store;
use crate::transport::OpenConnections;

/// Interval at which connections with an ended certificate are closed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Tells a server which others belong to its cluster.
const STATUS_METHOD: &str = "/orch.v1.Peers/Status";

/// The services of the RPC port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RpcService {
    /// For other servers: Raft, membership and forwarding.
    Servers,
    /// For client agents.
    Clients,
    /// For the servers of joined regions.
    Regions,
}

/// Decides by certificates and by the replicated state.
#[derive(Debug)]
pub struct AccessControl {
    pub store: Arc<Store>,
    pub config: Arc<Config>,
    /// Whether this server had other members at its start. If they have no certificates, their data is of 0.1.0, and they
    /// cannot prove who they are until they have elected a leader.
    pub had_members: bool,
}

impl AccessControl {
    /// Why `peer` may not use `service`, if it may not.
    pub fn refusal(&self, service: RpcService, peer: &Peer) -> Option<String> {
        let state = self.store.with_unconfirmed();
        let required = state.certificates_required();
        match peer {
            Peer::Foreign(server) if service == RpcService::Regions => region_of(server, &state)
                .is_none()
                .then(|| "this server is not known there: run `orch server join` with a new token".to_owned()),
            Peer::Foreign(_) => Some("the connection is one between regions".to_owned()),
            Peer::Member(_) | Peer::SecretHolder | Peer::Anyone if service == RpcService::Regions => {
                Some("this service is for the servers of other regions".to_owned())
            }
            Peer::Member(member) => self.member_refusal(service, member, &state),
            Peer::SecretHolder if required == CertificatesRequired::None && service == RpcService::Servers => None,
            Peer::SecretHolder => Some("the cluster exists: ask it for a certificate".to_owned()),
            Peer::Anyone => {
                let is_forming = required == CertificatesRequired::None && service == RpcService::Servers;
                let needs_proof = self.config.has_secret()
                    || self.config.uses_external_ca()
                    || !(self.had_members || self.config.access_mode(&state) == AccessMode::Open);
                (!is_forming || needs_proof).then(|| "ask the cluster for a certificate".to_owned())
            }
        }
    }

    fn member_refusal(&self, service: RpcService, member: &Member, state: &State) -> Option<String> {
        let name = &member.name;
        let own = AgentName { role: name.role, region: self.config.region.clone(), id: None };
        if name.host() != own.host() {
            return Some(format!(
                "the certificate is for region {:?}, this server is in {:?}",
                name.region, self.config.region
            ));
        }
        if service == RpcService::Servers && name.role != Role::Server {
            return Some("the certificate is that of a client, not of a server".to_owned());
        }
        // A server that lags behind may not know the agent yet. The CA's signature suffices then.
        let agent = state.enrolled_agent(agent_id(name)?)?;
        if agent.is_revoked {
            return Some(format!("the certificate of {} is revoked", agent.id));
        }
        (agent.key != member.key).then(|| format!("{} has another key since", agent.id))
    }

    /// Whether `peer` may use any service.
    pub fn admits(&self, peer: &Peer) -> bool {
        [RpcService::Servers, RpcService::Clients, RpcService::Regions]
            .into_iter()
            .any(|service| self.refusal(service, peer).is_none())
    }

    /// Closes connections as soon as their agents may no longer connect, until `shutdown`.
    pub async fn close_refused(self: Arc<Self>, open: Arc<OpenConnections>, shutdown: CancellationToken) {
        let mut changes = self.store.subscribe();
        let mut last = StateIndex(0);
        // Certificates end without a change of the state.
        let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
        loop {
            let is_due = tokio::select! {
                () = shutdown.cancelled() => return,
                _ = expiry.tick() => true,
                changed = changes.recv() => match changed {
                    Ok(_) | Err(RecvError::Lagged(_)) => false,
                    Err(RecvError::Closed) => return,
                }
            };
            let state = self.store.snapshot();
            let index = state.table_index(Table::Enrolment).max(state.table_index(Table::Regions));
            if is_due || index != last {
                open.close_unless(|peer| self.admits(peer));
                last = index;
            }
        }
    }

    /// Checks each request to `inner`.
    pub fn guard<S>(self: &Arc<Self>, service: RpcService, inner: S) -> Guarded<S> {
        Guarded { access: Arc::clone(self), service, inner }
    }

    /// Whether a server may call `method` although its certificate is revoked: it must learn that it was removed.
    fn is_open_to_removed(&self, method: &str, peer: &Peer) -> bool {
        let Peer::Member(member) = peer else { return false };
        let own = AgentName { role: Role::Server, region: self.config.region.clone(), id: None };
        method == STATUS_METHOD && member.name.host() == own.host()
    }
}

/// A gRPC service that only some agents may use.
#[derive(Debug, Clone)]
pub struct Guarded<S> {
    access: Arc<AccessControl>,
    service: RpcService,
    inner: S,
}

impl<S: NamedService> NamedService for Guarded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Guarded<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Self::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let peer = request.extensions().get::<Peer>().unwrap_or(&Peer::Anyone);
        match self.access.refusal(self.service, peer) {
            Some(reason) if !self.access.is_open_to_removed(request.uri().path(), peer) => {
                Either::Right(ready(Ok(Status::unauthenticated(reason).into_http())))
            }
            Some(_) | None => Either::Left(self.inner.call(request)),
        }
    }
}

/// The joined region to which `server` belongs.
pub fn region_of<'a>(server: &ForeignServer, state: &'a State) -> Option<&'a Arc<Region>> {
    state.regions().find(|region| {
        let RegionDescription { name, roots, revoked_keys, .. } = &region.description;
        server.is_of(name, roots) && !revoked_keys.contains(server.key())
    })
}

/// The agent that a certificate names; `None` if an operator has made the certificate by hand.
pub fn agent_id(name: &AgentName) -> Option<AgentId> {
    let id = name.id.as_deref()?;
    match name.role {
        Role::Server => u64::from_str_radix(id, 16).ok().map(|id| AgentId::Server(RaftId(id))),
        Role::Client => NodeId::from_str(id).ok().map(AgentId::Client),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    /// CVE-2020-7956: Nomad checked neither role nor region of certificates. CVE-2021-37218: any certificate could speak Raft.
    #[test]
    fn a_certificate_opens_only_the_services_of_its_role_and_region() {
        let store = Arc::new(Store::new(State::default(), 0));
        let access = AccessControl {
            store,
            config: Arc::new(crate::leader::testing::config("unused".as_ref())),
            had_members: false,
        };
        for (role, region, servers, clients) in [
            (Role::Server, "global", true, true),
            (Role::Client, "global", false, true),
            (Role::Server, "other", false, false),
            (Role::Client, "other", false, false),
        ] {
            let name = AgentName { role, region: region.into(), id: None };
            let until = SystemTime::now() + Duration::from_secs(60);
            let peer = Peer::Member(Arc::new(Member { name, key: [1; 32], issuer: Vec::new(), until }));
            let is_admitted = |service| access.refusal(service, &peer).is_none();
            let admitted = (is_admitted(RpcService::Servers), is_admitted(RpcService::Clients));
            assert_eq!(admitted, (servers, clients), "{role} of {region}");
        }
    }

    #[test]
    fn a_new_server_admits_a_peer_without_proof_only_if_it_is_configured_to_be_open() {
        for (access, is_admitted) in
            [(AccessMode::Open, true), (AccessMode::Private, false), (AccessMode::Secured, false)]
        {
            let store = Arc::new(Store::new(State::default(), 0));
            let config = Arc::new(Config { access, ..crate::leader::testing::config("unused".as_ref()) });
            assert_eq!(
                AccessControl { store, config, had_members: false }.admits(&Peer::Anyone),
                is_admitted,
                "{access:?}"
            );
        }
    }
}
