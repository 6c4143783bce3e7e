//! Internal routes about CSI volumes: servers call the plugins of nodes, and nodes ask for the volumes of allocations.

use orch_model::csi::CsiAsk;
use orch_model::csi::calls::{CsiRequest, MountAnswer, MountOrder};
use orch_model::job::VolumeRequest;
use orch_model::{AllocId, Allocation};
use orch_node_api::calls;
use serde::Serialize;
use serde_json::Value;

use super::secrets_of;
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::forward::{Answerer, Routed, for_node, to_keyring};
use crate::list::to_value;
use crate::protocol::ids;
use crate::route::{Access, Route, text};
use crate::routes::workload::permitted_alloc;

// The messages are those of `orch_model::csi::calls`, which have no schema.
pub(crate) fn routes_between_agents() -> Vec<Route> {
    let route = Route::put(calls::csi::PATH, Access::Agents, "Call a CSI plugin", call_plugin);
    vec![route.params(&[text("node_id", "ID of the node")]).takes::<Value>().answers::<Value>()]
}

pub(crate) fn routes_for_clients() -> Vec<Route> {
    let path = "/v1/internal/allocation/{alloc_id}/csi-volume";
    let route =
        Route::get(path, Access::NodeSecret, "What a node needs to mount a volume, or why it has to wait", volume);
    vec![
        route
            .params(&[text("node_id", "The node that asks"), text("volume", "Its name in the group")])
            .reads::<Value>(),
    ]
}

async fn call_plugin(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, mut call) => {
            // The error of the parser could show a secret.
            let request = serde_json::from_value::<CsiRequest>(call.json().await?);
            let request = request.map_err(|_| Error::invalid("this node does not know the call: upgrade it"))?;
            answer(&call, &local.call_csi(request).await)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

fn answer(call: &Call, message: &impl Serialize) -> Result<Response, Error> {
    call.answer_as::<Value>(message)
}

async fn volume(call: Call, id: String) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let id: AllocId = ids::parse(&id, "alloc not found")?;
    let alloc = permitted_alloc(&call, &call.agent.control()?.view(Consistency::Linearizable).await?, id)?;
    let request = alloc.task_group().and_then(|group| group.volumes.get(call.params.get("volume")));
    let asked = request.and_then(|request| Some((request, request.csi_ask(&alloc.job.namespace, alloc.index)?)));
    let (request, ask) = asked.ok_or_else(|| Error::invalid("the allocation has no such CSI volume"))?;
    query::object(&call, &[Scope::CsiVolume(ask.key.clone()), Scope::Table(Table::CsiPlugins)], |view| {
        // It may have ended while this query waited.
        let alloc = permitted_alloc(&call, view, id)?;
        to_value(&mount_answer(&call, view, &alloc, request, &ask)?)
    })
    .await
}

fn mount_answer(
    call: &Call,
    view: &View,
    alloc: &Allocation,
    request: &VolumeRequest,
    ask: &CsiAsk,
) -> Result<MountAnswer, Error> {
    let Some(stored) = view.csi_volume(&ask.key) else { return Ok(MountAnswer::Refused("it does not exist".into())) };
    match view.granted_attachment(ask, alloc.node_id) {
        Some(attachment) => {
            let mut volume = stored.without_secrets();
            let mut secrets = secrets_of(call, stored)?;
            request.mount_options.iter().for_each(|options| volume.override_options(&mut secrets, options));
            Ok(MountAnswer::Mount(Box::new(MountOrder { volume, attachment: (**attachment).clone(), secrets })))
        }
        // A poststop task would wait for ever.
        None if alloc.is_terminal() => {
            Ok(MountAnswer::Refused("the allocation has stopped before it got the volume".into()))
        }
        None => Ok(MountAnswer::Wait(orch_explain::volume_wait(view, alloc, ask).text)),
    }
}
