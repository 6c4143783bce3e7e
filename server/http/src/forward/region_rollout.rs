//! Beginning a rollout over regions: for a user's request, or for one that another region passes on.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::job::JobRegisterRequest;
use orch_model::acl::SecretHash;
use orch_model::diff::same_spec;
use orch_model::region::{OnFailure, OrderedRequest, RegionPhase, RolloutId, RolloutOrder};
use orch_model::{Job, JobKey, StateIndex};
use orch_node_api::token_of;
use orch_state::commands::{ChangeRollout, DeregisterJob, RegisterJob};
use orch_state::region_rollout::{RegionRollout, RegionalChange};
use orch_state::{Command, State};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use uuid::Uuid;

use crate::access::{hash_of, permit_region};
use crate::call::Call;
use crate::call::write::JobWritten;
use crate::clock::now;
use crate::control::Consistency;
use crate::error::Error;
use crate::protocol::body;
use crate::{Body, Request};

/// A rollout that another region passes on. As an extension of a request, which no user can add, it names the caller.
#[derive(Debug, Clone)]
pub struct OfferedRollout {
    pub order: RolloutOrder,
    /// The phases that the other region knows.
    pub phases: BTreeMap<String, RegionPhase>,
}

impl OfferedRollout {
    /// The request with which this region's API authorises and admits the rollout.
    pub fn into_request(self) -> Result<Request, http::Error> {
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let id = encode(self.order.job.job_id.as_str());
        let namespace = encode(self.order.job.namespace.as_str());
        let (request, body) = match &self.order.request {
            OrderedRequest::Register { body } => (http::Request::put("/v1/jobs"), Body::from(body.clone())),
            OrderedRequest::Stop { purge, no_shutdown_delay } => {
                let query =
                    format!("namespace={namespace}&global=true&purge={purge}&no_shutdown_delay={no_shutdown_delay}");
                (http::Request::delete(format!("/v1/job/{id}?{query}")), Body::empty())
            }
        };
        request.extension(self).body(body)
    }
}

/// Begins the rollout of the multiregion job in `request`. `command` registers this region's copy.
pub(crate) async fn register(
    call: &mut Call,
    request: JobRegisterRequest,
    mut command: RegisterJob,
) -> Result<JobWritten, Error> {
    let job = &command.job;
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let is_read_back = request.job.as_ref().is_some_and(|sent| sent.create_index != StateIndex(0));
    let request = match view.region_rollout(&job.key()) {
        Some(last) if is_read_back && call.extension::<OfferedRollout>().is_none() => {
            let is_stored = view.job_versions(&job.key()).any(|stored| same_spec(stored, job));
            // As `job start` after a stop in this region alone.
            if is_stored && matches!(last.order.request, OrderedRequest::Register { .. }) {
                drop(view);
                let key = job.key();
                let written = call.write_job(Command::RegisterJob(Box::new(command))).await?;
                withdraw(call, key).await?;
                return Ok(written);
            }
            original_request(job, last, &view)?
        }
        Some(_) | None => {
            let body = body::render(&JobRegisterRequest { enforce_index: false, ..request }, false)?;
            OrderedRequest::Register { body: String::from_utf8_lossy(&body).into_owned() }
        }
    };
    let strategy = job.multiregion.as_ref().and_then(|multiregion| multiregion.strategy.as_ref());
    let order = RolloutOrder {
        max_parallel: strategy.and_then(|strategy| strategy.max_parallel.try_into().ok()).unwrap_or_default(),
        on_failure: strategy.and_then(|strategy| OnFailure::parse(&strategy.on_failure)).unwrap_or_default(),
        ..new_order(call, job.key(), job.regions().map(str::to_owned).collect(), request, &view)
    };
    drop(view);
    let enforce_index = command.enforce_index.take();
    begin(call, order, RegionalChange::Register(Arc::new(command)), enforce_index).await
}

/// The request from which `job` was made: a copy that was read back, as `job start` sends it.
///
/// Counts, datacenters and metadata of the copy are those of this region, and must not reach the others.
fn original_request(job: &Job, last: &RegionRollout, state: &State) -> Result<OrderedRequest, Error> {
    let is_copy =
        |version| state.job_versions(&job.key()).any(|stored| stored.version == version && same_spec(stored, job));
    let original = last.registration().filter(|(_, version)| is_copy(*version)).map(|(request, _)| request.clone());
    original.ok_or_else(|| {
        Error::invalid(
            "this is one region's copy of a multiregion job, and has that region's values: run the job's file",
        )
    })
}

/// Stops a job in all regions of its last rollout. Returns `None` if it has had none.
pub(crate) async fn stop(call: &mut Call, command: &DeregisterJob) -> Result<Option<JobWritten>, Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let offered = call.extension::<OfferedRollout>().map(|offered| offered.order.regions);
    let stored = || view.region_rollout(&command.job).map(|rollout| rollout.order.regions.clone());
    let Some(regions) = offered.or_else(stored) else { return Ok(None) };
    let request = OrderedRequest::Stop { purge: command.purge, no_shutdown_delay: command.no_shutdown_delay };
    let order = new_order(call, command.job.clone(), regions, request, &view);
    drop(view);
    begin(call, order, RegionalChange::Stop(command.clone()), None).await.map(Some)
}

/// An order that all regions carry out at once.
fn new_order(
    call: &mut Call,
    job: JobKey,
    regions: Vec<String>,
    request: OrderedRequest,
    state: &State,
) -> RolloutOrder {
    let id = RolloutId { stamp: state.next_rollout_stamp(&job, now()), unique: Uuid::new_v4() };
    let author = author(call);
    RolloutOrder { job, id, regions, max_parallel: 0, on_failure: OnFailure::FailLocal, author, request }
}

/// The token with which other regions authorise a rollout. From the header: this region may check no tokens, while another does.
pub(crate) fn author(call: &mut Call) -> Option<SecretHash> {
    let secret = Uuid::try_parse(token_of(call.request_mut().headers())).ok()?;
    Some(hash_of(&secret.to_string()))
}

async fn begin(
    call: &Call,
    mut order: RolloutOrder,
    change: RegionalChange,
    enforce_index: Option<StateIndex>,
) -> Result<JobWritten, Error> {
    let own = &call.agent.info.region;
    if !order.regions.contains(own) {
        return Err(Error::invalid(format!("the job does not name region {own:?}: send it to one of its regions")));
    }
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    for region in order.regions.iter().filter_map(|name| view.region(name)) {
        permit_region(&call.acl(), &region.description)?;
    }
    drop(view);
    let mut phases = BTreeMap::new();
    if let Some(offered) = call.extension::<OfferedRollout>() {
        (order.id, order.author) = (offered.order.id, offered.order.author);
        phases = offered.phases;
        phases.retain(|region, _| region != own && order.regions.contains(region));
    }
    let rollout = Box::new(RegionRollout { phases, ..RegionRollout::new(order, own.clone(), change) });
    call.write_job(Command::ChangeRollout(ChangeRollout::Begin { rollout, enforce_index })).await
}

/// Keeps a rollout that has not started or not arrived here from undoing a later change of the job in this region alone.
pub(crate) async fn withdraw(call: &Call, job: JobKey) -> Result<(), Error> {
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    if view.region_rollout(&job).is_some() {
        call.propose(Command::ChangeRollout(ChangeRollout::Withdraw { job })).await?;
    }
    Ok(())
}
