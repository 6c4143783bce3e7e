//! Creating, registering, updating and expanding CSI volumes.

use orch_api::csi::{CsiTopology, CsiVolume as VolumeShape, CsiVolumeWriteRequest, CsiVolumeWriteResponse, REDACTED};
use orch_api::volume::HostVolumeCapability;
use orch_model::csi::calls::{CsiCall, CsiRequest, VolumeAction};
use orch_model::csi::{
    AttachmentState, CapacityRange, ControllerFeature, CsiAccess, CsiCapability, CsiVolume, Protocol, Share, Topology,
    VolumeKey, VolumeSecrets, check_id,
};
use orch_model::ids::Secret;
use orch_model::volume::AttachmentMode;
use orch_model::{Namespace, StateIndex};
use orch_node_api::calls;
use orch_state::Command;
use orch_state::commands::ChangeCsiVolume;

use super::{ask_controller, failed, missing_controller, owners, plugins, reading, secrets_of};
use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, View};
use crate::error::{Error, Kind};
use crate::forward::{Answerer, to_keyring};
use crate::route::Capability;

/// Size limit of a volume as JSON. It is sent with each call, and CSI itself allows 4 KiB for each map.
const MAX_VOLUME_BYTES: usize = 64 << 10;

/// How a volume comes into being.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The plugin creates it.
    Created,
    /// It exists in the storage system.
    Registered,
}

pub(super) async fn put(call: Call, origin: Origin) -> Result<Response, Error> {
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let request: CsiVolumeWriteRequest = call.json().await?;
    if request.volumes.is_empty() {
        return Err(Error::invalid("missing volume definition: set Volumes"));
    }
    let volumes =
        request.volumes.into_iter().map(|given| checked(&call, given, origin)).collect::<Result<Vec<_>, _>>()?;
    let mut response = CsiVolumeWriteResponse { known_leader: true, ..CsiVolumeWriteResponse::default() };
    for (volume, secrets) in volumes {
        let key = volume.key.clone();
        response.index = Box::pin(write(&call, volume, secrets, origin)).await?.0;
        let view = call.agent.control()?.view(Consistency::Stale).await?;
        response.volumes.extend(view.csi_volume(&key).map(|volume| reading::full(&view, volume)));
    }
    call.written(&response, StateIndex(response.index))
}

/// Validates a requested volume. Fields that the state or the plugin sets are ignored.
fn checked(call: &Call, given: VolumeShape, origin: Origin) -> Result<(CsiVolume, VolumeSecrets), Error> {
    let namespace = if given.namespace.is_empty() { call.params.namespace() } else { Namespace::new(&given.namespace) };
    call.permit(&namespace)?;
    let mut problems = Vec::new();
    for (name, id) in [("volume id", &given.id), ("plugin id", &given.plugin_id)] {
        problems.extend(
            check_id(id)
                .err()
                .map(|why| if id.is_empty() { format!("missing {name}") } else { format!("the {name} {why}") }),
        );
    }
    let capabilities = given.requested_capabilities.iter().map(capability).collect::<Result<Vec<_>, _>>();
    problems.extend(capabilities.as_ref().err().cloned());
    let range = CapacityRange { min: given.requested_capacity_min, max: given.requested_capacity_max };
    let is_large =
        orch_go_json::to_vec(&given, orch_go_json::Layout::Compact).is_ok_and(|json| json.len() > MAX_VOLUME_BYTES);
    let rules = [
        (given.requested_capabilities.is_empty(), "must include at least one capability block"),
        (
            !given.snapshot_id.is_empty() && !given.clone_id.is_empty(),
            "only one of snapshot_id and clone_id is allowed",
        ),
        (range.max > 0 && range.max < range.min, "capacity_max must not be less than capacity_min"),
        (i64::try_from(range.min.max(range.max)).is_err(), "the capacity must be less than 8 EiB"),
        (is_large, "a volume has at most 64 KiB as JSON"),
    ];
    problems.extend(rules.into_iter().filter(|(is_broken, _)| *is_broken).map(|(_, rule)| rule.to_owned()));
    if !problems.is_empty() {
        return Err(Error::invalid(format!("validation: {}", problems.join(", "))));
    }
    let options = given.mount_options.unwrap_or_default();
    let places = given.requested_topologies.unwrap_or_default();
    let segments = |places: Vec<CsiTopology>| places.into_iter().map(|place| place.segments).collect::<Vec<_>>();
    let mut volume = CsiVolume {
        key: VolumeKey { namespace, id: given.id },
        name: given.name,
        plugin_id: given.plugin_id,
        external_id: given.external_id,
        capabilities: capabilities.unwrap_or_default(),
        range,
        parameters: given.parameters,
        context: given.context,
        required_topologies: segments(places.required),
        preferred_topologies: segments(places.preferred),
        snapshot_id: given.snapshot_id,
        clone_id: given.clone_id,
        fs_type: options.fs_type,
        ..CsiVolume::default()
    };
    let secrets = VolumeSecrets { values: Secret::new(given.secrets), mount_flags: Secret::new(options.mount_flags) };
    if let Some(protocol) = Protocol::of_plugin(&volume.plugin_id) {
        // Nodes mount it as root, as a plugin would.
        call.require(volume.key.namespace.as_str(), &[Capability::CsiRegisterPlugin])?;
        locate_share(protocol, &mut volume, &secrets, origin)
            .map_err(|why| Error::invalid(format!("validation: {why}")))?;
    }
    Ok((volume, secrets))
}

