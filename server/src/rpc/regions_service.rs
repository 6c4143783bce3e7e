//! The gRPC services for the servers of other regions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use orch_model::acl::{AclTokenKind, SecretHash};
use orch_model::region::{Region, RegionDescription, RegionPhase, RolloutOrder};
use orch_model::{JobKey, StateIndex, document};
use orch_proto::v1::Bytes;
use orch_proto::v1::region_admission_server::RegionAdmission;
use orch_proto::v1::regions_server::Regions;
use orch_state::commands::ChangeRegion;
use orch_state::{Command, State};
use orch_tls::{ForeignServer, Peer, secret_hash};
use serde::Serialize;
use tonic::{Request, Response, Status, Streaming};
use tower::ServiceExt as _;
use tracing::{info, warn};

use super::clients_service::{ByteStream, tunnel};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::enrolment::region_of;
use crate::federation::{
    CLUSTER_ID, FROM_OWNER, Federation, JoinRequest, PollReply, REPLICATION_WAIT, RegionRequest, SHARED_TABLES,
    SharedRecords, check_description,
};
use crate::sessions::SessionContext;

/// Length in characters to which the reason of a refused job is cut. Other regions store it.
const MAX_REASON: usize = 1000;

#[derive(Debug, Clone)]
pub struct RegionsService {
    pub federation: Arc<Federation>,
    pub context: Arc<SessionContext>,
}

fn sender<T>(request: &Request<T>) -> Result<Arc<ForeignServer>, Status> {
    match request.extensions().get() {
        Some(Peer::Foreign(server)) => Ok(Arc::clone(server)),
        Some(Peer::Anyone | Peer::SecretHolder | Peer::Member(_)) | None => {
            Err(Status::unauthenticated("this service is for the servers of other regions"))
        }
    }
}

/// The joined region that has sent `request`. A backup that is restored for a trial must not act in its place.
fn joined_sender<T>(request: &Request<T>, state: &State) -> Result<Arc<Region>, Status> {
    let region = region_of(&*sender(request)?, state);
    let region = region.ok_or_else(|| Status::unauthenticated("this region has just been removed there"))?;
    if request.metadata().get(CLUSTER_ID).is_none_or(|id| *id != region.description.cluster_id) {
        return Err(Status::failed_precondition(
            "another cluster is joined under the name of this region: if this one replaces it, join with a new token",
        ));
    }
    Ok(Arc::clone(region))
}

fn router_for_region(routers: &orch_http::Routers, is_from_owner: bool) -> axum::Router {
    let router = routers.users.clone();
    if is_from_owner { orch_http::from_owner_of_region(router) } else { orch_http::from_region(router) }
}

fn reply<T: Serialize>(value: &T) -> Result<Response<Bytes>, Status> {
    let data = document::encode(value).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(Bytes { data }))
}

fn unreadable(error: document::Error) -> Status {
    Status::invalid_argument(format!("the other region cannot read the request, and may need a newer orch: {error}"))
}

fn to_status(error: ConsensusError) -> Status {
    match error {
        ConsensusError::Rejected(rejection) => Status::permission_denied(rejection.message),
        other => Status::unavailable(other.to_string()),
    }
}

#[tonic::async_trait]
impl RegionAdmission for RegionsService {
    async fn join(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let server = sender(&request)?;
        let JoinRequest { secret, description } = document::decode(&request.into_inner().data).map_err(unreadable)?;
        check_description(&description, &self.federation.config.region).map_err(Status::invalid_argument)?;
        if !server.is_of(&description.name, &description.roots) {
            return Err(Status::permission_denied("the server's certificate is not one of the region that it names"));
        }
        let state = self.current_state().await?;
        let secret = secret_hash(secret.reveal());
        let name = description.name.clone();
        // Here as well as in `apply`, so that a stranger cannot write to the log.
        if let Err(reason) = state.admit_region(&secret, &description, wall_clock()) {
            warn!(region = name, reason, "region refused");
            return Err(Status::permission_denied(reason));
        }
        self.change(ChangeRegion::Join { description, token: Some(secret) }).await?;
        info!(region = name, "region joined");
        reply(&self.federation.describe(&state))
    }
}

