//! Routes that a client node serves: statistics, restarts, signals, garbage collection, metadata.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use http::{HeaderValue, header};
use orch_api::allocation::{
    ActionResponse, AllocHoldRequest, AllocPauseRequest, AllocPauseResponse, AllocRestartRequest, AllocSignalRequest,
};
use orch_api::service::CheckResult;
use orch_api::stats::NodeMetadataRequest;
use orch_api::{AllocResourceUsage, HostStats, NodeMetadata};
use orch_model::AllocId;
use orch_model::allocation::ScheduleOverride;
use orch_model::node::NodeStatus;
use orch_state::State;

use super::allocations::{self, LIFECYCLE};
use crate::call::Call;
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::forward::{Routed, for_alloc, for_node};
use crate::local::{LocalNode, RestartTarget};
use crate::protocol::{body, ids};
use crate::route::{Access, Capability, Level, Param, Route, text};
use crate::{Body, Response};

const NODE: Param = text("node_id", "ID of the node; default: the node of the agent");

pub(crate) fn routes() -> Vec<Route> {
    const GC_ALLOC: Access = Access::alloc(&[Capability::SubmitJob, Capability::GcAllocation]);
    const PAUSE: Access = Access::alloc(&[Capability::SubmitJob, Capability::PauseAllocation]);
    vec![
        Route::get(
            "/v1/client/allocation/{alloc_id}/stats",
            allocations::READ,
            "Resource usage of an allocation",
            stats,
        )
        .of_every_agent()
        .params(&[text("task", "Only this task")])
        .answers::<AllocResourceUsage>(),
        Route::get(
            "/v1/client/allocation/{alloc_id}/checks",
            allocations::READ,
            "Latest results of the health checks of an allocation, by their IDs",
            checks,
        )
        .of_every_agent()
        .answers::<BTreeMap<String, CheckResult>>(),
        Route::put("/v1/client/allocation/{alloc_id}/restart", LIFECYCLE, "Restart tasks of an allocation", restart)
            .of_every_agent()
            .takes::<AllocRestartRequest>()
            .answers::<ActionResponse>(),
        Route::put("/v1/client/allocation/{alloc_id}/signal", LIFECYCLE, "Send a signal to tasks", signal)
            .of_every_agent()
            .takes::<AllocSignalRequest>()
            .answers::<ActionResponse>(),
        Route::get(
            "/v1/client/allocation/{alloc_id}/pause",
            allocations::READ,
            "Whether a task is paused by its schedule",
            schedule,
        )
        .of_every_agent()
        .params(&[text("task", "Name of the task")])
        .answers::<AllocPauseResponse>(),
        Route::put("/v1/client/allocation/{alloc_id}/pause", PAUSE, "Override the schedule of a task", pause)
            .of_every_agent()
            .takes::<AllocPauseRequest>()
            .answers::<AllocPauseResponse>(),
        Route::put("/v1/client/allocation/{alloc_id}/hold", LIFECYCLE, "Hold off restarts and updates of tasks", hold)
            .of_every_agent()
            .takes::<AllocHoldRequest>()
            .answers::<ActionResponse>(),
        Route::delete("/v1/client/allocation/{alloc_id}/hold", LIFECYCLE, "End the holds of tasks", release)
            .of_every_agent()
            .params(&[text("task", "Only this task")])
            .answers::<ActionResponse>(),
        Route::get(
            "/v1/client/allocation/{alloc_id}/snapshot",
            Access::AllocData,
            "Data of an allocation, as a tar file",
            snapshot,
        )
        .of_every_agent(),
        Route::get(
            "/v1/client/allocation/{alloc_id}/gc",
            GC_ALLOC,
            "Remove an ended allocation from its node",
            gc_alloc,
        )
        .of_every_agent()
        .changes_on_get(),
        Route::get("/v1/client/stats", Access::Node(Level::Read), "Resource usage of a node", host_stats)
            .of_every_agent()
            .params(&[NODE])
            .answers::<HostStats>(),
        Route::get("/v1/client/gc", Access::Node(Level::Write), "Remove all ended allocations from a node", gc)
            .of_every_agent()
            .changes_on_get()
            .params(&[NODE]),
        Route::get("/v1/client/metadata", Access::Node(Level::Read), "Metadata of a node", metadata)
            .of_every_agent()
            .params(&[NODE])
            .answers::<NodeMetadata>(),
        Route::put("/v1/client/metadata", Access::Node(Level::Write), "Change the metadata of a node", apply_metadata)
            .of_every_agent()
            .params(&[NODE])
            .takes::<NodeMetadataRequest>()
            .answers::<NodeMetadata>(),
        Route::get(
            "/v1/allocation/{alloc_id}/checks",
            allocations::READ,
            "The same as /v1/client/allocation/{alloc_id}/checks",
            checks,
        )
        .of_every_agent()
        .answers::<BTreeMap<String, CheckResult>>(),
    ]
}

