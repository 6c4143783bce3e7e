//! Moves of host volumes: users begin and cancel them, and the leader has the nodes copy.

use orch_api::volume::{HostVolumeInfo, HostVolumeMoveRequest, HostVolumeMoveResponse, HostVolumeRequest};
use orch_model::seed::Seed;
use orch_model::{HostVolumeId, NodeId, StateIndex};
use orch_scheduler::volume_moves::{companions, plan_move};
use orch_state::commands::{MoveStep, MoveVolumes, must_finish};
use orch_state::{Command, State};

use super::allocations::node_name;
use super::volume_archives::streamed_body;
use super::volumes::{current, on_node};
use crate::call::Call;
use crate::call::write::new_seed;
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::forward::Routed;
use crate::local::CopyRound;
use crate::protocol::ids;
use crate::route::{Access, Capability, Object, Param, Route, flag, number, text};
use crate::{Body, Response};

/// Size limit of a node's list of the files that it has.
const MAX_MANIFEST_BYTES: usize = 64 << 20;

pub(crate) fn routes() -> Vec<Route> {
    const PATH: &str = "/v1/volume/host/{volume_id}/move";
    const ACCESS: Access = Access::Object(Object::HostVolume, &[Capability::HostVolumeCreate]);
    vec![
        Route::put(PATH, ACCESS, "Begin to move a host volume and its users to another node", begin)
            .takes::<HostVolumeMoveRequest>()
            .answers::<HostVolumeMoveResponse>(),
        Route::delete(PATH, ACCESS, "Cancel the move of a host volume", cancel),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    const COPY: &str = "/v1/client/host-volume/{volume_id}/copy";
    const NODE: Param = text("node_id", "ID of the node");
    const ROUND: [Param; 3] = [NODE, number("move", "ID of the move"), flag("last", "Whether the users have stopped")];
    vec![
        Route::put(COPY, Access::Agents, "Prepare a copy, and list its files", prepare)
            .params(&ROUND)
            .takes::<HostVolumeRequest>(),
        Route::put("/v1/client/host-volume/{volume_id}/changes", Access::Agents, "What a copy lacks", changes)
            .params(&ROUND),
        Route::put("/v1/client/host-volume/{volume_id}/update", Access::Agents, "Apply changes to a copy", update)
            .params(&ROUND)
            .answers::<HostVolumeInfo>(),
        Route::delete(COPY, Access::Agents, "Give up a copy", drop_copy)
            .params(&[NODE, number("seen", "Index of the state")]),
    ]
}

async fn begin(mut call: Call, id: String) -> Result<Response, Error> {
    let request: HostVolumeMoveRequest = call.json_if_any().await?.unwrap_or_default();
    let named = Some(request.node_id.as_str()).filter(|id| !id.is_empty());
    let wanted = named.map(|id| ids::parse::<NodeId>(id, "node not found")).transpose()?;
    let volume = current(&call, &id).await?;
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    if wanted.is_some_and(|id| view.node(&id).is_none()) {
        return Err(Error::not_found("node not found"));
    }
    let volumes = companions(&view, &volume);
    let users = view.users_of_volumes(&volumes);
    if !users.is_empty() {
        // It stops their allocations.
        call.require(volume.namespace.as_str(), &[Capability::AllocLifecycle])?;
    }
    if let Some(user) = users.iter().find(|user| must_finish(user)) {
        let (name, job) = (&volume.name, user.job.id.as_str());
        let message = format!(
            "cannot move volume {name}: job {job:?} works on it and must not run twice: wait for its end, or stop it"
        );
        return Err(Error::new(Kind::Conflict, message));
    }
    let state = State::clone(&view);
    let all = volumes.clone();
    let planned = tokio::task::spawn_blocking(move || {
        plan_move(&state, &all, wanted, Seed::new(new_seed())).map(|chosen| chosen.target)
    });
    let target = planned.await.map_err(|error| Error::internal(error.to_string()))?;
    let target =
        target.map_err(|why| Error::new(Kind::Conflict, format!("cannot move volume {}: {why}", volume.name)))?;
    let begin =
        MoveVolumes::Begin { volumes: volumes.iter().map(|volume| volume.id).collect(), target, is_of_drain: false };
    let index = call.propose(Command::MoveVolumes(begin)).await?.index;
    let response = HostVolumeMoveResponse {
        node_id: target.to_string(),
        node_name: node_name(&view, target).to_string(),
        volumes: volumes.iter().map(|volume| volume.name.clone()).collect(),
        index: index.0,
    };
    call.written(&response, index)
}

async fn cancel(call: Call, id: String) -> Result<Response, Error> {
    let volume = current(&call, &id).await?;
    let moving = volume
        .mobility
        .moving
        .ok_or_else(|| Error::new(Kind::Conflict, format!("volume {} is not moving", volume.name)))?;
    let step = MoveStep::Fail { message: "it was cancelled".into() };
    Ok(call.done_at(call.propose(Command::MoveVolumes(MoveVolumes::Advance { id: moving.id, step })).await?.index))
}

async fn prepare(call: Call) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let request: HostVolumeRequest = call.json().await?;
            let round = round(&call)?;
            Ok(Response::new(local.prepare_volume_copy(request, round.move_id).await?.into()))
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn changes(call: Call, id: String) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let known =
                orch_node_api::read_body(std::mem::take(call.request_mut().body_mut()), MAX_MANIFEST_BYTES).await;
            let known = known.map_err(|error| Error::new(Kind::Unavailable, error.to_string()))?;
            Ok(Response::new(Body::from_stream(local.volume_changes(volume_id(&id)?, known, round(&call)?).await?)))
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn update(call: Call, id: String) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let changes = streamed_body(&mut call);
            call.answer(&local.update_volume_copy(volume_id(&id)?, changes, round(&call)?).await?)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn drop_copy(call: Call, id: String) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, call) => {
            local.drop_volume_copy(volume_id(&id)?, index(&call, "seen")?).await.map(|()| call.done())
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

fn volume_id(id: &str) -> Result<HostVolumeId, Error> {
    ids::parse(id, "host volume not found")
}

fn round(call: &Call) -> Result<CopyRound, Error> {
    Ok(CopyRound { move_id: index(call, "move")?, is_last: call.params.flag("last")?.unwrap_or(false) })
}

fn index(call: &Call, name: &str) -> Result<StateIndex, Error> {
    call.params.get(name).parse().map(StateIndex).map_err(|_| Error::invalid(format!("{name} must be an index")))
}