/// Checks a volume of a built-in plugin, and derives its external ID and context from where it is.
fn locate_share(
    protocol: Protocol,
    volume: &mut CsiVolume,
    secrets: &VolumeSecrets,
    origin: Origin,
) -> Result<(), String> {
    let share = match origin {
        Origin::Created => {
            Share::parse(protocol, &volume.parameters, &volume.name).map_err(|why| format!("parameters: {why}"))
        }
        Origin::Registered => Share::parse(protocol, &volume.context, "").map_err(|why| format!("context: {why}")),
    }?;
    share.options(secrets)?;
    let has_device = volume.capabilities.iter().any(|capability| capability.attachment == AttachmentMode::BlockDevice);
    if has_device
        || !volume.snapshot_id.is_empty()
        || !volume.clone_id.is_empty()
        || !volume.required_topologies.is_empty()
    {
        return Err(format!("{} has no block devices, snapshots, clones or topologies", protocol.plugin_id()));
    }
    (volume.external_id, volume.context) = (share.source(), share.context());
    Ok(())
}

fn capability(given: &HostVolumeCapability) -> Result<CsiCapability, String> {
    let known = || CsiAccess::ALL.map(CsiAccess::as_str).join(", ");
    let unknown = || format!("access_mode {:?} is not one of {}", given.access_mode, known());
    Ok(CsiCapability {
        access: CsiAccess::parse(&given.access_mode).ok_or_else(unknown)?,
        attachment: given.attachment_mode.parse().map_err(|error| format!("attachment_mode {error}"))?,
    })
}

/// Makes the calls that a volume needs, and then stores it. An interruption loses nothing: plugins know a volume by its name.
async fn write(
    call: &Call,
    mut volume: CsiVolume,
    mut secrets: VolumeSecrets,
    origin: Origin,
) -> Result<StateIndex, Error> {
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    take_plugin(&view, &mut volume)?;
    let stored = view.csi_volume(&volume.key).cloned();
    drop(view);
    if let Some(stored) = &stored {
        keep_stored(&mut volume, &mut secrets, stored, secrets_of(call, stored)?)?;
    }
    match (origin, &stored) {
        (Origin::Created, None) => create(call, &mut volume, &secrets).await?,
        // The plugin would not hear of a change.
        (Origin::Created, Some(stored)) => {
            volume.name.clone_from(&stored.name);
            volume.parameters.clone_from(&stored.parameters);
        }
        (Origin::Registered, _) => {
            if volume.external_id.is_empty() {
                volume.external_id.clone_from(&volume.key.id);
            }
            if stored.is_none() {
                owners::permit(call, &volume.key.namespace, &volume.external_key(), &secrets).await?;
            }
            validate(call, &mut volume, &secrets).await?;
        }
    }
    let expandable = stored.as_ref().filter(|_| Protocol::of_plugin(&volume.plugin_id).is_none());
    // The new size is stored only after all nodes have it, so that a repeated request finishes the work.
    if expandable.is_some_and(|stored| volume.range.min > stored.capacity.max(stored.range.min)) {
        expand(call, &mut volume, &secrets).await?;
    }
    volume.has_mount_flags = !secrets.mount_flags.reveal().is_empty();
    if secrets != VolumeSecrets::default() {
        let plain = serde_json::to_vec(&secrets).map_err(|error| Error::internal(error.to_string()))?;
        volume.secrets = Some(control.seal(&volume.key.sealed_record().seal_context(), &plain)?);
    }
    // `create` gives each caller a volume of its own.
    let shares = origin == Origin::Registered && stored.is_none() && call.acl().is_management();
    let change = if shares { ChangeCsiVolume::Share(Box::new(volume)) } else { ChangeCsiVolume::Put(Box::new(volume)) };
    Ok(call.propose(Command::ChangeCsiVolume(change)).await?.index)
}