/// Calls `act` if this node runs allocation `id`, and otherwise forwards the request.
async fn on_node_of<F, Fut>(call: Call, id: &str, act: F) -> Result<Response, Error>
where
    F: FnOnce(Arc<dyn LocalNode>, Call, AllocId) -> Fut,
    Fut: Future<Output = Result<Response, Error>>,
{
    let alloc = ids::parse(id, &format!("Unknown allocation {id:?}"))?;
    match for_alloc(call, alloc).await? {
        Routed::Local(local, call) => act(local, call, alloc).await,
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn stats(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, call, alloc| {
        let task = Some(call.params.get("task")).filter(|task| !task.is_empty());
        call.answer(&local.alloc_stats(alloc, task).await?)
    })
    .await
}

pub(super) async fn checks(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, call, alloc| {
        let checks = local.checks(alloc).await?.into_iter();
        call.answer(&checks.map(|check| (check.id.clone(), check)).collect::<BTreeMap<_, _>>())
    })
    .await
}

async fn restart(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, mut call, alloc| {
        local.restart(alloc, restart_target(&mut call).await?).await?;
        call.answer(&ActionResponse::default())
    })
    .await
}

async fn signal(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, mut call, alloc| {
        let request: AllocSignalRequest = call.json().await?;
        if request.signal.is_empty() {
            return Err(Error::invalid("Signal must be given, such as \"SIGHUP\""));
        }
        let task = Some(request.task.as_str()).filter(|task| !task.is_empty());
        local.signal(alloc, task, &request.signal).await?;
        call.answer(&ActionResponse::default())
    })
    .await
}

async fn schedule(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, call, alloc| {
        let state = local.schedule(alloc, call.params.get("task"), None).await?;
        call.answer(&AllocPauseResponse { schedule_state: state.as_str().to_owned() })
    })
    .await
}

async fn pause(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, mut call, alloc| {
        let request: AllocPauseRequest = call.json().await?;
        let wanted = ScheduleOverride::parse(&request.schedule_state);
        let wanted =
            wanted.ok_or_else(|| Error::invalid("ScheduleState must be \"pause\", \"run\" or \"scheduled\""))?;
        let state = local.schedule(alloc, &request.task, Some(wanted)).await?;
        call.answer(&AllocPauseResponse { schedule_state: state.as_str().to_owned() })
    })
    .await
}

async fn hold(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, mut call, alloc| {
        let request: AllocHoldRequest = call.json().await?;
        local.hold(alloc, Some(request.task.as_str()).filter(|task| !task.is_empty()), Some(&request)).await?;
        call.answer(&ActionResponse::default())
    })
    .await
}

async fn release(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, call, alloc| {
        local.hold(alloc, Some(call.params.get("task")).filter(|task| !task.is_empty()), None).await?;
        call.answer(&ActionResponse::default())
    })
    .await
}

/// Names the node of a caller that has a disk of the instance, and needs the archive only if a newer one is elsewhere.
const HAS_DISK_HEADER: &str = "x-orch-has-disk";

