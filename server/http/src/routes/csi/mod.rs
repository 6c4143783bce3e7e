//! CSI volumes, their plugins and snapshots.

mod nodes;
mod owners;
mod plugins;
mod reading;
mod removal;
mod snapshots;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::csi::{
    CsiExternalVolumeList, CsiPlugin, CsiPluginStub, CsiSnapshots, CsiVolume as VolumeShape, CsiVolumeWriteRequest,
    CsiVolumeWriteResponse,
};
use orch_model::csi::calls::{CsiReply, CsiRequest};
use orch_model::csi::{ControllerFeature, CsiVolume, Topology, VolumeKey, VolumeSecrets};
use orch_node_api::calls;
use orch_state::State;

pub(super) use self::nodes::{routes_between_agents, routes_for_clients};
pub(super) use self::plugins::{describe as describe_plugin, ids as plugin_ids};
pub(super) use self::reading::{alone as volume_shape, list};
use self::writing::Origin;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::{Error, Kind};
use crate::route::{Access, Capability, Level, Param, Route, flag, number, text};

/// Either of these permits lists of volumes.
pub(super) const LIST: &[Capability] = &[Capability::CsiListVolume, Capability::CsiReadVolume];

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Namespace(&[Capability::CsiReadVolume]);
    const FORGET: Access = Access::Namespace(&[Capability::CsiWriteVolume]);
    const WRITE: Access = Access::All(&[FORGET, Access::Plugin(Level::Read)]);
    const PUT: Access = Access::All(&[Access::Body(&[Capability::CsiWriteVolume]), Access::Plugin(Level::Read)]);
    const ASK: Access = Access::All(&[Access::Namespace(LIST), Access::Plugin(Level::Read)]);
    const PLUGIN: Param = text("plugin_id", "ID of the plugin");
    const PAGE: [Param; 3] = [
        PLUGIN,
        number("per_page", "Number of items in a page"),
        text("next_token", "`NextToken` of the previous page"),
    ];
    let put = |path, about, origin| {
        let route = Route::put(path, PUT, about, move |call| writing::put(call, origin));
        route.takes::<CsiVolumeWriteRequest>().answers::<CsiVolumeWriteResponse>()
    };
    vec![
        put("/v1/volumes", "Register existing CSI volumes", Origin::Registered),
        Route::get("/v1/volume/csi/{volume_id}", READ, "Read a CSI volume", reading::one).reads::<VolumeShape>(),
        put("/v1/volume/csi/{volume_id}", "Register or update an existing CSI volume", Origin::Registered),
        put("/v1/volume/csi/{volume_id}/create", "Create, update or expand a CSI volume", Origin::Created),
        Route::delete(
            "/v1/volume/csi/{volume_id}",
            FORGET,
            "Forget a CSI volume, and keep its data",
            removal::deregister,
        )
        .params(&[flag("force", "Also drop its attachments, without a call to the plugin")]),
        Route::delete("/v1/volume/csi/{volume_id}/delete", WRITE, "Delete a CSI volume and its data", removal::delete),
        Route::delete("/v1/volume/csi/{volume_id}/detach", WRITE, "Take a CSI volume from a node", removal::detach)
            .params(&[text("node", "ID of the node")]),
        Route::get("/v1/volumes/external", ASK, "List the volumes in a plugin's storage", snapshots::external_volumes)
            .params(&PAGE)
            .answers::<CsiExternalVolumeList>(),
        Route::get("/v1/volumes/snapshot", ASK, "List the snapshots in a plugin's storage", snapshots::list)
            .params(&PAGE)
            .answers::<CsiSnapshots>(),
        Route::put("/v1/volumes/snapshot", PUT, "Create snapshots of CSI volumes", snapshots::create)
            .takes::<CsiSnapshots>()
            .answers::<CsiSnapshots>(),
        Route::delete("/v1/volumes/snapshot", WRITE, "Delete a snapshot", snapshots::delete)
            .params(&[PLUGIN, text("snapshot_id", "ID of the snapshot in the storage")]),
        // Release 0.2.0 has answered an empty list to readers of volumes.
        Route::get("/v1/plugins", Access::Any(&[Access::Plugin(Level::List), READ]), "List CSI plugins", plugins::list)
            .lists::<CsiPluginStub>()
            .params(&[text("type", "`csi`; without it, the list is empty")]),
        Route::get("/v1/plugin/csi/{plugin_id}", Access::Plugin(Level::Read), "Read a CSI plugin", plugins::one)
            .reads::<CsiPlugin>(),
    ]
}

/// The volume with this ID in the namespace of the request, as it is now.
async fn current(call: &Call, id: &str) -> Result<Arc<CsiVolume>, Error> {
    let key = VolumeKey::new(&call.params.namespace(), id);
    call.permit(&key.namespace)?;
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    view.csi_volume(&key).cloned().ok_or_else(|| Error::not_found(format!("volume not found: {id}")))
}

fn secrets_of(call: &Call, volume: &CsiVolume) -> Result<VolumeSecrets, Error> {
    let control = call.agent.control()?;
    let open = |context: &[u8], sealed: &_| control.open(context, sealed).map_err(|error| error.to_string());
    calls::csi::secrets_of(volume, &open).map_err(|why| Error::new(Kind::Unavailable, why))
}

/// The secrets in the header of a request: `key=value,key=value`.
fn given_secrets(call: &Call) -> BTreeMap<String, String> {
    call.inspect_request(|request| {
        let given =
            request.headers().get("x-nomad-csi-secrets").map(|header| String::from_utf8_lossy(header.as_bytes()));
        let pairs = given.iter().flat_map(|text| text.split(',')).filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    })
}

/// The node of a healthy controller for data in `topologies`. It must have `feature`, which `action` needs.
fn controller(
    state: &State,
    plugin: &str,
    feature: ControllerFeature,
    action: &str,
    topologies: &[Topology],
) -> Result<orch_model::NodeId, Error> {
    match state.csi_controller_at(plugin, topologies) {
        Some((node, report)) if report.controller.contains(&feature) => Ok(node.id),
        Some(_) => Err(Error::invalid(format!("the CSI plugin {plugin:?} cannot {action}"))),
        None => Err(missing_controller(state, plugin, topologies)),
    }
}

fn missing_controller(state: &State, plugin: &str, topologies: &[Topology]) -> Error {
    if !plugins::exists(state, plugin) {
        return plugins::missing(plugin);
    }
    let failure = calls::csi::no_controller(plugin);
    let place = if state.csi_controller(plugin).is_some() { format!(" in {topologies:?}") } else { String::new() };
    Error::new(Kind::Unavailable, format!("{failure}{place}: see `orch plugin status`"))
}

/// Passes a request to the [`controller`].
async fn ask_controller(
    call: &Call,
    feature: ControllerFeature,
    action: &str,
    topologies: &[Topology],
    request: CsiRequest,
) -> Result<CsiReply, Error> {
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let node = controller(&view, &request.plugin_id, feature, action, topologies)?;
    drop(view);
    calls::csi::ask_node(&**control, node, &request).await.map_err(|failure| failed(action, &failure))
}

fn failed(action: &str, failure: &orch_model::csi::calls::CsiFailure) -> Error {
    Error::new(if failure.is_final { Kind::Invalid } else { Kind::Unavailable }, format!("cannot {action}: {failure}"))
}