/// Fills in what is known of the plugin. Fails where the state would refuse the volume after its creation.
fn take_plugin(view: &View, volume: &mut CsiVolume) -> Result<(), Error> {
    if view.namespace(&volume.key.namespace).is_none() {
        return Err(Error::invalid(format!("namespace {:?} does not exist", volume.key.namespace.as_str())));
    }
    if Protocol::of_plugin(&volume.plugin_id).is_some() {
        return Ok(());
    }
    let owner = view.csi_plugin_namespace(&volume.plugin_id).filter(|_| plugins::exists(view, &volume.plugin_id));
    volume.plugin_namespace = owner.ok_or_else(|| plugins::missing(&volume.plugin_id))?.clone();
    let controller = view.csi_controller(&volume.plugin_id);
    volume.needs_attaching =
        controller.is_some_and(|(_, report)| report.controller.contains(&ControllerFeature::AttachDetach));
    Ok(())
}

/// Keeps what the plugin has said about a volume, and what a response has hidden from the caller.
fn keep_stored(
    volume: &mut CsiVolume,
    secrets: &mut VolumeSecrets,
    stored: &CsiVolume,
    own: VolumeSecrets,
) -> Result<(), Error> {
    let is_other = !volume.external_id.is_empty() && volume.external_id != stored.external_id;
    if is_other || volume.plugin_id != stored.plugin_id {
        let message = format!("the plugin and external ID of volume {:?} cannot change", stored.key.id);
        return Err(Error::new(Kind::Conflict, message));
    }
    for (given, kept) in [(&mut volume.snapshot_id, &stored.snapshot_id), (&mut volume.clone_id, &stored.clone_id)] {
        if !given.is_empty() && given != kept {
            let message = format!(
                "volume {:?} exists, and cannot be filled from {given:?}: use another id and name",
                stored.key.id
            );
            return Err(Error::new(Kind::Conflict, message));
        }
        given.clone_from(kept);
    }
    if volume.range.max > 0 && volume.range.max < stored.capacity {
        let message =
            format!("the volume has {} bytes, more than capacity_max: volumes cannot shrink", stored.capacity);
        return Err(Error::invalid(message));
    }
    volume.external_id.clone_from(&stored.external_id);
    volume.topologies.clone_from(&stored.topologies);
    volume.capacity = stored.capacity;
    volume.needs_growing = stored.needs_growing;
    volume.needs_attaching |= stored.needs_attaching;
    if volume.context.is_empty() {
        volume.context.clone_from(&stored.context);
    }
    if secrets.values.reveal().is_empty() {
        secrets.values = own.values;
    }
    if secrets.mount_flags.reveal() == &[REDACTED] {
        secrets.mount_flags = own.mount_flags;
    }
    Ok(())
}