async fn snapshot(mut call: Call, id: String) -> Result<Response, Error> {
    let mut alloc = ids::parse(&id, &format!("Unknown allocation {id:?}"))?;
    let control = call.agent.control.clone();
    if let Some(control) = &control {
        let view = control.view(Consistency::Stale).await?;
        if let Some(asked) = view.alloc(&alloc) {
            let Some(source) = view.source_of_disk(asked) else {
                return Err(Error::new(Kind::Conflict, "the allocation's node has not reported its end yet"));
            };
            // A node that has the newest disk itself moves it, and needs no room for a copy.
            if call
                .request_mut()
                .headers()
                .get(HAS_DISK_HEADER)
                .is_some_and(|node| *node == *source.node_id.to_string())
            {
                let mut response = Response::new(Body::empty());
                *response.status_mut() = http::StatusCode::NOT_MODIFIED;
                return Ok(response);
            }
            if source.id != alloc {
                alloc = source.id;
                let uri = http::Uri::try_from(format!("/v1/client/allocation/{alloc}/snapshot"));
                *call.request_mut().uri_mut() = uri.map_err(|error| Error::internal(error.to_string()))?;
            }
        }
    }
    match (for_alloc(call, alloc).await, control) {
        (Ok(Routed::Local(local, _)), _) => {
            let mut response = Response::new(Body::from_stream(local.snapshot(alloc).await?));
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
            Ok(response)
        }
        (Ok(Routed::Forwarded(response)), _) => Ok(response),
        (Err(error), Some(control)) => Err(unreachable_disk(&*control.view(Consistency::Stale).await?, alloc, error)),
        (Err(error), None) => Err(error),
    }
}

/// The error for a disk whose node was not reached. The successor waits for the disk after a 500, and starts empty after a 404.
fn unreachable_disk(state: &State, alloc: AllocId, error: Error) -> Error {
    match state.alloc(&alloc).and_then(|alloc| state.node(&alloc.node_id)).map(|node| node.status) {
        Some(NodeStatus::Ready | NodeStatus::Initializing) => Error::new(Kind::Unavailable, error.to_string()),
        Some(NodeStatus::Disconnected | NodeStatus::Down) => Error::no_path_to_node(""),
        None => error,
    }
}

async fn gc_alloc(call: Call, id: String) -> Result<Response, Error> {
    on_node_of(call, &id, async |local, call, alloc| {
        local.gc_alloc(alloc).await?;
        Ok(call.done())
    })
    .await
}

async fn restart_target(call: &mut Call) -> Result<RestartTarget, Error> {
    let request: AllocRestartRequest = call.json_if_any().await?.unwrap_or_default();
    match (request.all_tasks, request.task_name.is_empty()) {
        (true, true) => Ok(RestartTarget::All),
        (true, false) => Err(Error::invalid("AllTasks and TaskName cannot be given together")),
        (false, true) => Ok(RestartTarget::Running),
        (false, false) => Ok(RestartTarget::Task(request.task_name)),
    }
}

async fn host_stats(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, call) => call.answer(&local.host_stats().await?),
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn gc(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, call) => {
            local.gc().await?;
            Ok(call.done())
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn metadata(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, call) => call.answer(&local.metadata()),
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn apply_metadata(mut call: Call) -> Result<Response, Error> {
    let request: NodeMetadataRequest = call.json().await?;
    if request.meta.is_empty() {
        return Err(Error::invalid("missing required Meta object"));
    }
    // The body may name the node, so it was read here, and has to be restored for the next agent.
    call.params.set_default("node_id", &request.node_id);
    if let (Some(control), Ok(id)) = (&call.agent.control, call.params.get("node_id").parse())
        && let Some(node) = control.view(crate::control::Consistency::Stale).await?.node(&id)
    {
        call.note_subject(&node.described.name);
    }
    let json = body::render(&request, false)?;
    call.request_mut().headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(json.len()));
    *call.request_mut().body_mut() = Body::from(json);
    match for_node(call).await? {
        Routed::Local(local, call) => call.answer(&local.apply_metadata(request.meta)?),
        Routed::Forwarded(response) => Ok(response),
    }
}
