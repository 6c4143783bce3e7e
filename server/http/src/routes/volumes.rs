//! Host volumes and the claims on them.

use std::sync::Arc;

use orch_api::allocation::AllocListStub;
use orch_api::volume::{
    DeletedVolumeData, HostVolumeDeleteResponse, HostVolumeInfo, HostVolumeReport, HostVolumeRequest,
    HostVolumeWriteRequest, HostVolumeWriteResponse, TaskGroupHostVolumeClaim,
};
use orch_api::{AllocListParts, HostVolume as HostVolumeShape, HostVolumeStub};
use orch_model::ids::VolumeClaimId;
use orch_model::volume::VolumeClaim;
use orch_model::{HostVolume, HostVolumeId, Namespace, StateIndex};
use orch_node_api::volume_definition::{self, VolumeOrigin};
use orch_state::{Command, commands};

use super::allocations::node_name;
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, DeleteHostVolume, PutHostVolume, Scope, Table, View};
use crate::error::Error;
use crate::forward::{self, Routed};
use crate::list::{Key, Page, Rows, page, sorted, to_value};
use crate::local::Disposal;
use crate::protocol::ids;
use crate::protocol::lenient::field_names;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Object, Param, Route, flag, text};

const MAX_DEFINITION_BYTES: usize = 64 << 10;

const NOW: Param = flag("now", "Erase the data at once, with the copies that moves have left");

fn missing() -> Error {
    Error::not_found("host volume not found")
}

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Namespace(&[Capability::HostVolumeRead]);
    const LIST: Access =
        Access::Namespace(&[Capability::HostVolumeRead, Capability::CsiListVolume, Capability::CsiReadVolume]);
    const CREATE: Access = Access::Body(&[Capability::HostVolumeCreate]);
    const REGISTER: Access = Access::Body(&[Capability::HostVolumeRegister]);
    const READ_ONE: Access = Access::Object(Object::HostVolume, &[Capability::HostVolumeRead]);
    const DELETE: Access = Access::Object(Object::HostVolume, &[Capability::HostVolumeDelete]);
    const DELETE_CLAIM: Access = Access::Object(Object::VolumeClaim, &[Capability::HostVolumeDelete]);
    let create = |path| {
        Route::put(path, CREATE, "Create a host volume on a node", |call| put(call, VolumeOrigin::Created))
            .takes::<HostVolumeWriteRequest>()
            .answers::<HostVolumeWriteResponse>()
    };
    vec![
        Route::get("/v1/volumes", LIST, "List host volumes, or CSI volumes with their own fields", all)
            .lists::<HostVolumeStub>()
            .params(&[
                text("type", "`host` or `csi`; without it, the list is empty"),
                text("node_id", "Only volumes of nodes whose ID starts with this"),
                text("node_pool", "Only host volumes of nodes in this pool"),
                text("plugin_id", "Only volumes of this plugin"),
            ]),
        create("/v1/volume/host"),
        create("/v1/volume/host/create"),
        // Not a parameter of those: a server that ignored it would offer the empty volume to jobs.
        Route::put(
            "/v1/volumes/create-for-import",
            CREATE,
            "Create a host volume that stays pending until an import has filled it",
            create_for_import,
        )
        .takes::<HostVolumeWriteRequest>()
        .answers::<HostVolumeWriteResponse>(),
        Route::put("/v1/volume/host/register", REGISTER, "Register a directory of a node as a volume", |call| {
            put(call, VolumeOrigin::Registered)
        })
        .takes::<HostVolumeWriteRequest>()
        .answers::<HostVolumeWriteResponse>(),
        Route::get("/v1/volume/host/{volume_id}", READ_ONE, "Read a host volume", read_volume)
            .reads::<HostVolumeShape>(),
        Route::delete(
            "/v1/volume/host/{volume_id}",
            DELETE,
            "Delete a host volume, and move its data to the trash",
            delete,
        )
        .params(&[flag("force", "Delete it even if it is claimed or its node does not respond"), NOW])
        .answers::<HostVolumeDeleteResponse>(),
        Route::get("/v1/volumes/claims", READ, "List the claims of groups on sticky volumes", claims)
            .lists::<TaskGroupHostVolumeClaim>()
            .params(&[
                text("job_id", "Only claims of this job"),
                text("task_group", "Only claims of this group"),
                text("volume_name", "Only claims on volumes with this name"),
            ]),
        Route::delete("/v1/volumes/claim/{claim_id}", DELETE_CLAIM, "Delete a claim", delete_claim).answers::<()>(),
    ]
}

