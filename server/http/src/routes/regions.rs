//! Regions: joining, listing and removing them, and the progress of a job in each.

use orch_api::certificate::JoinTokenCreated;
use orch_api::region::{JobRegion, RegionJoinRequest, RegionJoined, RegionStatus, RegionTokenRequest};
use orch_api::{AgentMember, Time};
use orch_model::region::{Region, RegionPhase, RegionToken};
use orch_state::commands::ChangeRegion;
use orch_state::region_rollout::{RegionRollout, RolloutHold};
use orch_state::{Command, State};
use orch_tls::{JoinToken, secret_hash};

use super::certificates::token_lifetime;
use super::jobs;
use crate::Response;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, Scope, Table};
use crate::error::{Error, Kind};
use crate::route::{Access, Level, Prerequisite, Route};

/// Maximum number of addresses in a request to join.
const MAX_ADDRESSES: usize = 16;

/// Maximum length of the name of a region that gets a token, in bytes.
const MAX_NAME: usize = 128;

pub(crate) fn routes() -> Vec<Route> {
    const ALL: Access = Access::Management;
    vec![
        Route::get("/v1/regions", Access::Anyone, "List the names of this region and the joined ones", names)
            .answers::<Vec<String>>(),
        Route::get("/v1/orch/regions", Access::Node(Level::Read), "List the joined regions with their status", joined)
            .reads::<Vec<RegionStatus>>(),
        Route::put("/v1/orch/regions/join-token", ALL, "Create a token with which one region joins", create_token)
            .needs(Prerequisite::ServerCertificate)
            .takes::<RegionTokenRequest>()
            .answers::<JoinTokenCreated>(),
        Route::put("/v1/orch/regions/join", ALL, "Join the region that has made a token", join)
            .needs(Prerequisite::ServerCertificate)
            .takes::<RegionJoinRequest>()
            .answers::<RegionJoined>(),
        Route::delete("/v1/orch/region/{region_name}", ALL, "Remove a joined region, and refuse its servers", remove),
        Route::get(
            "/v1/orch/job/{job_id*}/regions",
            Access::READ_JOB,
            "Read the last rollout of a job, by region",
            job_regions,
        )
        .reads::<Vec<JobRegion>>(),
    ]
}

async fn names(call: Call) -> Result<Response, Error> {
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let mut names: Vec<_> = view.regions().map(|region| region.description.name.clone()).collect();
    names.push(call.agent.info.region.clone());
    names.sort();
    names.dedup();
    call.answer(&names)
}

async fn joined(call: Call) -> Result<Response, Error> {
    let authority = call.agent.control()?.authoritative_region();
    let status = |region: &Region| {
        let name = region.description.name.clone();
        let replication = match (&region.replication_error, region.replicated) {
            _ if authority != Some(&name) => "",
            (Some(_), _) => "failing",
            (None, Some(_)) => "current",
            (None, None) => "starting",
        };
        let replication_error = region.replication_error.as_ref().filter(|_| !replication.is_empty());
        RegionStatus {
            name,
            status: if region.absence.is_some() { "away" } else { "reachable" }.to_owned(),
            servers: region.description.servers.iter().map(|server| server.rpc_addr.clone()).collect(),
            replication: replication.to_owned(),
            error: region.absence.as_ref().or(replication_error).cloned().unwrap_or_default(),
        }
    };
    let scopes = [Scope::Table(Table::Regions)];
    query::object::<Vec<RegionStatus>>(&call, &scopes, |view| Ok(view.regions().map(|region| status(region)).collect()))
        .await
}

/// The servers of the joined regions. Their status is that of their region.
pub(super) fn members(state: &State) -> impl Iterator<Item = AgentMember> {
    state.regions().flat_map(|region| {
        let servers = region.description.servers.iter();
        servers.map(|server| AgentMember::of(server, &region.description.name, region.absence.is_none()))
    })
}

async fn create_token(mut call: Call) -> Result<Response, Error> {
    let request: RegionTokenRequest = call.json().await?;
    if !(1..=MAX_NAME).contains(&request.name.len()) || request.name == call.agent.info.region {
        return Err(Error::invalid(format!("Name must be that of another region, of 1 to {MAX_NAME} bytes")));
    }
    let expires_at = now().plus(token_lifetime(&request.ttl)?);
    let token = call.agent.control()?.region_root().and_then(JoinToken::generate_for).ok_or_else(no_certificate)?;
    let record = RegionToken { secret: secret_hash(token.secret()), region: request.name, expires_at, used_by: None };
    let index = call.propose(Command::ChangeRegion(Box::new(ChangeRegion::CreateToken(record)))).await?.index;
    call.written(
        &JoinTokenCreated { token: token.reveal(), expiration_time: Time(expires_at), admits_both: false },
        index,
    )
}

fn no_certificate() -> Error {
    Error::new(Kind::Unavailable, "this server has no valid certificate yet: try again in a few seconds")
}

async fn join(mut call: Call) -> Result<Response, Error> {
    let request: RegionJoinRequest = call.json().await?;
    let invalid = |_| Error::invalid("Token is not the text that `orch region join-token` prints in the other region");
    let token = request.token.reveal().parse().map_err(invalid)?;
    if !(1..=MAX_ADDRESSES).contains(&request.addresses.len()) {
        return Err(Error::invalid(format!("Addresses must name 1 to {MAX_ADDRESSES} servers of the other region")));
    }
    let control = call.agent.control()?;
    // Before the other region stores this one: without a quorum, this one could not store the other.
    control.view(Consistency::Linearizable).await?;
    control.region_root().ok_or_else(no_certificate)?;
    call.answer(&RegionJoined { name: control.join_region(request.addresses, token).await? })
}

async fn remove(call: Call, name: String) -> Result<Response, Error> {
    call.write_plain(Command::ChangeRegion(Box::new(ChangeRegion::Remove { name }))).await
}

async fn job_regions(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Scope::Table(Table::RegionRollouts), Scope::Table(Table::Regions)];
    query::object::<Vec<JobRegion>>(&call, &scopes, |view| {
        let rollout = view.region_rollout(&key).ok_or_else(|| Error::not_found("job has no multiregion rollout"))?;
        Ok(rollout.order.regions.iter().map(|region| progress(rollout, region, view)).collect())
    })
    .await
}

fn progress(rollout: &RegionRollout, region: &str, state: &State) -> JobRegion {
    let (status, description) = match rollout.phase_of(region) {
        phase if phase.is_unfinished() && rollout.is_away(region, state) => {
            ("away", "It continues when the region is reached again".to_owned())
        }
        RegionPhase::Waiting => match rollout.hold_of(region, state) {
            Some(RolloutHold::Failure(other)) => {
                ("halted", format!("The rollout has not succeeded in region {other:?}"))
            }
            Some(RolloutHold::Turn(other)) => ("pending", format!("It waits for region {other:?}")),
            None => ("pending", String::new()),
        },
        RegionPhase::Running => ("running", String::new()),
        RegionPhase::Done => ("successful", String::new()),
        RegionPhase::Failed(reason) => ("failed", reason.clone()),
        RegionPhase::Unblocked(reason) => ("unblocked", reason.clone()),
        RegionPhase::Aborted(other) => ("aborted", format!("The deployment has failed in region {other:?}")),
        RegionPhase::Refused(reason) => ("refused", reason.clone()),
        RegionPhase::Superseded => ("superseded", "The job was changed there meanwhile".to_owned()),
    };
    JobRegion {
        name: region.to_owned(),
        status: status.to_owned(),
        description,
        rollout: rollout.order.id.unique.to_string(),
    }
}
