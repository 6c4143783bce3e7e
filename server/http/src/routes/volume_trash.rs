//! The trash of the nodes. The servers keep no record of it, so they ask the nodes.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::Method;
use orch_api::volume::{HostVolumeInfo, HostVolumeRequest, HostVolumeWriteResponse};
use orch_api::volume_trash::{NodeTrashQuery, TrashEntry, TrashListing, TrashRestoreRequest};
use orch_model::node::NodeStatus;
use orch_model::{HostVolumeId, NodeId};
use orch_node_api::calls::report::{self, CONCURRENT_NODES};
use orch_node_api::volume_definition::{self, VolumeOrigin};
use orch_state::State;

use super::volumes::{full, on_node};
use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, PutHostVolume};
use crate::error::{Error, Kind};
use crate::forward::Routed;
use crate::protocol::{body, ids};
use crate::route::{Access, Capability, Param, Route, text};

const READ: &[Capability] = &[Capability::HostVolumeRead];

/// A request to the trash of a node, and the time that the node has for it.
type NodeCall = (&'static str, Duration);
const LIST: NodeCall = ("/v1/client/volume-trash/list", Duration::from_secs(5));
const EMPTY: NodeCall = ("/v1/client/volume-trash/empty", Duration::from_secs(50));

/// The namespace of a disk whose allocation the node has no record of.
const NO_NAMESPACE: &str = "";

pub(crate) fn routes() -> Vec<Route> {
    const PATH: &str = "/v1/volumes/trash";
    const NODE: Param = text("node_id", "Only entries of the node with this ID");
    const RESTORE: Access = Access::Namespace(&[Capability::HostVolumeCreate]);
    const DELETE: Access = Access::Namespace(&[Capability::HostVolumeDelete]);
    vec![
        Route::get(PATH, Access::Namespace(READ), "List the deleted volumes and sticky disks that nodes keep", list)
            .params(&[NODE, text("volume", "Only entries with this name, or whose ID starts with it")])
            .answers::<TrashListing>(),
        Route::put("/v1/volumes/trash/restore", RESTORE, "Make an entry of the trash a host volume", restore)
            .takes::<TrashRestoreRequest>()
            .answers::<HostVolumeWriteResponse>(),
        Route::delete(PATH, DELETE, "Erase the entries of a namespace from the trash", empty)
            .params(&[NODE, text("id", "Only the entry with this complete ID")])
            .answers::<TrashListing>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    const NODE: [Param; 1] = [text("node_id", "ID of the node")];
    vec![
        Route::put(LIST.0, Access::Agents, "List entries of the trash", list_on_node)
            .params(&NODE)
            .takes::<NodeTrashQuery>()
            .answers::<TrashListing>(),
        Route::put(EMPTY.0, Access::Agents, "Erase entries of the trash", empty_on_node)
            .params(&NODE)
            .takes::<NodeTrashQuery>()
            .answers::<TrashListing>(),
        Route::put("/v1/client/host-volume/{volume_id}/restore", Access::Agents, "Restore a volume", restore_on_node)
            .params(&NODE)
            .takes::<HostVolumeRequest>()
            .answers::<HostVolumeInfo>(),
    ]
}

async fn list(call: Call) -> Result<Response, Error> {
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let wanted = call.params.namespace();
    let mut namespaces = vec![wanted.to_string()];
    if wanted.as_str() == "*" {
        let all = view.namespaces().map(|namespace| namespace.name.to_string());
        namespaces = all.filter(|name| call.acl().allows(name, READ)).collect();
        if call.acl().is_management() {
            // The entries of a namespace outlast it.
            namespaces.push(NodeTrashQuery::ALL_NAMESPACES.to_owned());
        }
    }
    namespaces.extend(unowned(&call));
    let query = NodeTrashQuery { namespaces, volume: call.params.get("volume").to_owned() };
    let listing = ask_nodes(&call, &view, call.params.get("node_id"), LIST, &query).await?;
    call.answer(&listing)
}

async fn empty(call: Call) -> Result<Response, Error> {
    let mut query = NodeTrashQuery { namespaces: vec![one_namespace(&call)?], volume: String::new() };
    if let Some(id) = call.params.find("id") {
        query.volume = entry_id(id)?.to_string();
        query.namespaces.extend(unowned(&call));
    }
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let erased = ask_nodes(&call, &view, call.params.get("node_id"), EMPTY, &query).await?;
    call.answer(&erased)
}

async fn restore(mut call: Call) -> Result<Response, Error> {
    let request: TrashRestoreRequest = call.json().await?;
    let namespace = one_namespace(&call)?;
    let id = entry_id(&request.id)?;
    if request.node_id.is_empty() {
        return Err(Error::invalid("an entry of the trash needs its NodeID"));
    }
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let namespaces = [namespace.clone()].into_iter().chain(unowned(&call)).collect();
    let query = NodeTrashQuery { namespaces, volume: id.to_string() };
    let mut found = ask_nodes(&call, &view, &request.node_id, LIST, &query).await?;
    if !found.silent_nodes.is_empty() {
        return Err(Error::new(Kind::Unavailable, format!("node {} does not respond", request.node_id)));
    }
    let entry = found.entries.pop().ok_or_else(|| Error::not_found("the trash has no such entry"))?;
    let name = if request.name.is_empty() { entry.volume.name.clone() } else { request.name };
    call.note_subject(&name);
    // A restore must not open files to the caller that were closed before.
    if entry.origin == TrashEntry::STICKY_DISK {
        call.require(&namespace, &[Capability::ReadFs])?;
    } else if name != entry.volume.name {
        call.require_mount(&entry.volume.name, true)?;
    }
    let is_stale = entry.origin != TrashEntry::DELETED;
    let definition = orch_api::HostVolume { id: id.to_string(), name, namespace, ..entry.volume };
    let put = PutHostVolume {
        exists: false,
        is_from_trash: true,
        ..volume_definition::validate(definition, VolumeOrigin::Created)?
    };
    let warnings = match namesake_warning(&view, &put.volume) {
        Some(warning) if is_stale => return Err(Error::new(Kind::Conflict, format!("{warning}: choose another name"))),
        warning => warning.unwrap_or_default(),
    };
    drop(view);
    let written = control.put_host_volume(put).await?;
    let view = control.view(Consistency::Stale).await?;
    let volume = Some(full(&view, &written.volume));
    call.written(&HostVolumeWriteResponse { volume, warnings, index: written.index.0 }, written.index)
}

fn namesake_warning(state: &State, volume: &orch_model::HostVolume) -> Option<String> {
    let mut same_name =
        state.host_volumes().filter(|other| other.name == volume.name && other.namespace == volume.namespace);
    let other = same_name.find(|other| other.id != volume.id)?;
    Some(format!(
        "volume {} is also named {}, so a job could start on the data of either",
        other.id.short(),
        other.name
    ))
}

/// Lets a management token reach the entries that belong to no known tenant.
fn unowned(call: &Call) -> Option<String> {
    call.acl().is_management().then(|| NO_NAMESPACE.to_owned())
}

fn one_namespace(call: &Call) -> Result<String, Error> {
    match call.params.namespace().as_str() {
        "*" => Err(Error::invalid("this request is for one namespace, not for all")),
        namespace => Ok(namespace.to_owned()),
    }
}

fn entry_id(given: &str) -> Result<HostVolumeId, Error> {
    given.parse().map_err(|_| Error::invalid("an entry of the trash needs its complete ID"))
}

/// Asks the node with the ID `only`, or all nodes if that is empty.
async fn ask_nodes(
    call: &Call,
    state: &State,
    only: &str,
    (path, timeout): NodeCall,
    query: &NodeTrashQuery,
) -> Result<TrashListing, Error> {
    let nodes: Vec<_> = if only.is_empty() {
        state.nodes().cloned().collect()
    } else {
        let node = state.node(&ids::parse::<NodeId>(only, "node not found")?);
        vec![node.cloned().ok_or_else(|| Error::not_found("node not found"))?]
    };
    let control = call.agent.control()?;
    let query = bytes::Bytes::from(body::render(query, false)?);
    let mut questions = Vec::new();
    for node in nodes {
        let body = query.clone().into();
        questions.push(async move {
            if node.status != NodeStatus::Ready {
                return (node, None);
            }
            let answer = report::ask_node::<TrashListing>(&**control, node.id, Method::PUT, path, body, timeout).await;
            (node, answer)
        });
    }
    let mut answers = stream::iter(questions).buffer_unordered(CONCURRENT_NODES);
    let mut all = TrashListing::default();
    while let Some((node, answer)) = answers.next().await {
        let Some(TrashListing { entries, omitted, .. }) = answer else {
            all.silent_nodes.push(node.id.to_string());
            continue;
        };
        for mut entry in entries {
            entry.volume.node_id = node.id.to_string();
            entry.node_name.clone_from(&node.described.name);
            all.entries.push(entry);
        }
        all.omitted = all.omitted.saturating_add(omitted);
        all.keep_newest();
    }
    all.silent_nodes.sort_unstable();
    Ok(all)
}

async fn list_on_node(call: Call) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let listing = local.list_trash(call.json().await?).await?;
            call.answer(&listing)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn empty_on_node(call: Call) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let erased = local.empty_trash(call.json().await?).await?;
            call.answer(&erased)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn restore_on_node(call: Call) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let restored = local.restore_host_volume(call.json().await?).await?;
            call.answer(&restored)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}