/// Internal routes by which servers create and delete volumes on clients. Servers forward such a request to the one that holds
/// the session with the node.
pub(crate) fn routes_between_agents() -> Vec<Route> {
    const PATH: &str = "/v1/client/host-volume/{volume_id}";
    const NODE: [Param; 1] = [text("node_id", "ID of the node")];
    vec![
        Route::put(PATH, Access::Agents, "Create the directory of a volume", create_on_node)
            .params(&NODE)
            .takes::<HostVolumeRequest>()
            .answers::<HostVolumeInfo>(),
        Route::get(
            "/v1/client/host-volume/{volume_id}/report",
            Access::Agents,
            "Describe a volume as its node knows it",
            report_on_node,
        )
        .params(&NODE)
        .answers::<HostVolumeReport>(),
        Route::delete(PATH, Access::Agents, "Delete the directory of a volume", delete_on_node)
            .params(&[NODE[0], NOW])
            .takes::<HostVolumeRequest>()
            .answers::<DeletedVolumeData>(),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    match call.params.get("type") {
        "host" => list(call).await,
        "csi" => super::csi::list(call).await,
        "" => call.answer::<Vec<HostVolumeStub>>(&Vec::new()),
        _ => Err(Error::not_found("No volumes of this type")),
    }
}

async fn list(call: Call) -> Result<Response, Error> {
    // The route also admits callers that may only list CSI volumes.
    const READ: &[Capability] = &[Capability::HostVolumeRead];
    let acl = call.acl();
    let namespace = call.read()?.namespace;
    if !namespace.map_or_else(|| acl.allows_somewhere(READ), |namespace| acl.allows(namespace.as_str(), READ)) {
        return Err(call.lacks(Access::Namespace(READ)));
    }
    let node = match call.params.get("node_id") {
        "" => None,
        prefix => Some(ids::range(prefix)?),
    };
    let pool = call.params.get("node_pool");
    let plugin = call.params.get("plugin_id");
    query::list(&call, &[scope_of(&call, Table::HostVolumes)?], |view, read| {
        let volumes = view.host_volumes().filter(|volume| {
            let is_on = |(first, last)| (first..=last).contains(&volume.node_id.as_uuid());
            read.is_in(&volume.namespace)
                && read.visible.with(READ).includes(&volume.namespace)
                && (volume.id.to_string().starts_with(&read.prefix) || volume.name.starts_with(&read.prefix))
                && node.is_none_or(is_on)
                && matches!(pool, "" | "*" | "all") | (volume.node_pool == pool)
                && (plugin.is_empty() || volume.plugin_id == plugin)
        });
        rows(read, sorted(volumes, |volume| (volume.namespace.clone(), volume.id)))
    })
    .await
}

pub(super) fn scope_of(call: &Call, table: Table) -> Result<Scope, Error> {
    Ok(match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(table, namespace),
        None => Scope::Table(table),
    })
}

fn rows(read: &Read, volumes: Vec<Arc<HostVolume>>) -> Result<Page<HostVolumeStub>, Error> {
    page(
        read,
        volumes,
        &Rows {
            key: &|volume: &Arc<HostVolume>| Key::Namespaced(volume.namespace.to_string(), volume.id.to_string()),
            full: &|volume| to_value(&HostVolumeShape::new(volume, Vec::new())),
            fields: field_names::<HostVolumeShape>(),
            row: &|volume| HostVolumeStub::new(volume),
        },
    )
}

