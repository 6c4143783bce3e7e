//! Raft peers, backups, the scheduler's configuration, and the brake, which limits how many nodes are marked down at
//! once.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, header};
use orch_api::operator::ClockReset;
use orch_api::operator::{SchedulerConfigurationResponse, SchedulerSetResponse};
use orch_api::{BrakeStatus, RaftConfiguration, SchedulerConfiguration, TransferLeadership};
use orch_model::StateIndex;
use orch_model::operator::SchedulerConfig;
use orch_state::{Command, commands};
use tokio_util::io::ReaderStream;

use crate::call::{Call, INDEX, query};
use crate::control::{Consistency, LeadershipTarget, Scope, Table};
use crate::error::{Error, Kind};
use crate::protocol::{body, params};
use crate::route::{Access, Level, OperatorCapability, Route, STALE, number, text};
use crate::{Body, Response};

/// Chunk size for sending a backup, in bytes.
const FILE_CHUNK: usize = 64 * 1024;

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Operator(Level::Read);
    const WRITE: Access = Access::Operator(Level::Write);
    const SAVE: Access = Access::Operation(OperatorCapability::SnapshotSave);
    const SCHEDULER: &str = "/v1/operator/scheduler/configuration";
    vec![
        Route::get(SCHEDULER, READ, "Read the scheduler's configuration", scheduler_configuration)
            .reads::<SchedulerConfigurationResponse>(),
        Route::put(SCHEDULER, WRITE, "Change the scheduler's configuration", set_scheduler_configuration)
            .params(&[number("cas", "Only if the configuration was last changed at this index")])
            .takes::<SchedulerConfiguration>()
            .answers::<SchedulerSetResponse>(),
        Route::get("/v1/operator/snapshot", SAVE, "Download a backup of the state", save_snapshot).params(&[STALE]),
        Route::put("/v1/operator/snapshot", Access::Management, "Restore the state from a backup", restore_snapshot),
        Route::get("/v1/operator/raft/configuration", Access::Management, "List the Raft peers", raft_configuration)
            .params(&[STALE])
            .answers::<RaftConfiguration>(),
        Route::delete("/v1/operator/raft/peer", Access::Management, "Remove a Raft peer", raft_peer)
            .params(&[text("id", "ID of the server, as in `/v1/operator/raft/configuration`")])
            .of_leader(),
        Route::put(
            "/v1/operator/raft/transfer-leadership",
            Access::Management,
            "Transfer the leadership to another server",
            transfer_leadership,
        )
        .params(&[text("id", "ID of the new leader; default: any"), text("address", "RPC address of the new leader")])
        .answers::<TransferLeadership>()
        .of_leader(),
        Route::get(
            "/v1/operator/brake",
            READ,
            "Read the brake, which limits how many nodes are marked down at once",
            brake,
        )
        .answers::<BrakeStatus>()
        .of_leader(),
        Route::put(
            "/v1/operator/brake/release",
            WRITE,
            "Mark the nodes that the brake holds back as down",
            release_brake,
        )
        .answers::<BrakeStatus>()
        .of_leader(),
        Route::put(
            "/v1/operator/clock/reset",
            WRITE,
            "Set the cluster's time to that of the servers' clocks",
            reset_clock,
        )
        .answers::<ClockReset>()
        .of_leader(),
    ]
}

async fn raft_configuration(call: Call) -> Result<Response, Error> {
    let configuration = call.agent.control()?.raft_configuration(params::consistency(&call.params)?).await?;
    call.answer(&configuration)
}

async fn raft_peer(call: Call) -> Result<Response, Error> {
    match call.params.get("id") {
        "" => Err(Error::invalid("Must specify ?id with the server's ID; see /v1/operator/raft/configuration")),
        id => {
            call.agent.control()?.remove_peer(id).await?;
            Ok(call.done())
        }
    }
}