#[tonic::async_trait]
impl Regions for RegionsService {
    type TunnelStream = ByteStream;

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let state = self.current_state().await?;
        let region = joined_sender(&request, &state)?;
        let is_from_owner = request.metadata().contains_key(FROM_OWNER);
        match document::decode(&request.into_inner().data).map_err(unreadable)? {
            RegionRequest::Poll { description, jobs } => {
                self.update(&region, description).await?;
                reply(&self.poll(&state, &jobs))
            }
            RegionRequest::Offer { order, phases } => reply(&self.adopt(order, phases, is_from_owner).await?),
            RegionRequest::Replicate { token, after } => {
                // It would keep old versions of all records in memory during the wait.
                drop(state);
                reply(&self.records(token.reveal(), after).await?)
            }
        }
    }

    async fn tunnel(&self, request: Request<Streaming<Bytes>>) -> Result<Response<ByteStream>, Status> {
        joined_sender(&request, &self.federation.store.snapshot())?;
        let is_from_owner = request.metadata().contains_key(FROM_OWNER);
        tunnel(&self.context, request, |routers| router_for_region(routers, is_from_owner))
    }
}

impl RegionsService {
    /// Fails without a quorum, so that the other region counts this one as away.
    async fn current_state(&self) -> Result<Arc<State>, Status> {
        self.federation.consensus.read_barrier().await.map_err(to_status)?;
        Ok(self.federation.store.snapshot())
    }

    async fn change(&self, change: ChangeRegion) -> Result<(), Status> {
        let command = Command::ChangeRegion(Box::new(change));
        self.federation.consensus.propose(command).await.map(drop).map_err(to_status)
    }

    /// Stores a changed description of `region`.
    async fn update(&self, region: &Region, description: RegionDescription) -> Result<(), Status> {
        let known = &region.description;
        if description == *known {
            return Ok(());
        }
        if (&description.name, &description.cluster_id) != (&known.name, &known.cluster_id) {
            return Err(Status::permission_denied("the server's certificate is not one of the region that it names"));
        }
        check_description(&description, &self.federation.config.region).map_err(Status::invalid_argument)?;
        self.change(ChangeRegion::Describe(description)).await
    }

    fn poll(&self, state: &State, jobs: &[JobKey]) -> PollReply {
        let phase = |job| state.region_rollout(job).map(|rollout| (rollout.order.id, rollout.own_phase().clone()));
        PollReply {
            description: self.federation.describe(state),
            index_base: state.meta().index_base,
            rollouts: jobs.iter().map(phase).collect(),
        }
    }

    /// Puts the request of a rollout to this region's API, which checks token and job. Returns the text of a refusal.
    async fn adopt(
        &self,
        order: RolloutOrder,
        phases: BTreeMap<String, RegionPhase>,
        is_from_owner: bool,
    ) -> Result<Option<String>, Status> {
        let routers = self.context.routers.get().ok_or_else(|| Status::unavailable("this server is still starting"))?;
        let request = orch_http::OfferedRollout { order, phases }.into_request();
        let request = request.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let Ok(response) = router_for_region(routers, is_from_owner).oneshot(request).await;
        if response.status().is_success() {
            return Ok(None);
        }
        let text = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
        let words: Vec<_> = String::from_utf8_lossy(&text).split_whitespace().map(str::to_owned).collect();
        Ok(Some(words.join(" ").chars().take(MAX_REASON).collect()))
    }

    async fn records(&self, token: &str, after: StateIndex) -> Result<Option<SharedRecords>, Status> {
        let Federation { store, keyring, .. } = &*self.federation;
        self.check_replication_token(&store.snapshot(), token)?;
        store.wait(&SHARED_TABLES, after, Instant::now() + REPLICATION_WAIT).await;
        let state = store.snapshot();
        // The change may be the deletion of that token.
        self.check_replication_token(&state, token)?;
        let records =
            (SharedRecords::index_of(&state) > after).then(|| SharedRecords::read(&state, keyring, wall_clock()));
        records.transpose().map_err(|error| Status::unavailable(error.to_string()))
    }

    fn check_replication_token(&self, state: &State, secret: &str) -> Result<(), Status> {
        let token = state.acl_token_with_secret(&SecretHash(secret_hash(&secret.trim().to_ascii_lowercase())));
        let is_valid =
            token.is_some_and(|token| token.kind == AclTokenKind::Management && !token.has_expired(wall_clock()));
        if is_valid || self.federation.config.access_mode(state) != orch_http::AccessMode::Secured {
            return Ok(());
        }
        Err(Status::permission_denied("`acl.replication_token` is not a management token of the authoritative region"))
    }
}