async fn read_volume(call: Call, id: String) -> Result<Response, Error> {
    let id: HostVolumeId = id.parse().map_err(|_| missing())?;
    let namespace = call.params.namespace();
    // The response lists allocations, so a blocking query also waits for changes of the node's allocations.
    let view = call.agent.control()?.view(call.read()?.consistency).await?;
    let node = view.host_volume(&id).ok_or_else(missing)?.node_id;
    drop(view);
    let scopes = [Scope::HostVolume(id), Scope::Node(Table::Allocs, node)];
    query::object(&call, &scopes, |view| {
        let volume = view.host_volume(&id).filter(|volume| is_in(&namespace, &volume.namespace));
        volume.map(|volume| full(view, volume)).ok_or_else(missing)
    })
    .await
}

async fn delete(call: Call, id: String) -> Result<Response, Error> {
    let id: HostVolumeId = id.parse().map_err(|_| missing())?;
    let force = call.params.flag("force")?.unwrap_or(false);
    let request = DeleteHostVolume { id, namespace: call.params.namespace(), force, disposal: disposal(&call)? };
    let deleted = call.agent.control()?.delete_host_volume(request).await?;
    call.written(&deleted, StateIndex(deleted.index))
}

fn disposal(call: &Call) -> Result<Disposal, Error> {
    Ok(if call.params.flag("now")?.unwrap_or(false) { Disposal::Erase } else { Disposal::Trash })
}

/// The volume with this ID in the namespace of the request, as it is now.
pub(super) async fn current(call: &Call, id: &str) -> Result<Arc<HostVolume>, Error> {
    let id: HostVolumeId = id.parse().map_err(|_| missing())?;
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    view.host_volume(&id)
        .filter(|volume| is_in(&call.params.namespace(), &volume.namespace))
        .cloned()
        .ok_or_else(missing)
}

fn is_in(wanted: &Namespace, namespace: &Namespace) -> bool {
    wanted.as_str() == "*" || wanted == namespace
}

pub(super) fn full(view: &View, volume: &HostVolume) -> HostVolumeShape {
    let parts = AllocListParts { resources: false, task_states: false };
    let stub = |alloc: &Arc<orch_model::Allocation>| AllocListStub::of(alloc, &node_name(view, alloc.node_id), parts);
    let notices = orch_explain::volume_notices(view, volume);
    HostVolumeShape { notices, ..HostVolumeShape::new(volume, view.users_of_volume(volume).map(stub).collect()) }
}

async fn put(mut call: Call, origin: VolumeOrigin) -> Result<Response, Error> {
    let request = requested(&mut call, origin).await?;
    write(call, request, origin).await
}

async fn create_for_import(mut call: Call) -> Result<Response, Error> {
    let request = requested(&mut call, VolumeOrigin::Created).await?;
    if request.exists {
        return Err(Error::invalid("only a new volume can wait for an import: omit the ID"));
    }
    write(call, PutHostVolume { awaits_import: true, ..request }, VolumeOrigin::Created).await
}

async fn requested(call: &mut Call, origin: VolumeOrigin) -> Result<PutHostVolume, Error> {
    let request: HostVolumeWriteRequest = call.json().await?;
    let requested = request.volume.ok_or_else(|| Error::invalid("missing volume definition: set Volume"))?;
    call.note_subject(&requested.name);
    checked(call, requested, origin)
}

async fn write(call: Call, request: PutHostVolume, origin: VolumeOrigin) -> Result<Response, Error> {
    let warnings = warnings(&request.volume, origin);
    let control = call.agent.control()?;
    // The update of a volume must not take it from a namespace that the caller may not write.
    if request.exists
        && let Some(stored) = control.view(Consistency::Linearizable).await?.host_volume(&request.volume.id)
    {
        call.permit(&stored.namespace)?;
    }
    let is_new = !request.exists;
    let written = control.put_host_volume(request).await?;
    let view = control.view(Consistency::Stale).await?;
    let namesake = namesake_warning(&view, &written.volume).filter(|_| is_new);
    let warnings =
        [warnings].into_iter().filter(|text| !text.is_empty()).chain(namesake).collect::<Vec<_>>().join("; ");
    let volume = Some(full(&view, &written.volume));
    call.written(&HostVolumeWriteResponse { volume, warnings, index: written.index.0 }, written.index)
}