async fn transfer_leadership(call: Call) -> Result<Response, Error> {
    let target = match (call.params.get("id"), call.params.get("address")) {
        ("", "") => LeadershipTarget::Any,
        (id, "") => LeadershipTarget::Id(id.to_owned()),
        ("", address) => LeadershipTarget::Address(address.to_owned()),
        (_, _) => return Err(Error::invalid("Must specify either ?id or ?address, not both")),
    };
    let transferred = call.agent.control()?.transfer_leadership(target).await?;
    call.answer(&transferred)
}

async fn save_snapshot(call: Call) -> Result<Response, Error> {
    // It holds the whole state, so it is no ordinary read.
    call.note_action("Download a backup");
    let backup = call.agent.control()?.save_snapshot(params::consistency(&call.params)?).await?;
    let digest = format!("sha-256={}", BASE64_STANDARD.encode(backup.sha256));
    let file = tokio::fs::File::from_std(backup.file);
    let mut response = Response::new(Body::from_stream(ReaderStream::with_capacity(file, FILE_CHUNK)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/gzip"));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(backup.size));
    headers.insert(INDEX, HeaderValue::from(backup.index.0));
    if let Ok(digest) = HeaderValue::from_str(&digest) {
        headers.insert("digest", digest);
    }
    Ok(response)
}

async fn restore_snapshot(mut call: Call) -> Result<Response, Error> {
    let body = std::mem::take(call.request_mut().body_mut());
    call.agent.control()?.restore_snapshot(body).await?;
    Ok(call.done())
}

async fn scheduler_configuration(call: Call) -> Result<Response, Error> {
    query::enveloped(&call, &[Scope::Table(Table::SchedulerConfig)], |view, meta| {
        Ok(SchedulerConfigurationResponse {
            scheduler_config: SchedulerConfiguration::of(&view.meta().scheduler),
            index: meta.index.0,
            last_contact: meta.last_contact_nanos(),
            known_leader: meta.known_leader,
            next_token: String::new(),
        })
    })
    .await
}

async fn set_scheduler_configuration(mut call: Call) -> Result<Response, Error> {
    let mut given = call.value().await?.ok_or_else(Error::empty_body)?;
    // Also accept the response of `GET`, which wraps the configuration.
    if let Some(shown) = given.get_mut("SchedulerConfig").filter(|shown| shown.is_object()) {
        given = shown.take();
    }
    let wanted: SchedulerConfiguration = body::decode(given)?;
    let config = wanted.to_model().map_err(|error| Error::invalid(error.to_string()))?;
    let check_index = call.params.number("cas")?.map(StateIndex);
    let command = commands::SetSchedulerConfig { config, check_index };
    let (updated, index) = match call.propose(Command::SetSchedulerConfig(command)).await {
        Ok(committed) => (true, committed.index),
        Err(error) if error.kind() == Kind::Conflict => {
            (false, call.agent.control()?.view(Consistency::Stale).await?.last_index())
        }
        Err(error) => return Err(error),
    };
    let warnings = ignored_setting(&wanted).unwrap_or_default();
    if !warnings.is_empty() {
        // Clients of Nomad do not show the field.
        tracing::warn!(warnings, "ignoring a scheduler setting");
    }
    call.written(&SchedulerSetResponse { updated, index: index.0, warnings }, index)
}

/// The warning for a setting without effect, unless it has the value that `GET` returns.
fn ignored_setting(wanted: &SchedulerConfiguration) -> Option<String> {
    let limit = wanted.node_limit_for_feasibility_checks;
    let shown = SchedulerConfiguration::of(&SchedulerConfig::default()).node_limit_for_feasibility_checks;
    (limit != 0 && limit != shown)
        .then(|| format!("NodeLimitForFeasibilityChecks: {limit} is ignored, because the scheduler checks every node"))
}

async fn brake(call: Call) -> Result<Response, Error> {
    let status = call.agent.control()?.brake_status().await?;
    call.answer(&status)
}

async fn reset_clock(call: Call) -> Result<Response, Error> {
    let step = call.agent.control()?.reset_clock().await?;
    call.answer(&ClockReset { step })
}

async fn release_brake(call: Call) -> Result<Response, Error> {
    let status = call.agent.control()?.brake_release().await?;
    call.answer(&status)
}