async fn create(call: &Call, volume: &mut CsiVolume, secrets: &VolumeSecrets) -> Result<(), Error> {
    if volume.name.is_empty() {
        return Err(Error::invalid("validation: a volume that is created needs a name"));
    }
    let source = match volume.source() {
        Some(source) => owners::permit(call, &volume.key.namespace, &source, secrets).await?,
        None => None,
    };
    let mut topologies = [&volume.preferred_topologies[..], &volume.required_topologies].concat();
    match source.filter(|source| !source.topologies.is_empty()) {
        // Only the controller at the source can copy local data.
        Some(source) => topologies.clone_from(&source.topologies),
        // Any place will do after the preferred ones, and all places are within the empty topology.
        None if volume.required_topologies.is_empty() && !topologies.is_empty() => topologies.push(Topology::new()),
        None => {}
    }
    let request = calls::csi::about(volume, secrets.clone(), VolumeAction::Create);
    let mut reply =
        ask_controller(call, ControllerFeature::CreateDelete, "create volumes", &topologies, request).await?;
    let created = reply.volumes.pop().filter(|created| !created.id.is_empty());
    let created = created.ok_or_else(|| Error::new(Kind::Unavailable, "the plugin has answered without a volume"))?;
    let copied = owners::source_of_volume(&volume.plugin_id, &created);
    owners::require_own_copy(call, &volume.key.namespace, volume.source(), copied).await?;
    (volume.external_id, volume.capacity) = (created.id, created.capacity);
    (volume.context, volume.topologies) = (created.context, created.topologies);
    // It is not deleted, because it may have existed under this name before.
    if volume.is_misplaced() {
        let message = format!(
            "the plugin has answered with the {} in {:?}, outside the required topologies: it stays in the storage, and is not registered",
            volume.external_key(),
            volume.topologies
        );
        return Err(Error::new(Kind::Conflict, message));
    }
    Ok(())
}

/// Asks the controller, if the plugin has one, whether a volume exists and has the capabilities.
async fn validate(call: &Call, volume: &mut CsiVolume, secrets: &VolumeSecrets) -> Result<(), Error> {
    if volume.topologies.is_empty() {
        volume.topologies.clone_from(&volume.required_topologies);
    }
    let control = call.agent.control()?;
    let view = control.view(Consistency::Stale).await?;
    let CsiVolume { plugin_id, topologies, .. } = &*volume;
    if !plugins::describe(&view, plugin_id).controller_required {
        return Ok(());
    }
    // Without the controller, it is not known whether the volume has to be attached.
    let node = view.csi_controller_at(plugin_id, topologies).map(|(node, _)| node.id);
    let node = node.ok_or_else(|| missing_controller(&view, plugin_id, topologies))?;
    drop(view);
    let request = calls::csi::about(volume, secrets.clone(), VolumeAction::Validate);
    let checked = calls::csi::ask_node(&**control, node, &request).await;
    checked.map(drop).map_err(|failure| failed("register the volume", &failure))
}

async fn expand(call: &Call, volume: &mut CsiVolume, secrets: &VolumeSecrets) -> Result<(), Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    let is_published = view.attachments_of(&volume.key).next().is_some();
    drop(view);
    let asked =
        CsiCall::Volume { volume: Box::new(volume.without_secrets()), action: VolumeAction::Expand, is_published };
    let request = CsiRequest { plugin_id: volume.plugin_id.clone(), secrets: secrets.clone(), call: asked };
    let reply = ask_controller(call, ControllerFeature::Expand, "expand volumes", &volume.topologies, request).await?;
    volume.capacity = reply.capacity;
    volume.needs_growing |= reply.needs_growing;
    if reply.needs_growing { grow(call, volume, secrets).await } else { Ok(()) }
}

/// Lets the file system fill the volume where it is mounted. Other nodes do so when they mount it.
async fn grow(call: &Call, volume: &CsiVolume, secrets: &VolumeSecrets) -> Result<(), Error> {
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let attached = view.attachments_of(&volume.key).filter(|attachment| attachment.state == AttachmentState::Attached);
    let nodes: Vec<_> = attached.map(|attachment| attachment.node_id).collect();
    drop(view);
    let grow = CsiCall::Grow(Box::new(volume.clone()));
    let request = CsiRequest { plugin_id: volume.plugin_id.clone(), secrets: secrets.clone(), call: grow };
    for node in nodes {
        let grown = calls::csi::ask_node(&**control, node, &request).await;
        grown.map_err(|failure| failed(&format!("grow the file system on node {node}"), &failure))?;
    }
    Ok(())
}