/// The warning for a new volume whose name its namespace has on another node, too.
fn namesake_warning(view: &View, volume: &HostVolume) -> Option<String> {
    let is_namesake =
        |other: &HostVolume| other.name == volume.name && other.namespace == volume.namespace && other.id != volume.id;
    let other = view.host_volumes().find(|other| is_namesake(other))?;
    Some(format!(
        "volume {} on another node has the name {:?}, too: a job without `sticky = true` in its `volume` block may \
         start on either. To change a volume, set its `id`",
        other.id, volume.name
    ))
}

pub(super) fn checked(
    call: &Call,
    mut requested: HostVolumeShape,
    origin: VolumeOrigin,
) -> Result<PutHostVolume, Error> {
    if requested.namespace.is_empty() {
        requested.namespace = call.params.namespace().to_string();
    }
    call.permit(&Namespace::from(requested.namespace.as_str()))?;
    check_size(&requested)?;
    volume_definition::validate(requested, origin)
}

fn check_size(requested: &HostVolumeShape) -> Result<(), Error> {
    // A caller may send back what it has read.
    let stored = HostVolumeShape { allocations: Vec::new(), notices: Vec::new(), ..requested.clone() };
    if crate::protocol::body::render(&stored, false)?.len() > MAX_DEFINITION_BYTES {
        return Err(Error::invalid("volume validation failed: a volume has at most 64 KiB as JSON"));
    }
    Ok(())
}

fn warnings(volume: &HostVolume, origin: VolumeOrigin) -> String {
    let is_sized = volume.capacity_min > 0 || volume.capacity_max > 0;
    if origin == VolumeOrigin::Created && volume.plugin_id == HostVolume::MKDIR && is_sized {
        return "plugin \"mkdir\" creates directories without a size limit: the requested capacity has no effect; plugin \"loop\" enforces it"
            .into();
    }
    String::new()
}

async fn claims(call: Call) -> Result<Response, Error> {
    let matches_param = |name: &str, value: &str| matches!(call.params.get(name), "") || call.params.get(name) == value;
    query::list(&call, &[scope_of(&call, Table::VolumeClaims)?], |view, read| {
        let claims = view.volume_claims().filter(|claim| {
            read.is_in(&claim.job.namespace)
                && matches_param("job_id", claim.job.job_id.as_str())
                && matches_param("task_group", &claim.group)
                && matches_param("volume_name", &claim.volume_name)
                && claim.id.to_string().starts_with(&read.prefix)
        });
        page(
            read,
            sorted(claims, |claim| (claim.job.namespace.clone(), claim.id)),
            &Rows {
                key: &|claim: &Arc<VolumeClaim>| Key::Namespaced(claim.job.namespace.to_string(), claim.id.to_string()),
                full: &|claim| to_value(&TaskGroupHostVolumeClaim::new(claim)),
                fields: field_names::<TaskGroupHostVolumeClaim>(),
                row: &|claim| TaskGroupHostVolumeClaim::new(claim),
            },
        )
    })
    .await
}

async fn delete_claim(call: Call, id: String) -> Result<Response, Error> {
    let id: VolumeClaimId = id.parse().map_err(|_| Error::not_found("volume claim not found"))?;
    let command = commands::DeleteVolumeClaim { id };
    let index = call.propose(Command::DeleteVolumeClaim(command)).await?.index;
    call.written(&(), index)
}

async fn create_on_node(call: Call) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let request: HostVolumeRequest = call.json().await?;
            call.answer(&local.create_host_volume(request).await?)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn delete_on_node(call: Call, id: String) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, mut call) => {
            let id = ids::parse(&id, "host volume not found")?;
            let definition: Option<HostVolumeRequest> = call.json_if_any().await?;
            let disposal = disposal(&call)?;
            let data = local.delete_host_volume(id, definition, disposal).await?;
            call.answer(&data)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn report_on_node(call: Call, id: String) -> Result<Response, Error> {
    match on_node(call).await? {
        Routed::Local(local, call) => {
            let report = local.report_host_volume(ids::parse(&id, "host volume not found")?).await?;
            call.answer(&report)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}

pub(super) async fn on_node(call: Call) -> Result<Routed, Error> {
    if call.params.get("node_id").is_empty() {
        return Err(Error::invalid("must provide the node_id"));
    }
    forward::for_node(call).await
}
